// Nodes that do not respond, and cluster ports that are blocked.
import { parseHostPort } from '#mesh/base/host-port.ts'
import { nodeId } from '#mesh/base/ids.ts'
import {
  adviseOnFormerEntry,
  findNodeAtAddressOf,
  isFormerEntry,
} from '#model/cluster/former-entry.ts'
import {
  clusterAddressOf,
  countObserved,
  maxProbingNodes,
  nodesWhere,
  observedNodes,
  type ClusterPortKind,
  type DaemonTransition,
  type Examination,
  type ExaminedNode,
  type ObservedNode,
  type PeerProbe,
} from '#model/diagnosis/observations.ts'
import {
  describeFamilyGap,
  describePathsTo,
  explainCutOff,
  familyRemedy,
  findUnreachableManagers,
  formatPath,
  isDetour,
  isOutboundOnly,
  pathOf,
} from '#model/diagnosis/paths.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import { listOf } from '#model/formats/words.ts'
import { nodeById, nodesOf } from '#model/node.ts'
import { isPresent, presenceOf, type ClusterView } from '#model/observed.ts'
import { describeLostHome } from '../homes/lost-home.ts'
import { asArgument, distinct, explainedElsewhere, gapOf, groupBySuspect } from './check.ts'
import type { DoctorCheck, NodeProblem, Reachability } from './check.ts'
import { clusterPortRemedies } from './firewall-remedies.ts'
import { describeLossyPaths, describePacketLoss, faultyPathsOf } from './mtu-rules.ts'

/** A probe of a node that gave no observation. `sender` is an id. */
interface ReceivedProbe extends PeerProbe {
  readonly sender: string
}

/** A probe that has failed, with the node that sent it. */
interface SentProbe extends PeerProbe {
  readonly sender: ObservedNode
  /** The way that the traffic takes instead, such as `through n1`. Null if there is none. */
  readonly detour: string | null
}

/** Whether the path between two nodes, given by their ids, loses packets. */
type IsLossy = (one: string, other: string) => boolean

/** A failed probe of a cluster port. `from` and `to` are the names of nodes. */
interface FailedProbe {
  readonly from: string
  readonly to: string
  readonly kind: ClusterPortKind
  readonly port: string
  readonly error: string
  /** The way that the traffic takes instead, such as `through n1`. Null if there is none. */
  readonly detour: string | null
}

const uses: Readonly<Record<ClusterPortKind, string>> = {
  control: 'joins, certificate renewals, logs and forwarded commands',
  'gossip-tcp': 'Raft, task assignments and gossip',
  'gossip-udp': 'failure detection',
  'data-path': 'published ports and overlay networks',
}

/**
 * Most nodes whose paths the report describes. Further nodes with detours are left to `node ls`.
 */
const maxDescribedNodes = 4

const readLog = 'read `journalctl -u meshd` there'
const reduceLoad =
  'check the CPU load, the free memory and the disk of the machine; its tasks keep running'
/**
 * Shortest pause of a daemon that explains an unanswered ping. A daemon that stops for this long
 * may miss all pings of a probe.
 */
const minPauseMs = 2000

/** Reports the cluster ports that are blocked, and the paths that lose large packets. */
export const clusterPortsCheck: DoctorCheck = {
  name: 'cluster-ports',
  needsNodes: true,
  gaps(examination, findings) {
    const closed = new Set(
      observedNodes(examination).flatMap(({ id, observation }) =>
        observation.peers.flatMap(({ node, error }) =>
          error === null || describeFamilyGap(examination.view, id, node) !== null ? [] : node,
        ),
      ),
    )
    const silent = (isStarting: boolean): string[] =>
      nodesWhere(examination, (_, it) => closed.has(it.id) && !!it.transition === isStarting)
    return [
      ...gapOf('the ports of', silent(true), 'meshd was starting or stopping'),
      ...gapOf('the ports of', findings.length > 0 ? [] : silent(false), explainedElsewhere),
    ]
  },
  findings: (_examination, { pathFindings }) => pathFindings,
  summary(examination) {
    const probes = observedNodes(examination).reduce(
      (sum, { observation: { peers, ownPorts } }) => sum + peers.length + ownPorts.length,
      0,
    )
    if (probes === 0) return { skipped: 'no node has an address to probe' }
    const paths = examination.nodes.flatMap(({ id, name }) => {
      const text = describePathsTo(examination.view, nodeId(id))
      const verb = isOutboundOnly(examination.view, id) ? 'is' : 'is reached'
      return text === '' ? [] : `${name} ${verb} ${text}`
    })
    const more = paths.length > maxDescribedNodes ? ['`meshctl node ls` shows the others'] : []
    return [
      `${probes} probes from ${countObserved(examination)}`,
      ...paths.slice(0, maxDescribedNodes),
      ...more,
    ].join('; ')
  },
}

/**
 * Works out from the probes between nodes which nodes are down, and which cluster ports are
 * blocked.
 */
export function judgeReachability(examination: Examination): Reachability {
  const { view, nodes } = examination
  const observed = observedNodes(examination)

  const smallMtu = faultyPathsOf(examination, (it) => it.lossyPaths)
  const packetLoss = faultyPathsOf(examination, (it) => it.packetLoss)
  const isLossy: IsLossy = (one, other) =>
    hasPath(smallMtu, one, other) || hasPath(packetLoss, one, other)

  // Find what is wrong with single nodes.
  const { down, problems } = findSilentNodes(examination, isLossy)
  const changing = new Set(observed.flatMap(({ id, transition }) => (transition ? id : [])))
  const paused = pausedNodesOf(observed.filter(({ id }) => !changing.has(id)))
  const unbound = new Map(
    observed.map((node) => [node.id, unboundPortsOf(node, observed, nodes.length === 1)]),
  )

  // A failed probe points to a firewall only if nothing else explains it.
  const failed = observed.flatMap((sender) => failedProbesOf(sender, view))
  const isLostPacket = ({ sender, node, isTimeout }: SentProbe): boolean =>
    isTimeout === true && hasPath(packetLoss, sender.id, node)
  const unexplained = failed.filter(
    (probe) => !down.has(probe.node) && !changing.has(probe.node) && !isLostPacket(probe),
  )
  const blocked = findBlockedProbes(unexplained, examination, unbound, paused)
  const withoutDetour = blocked.filter(({ detour }) => detour === null)
  const withDetour = blocked.filter(({ detour }) => detour !== null)

  const hasFailed = indexFailures(failed, view)
  return {
    nodeProblems: [...problems, ...Array.from(paused.values(), describePause)],
    pathFindings: [
      ...observed.flatMap((node) => describeUnbound(node, unbound.get(node.id) ?? [], examination)),
      ...blockedPorts(withoutDetour, examination),
      ...describeFamilyGaps(unexplained, examination),
      ...describeCutOff(examination, isLossy),
      ...nodes.flatMap((node) => describeMissingDetours(node, view)),
      ...blockedPorts(withDetour, examination),
      ...describeLossyPaths(smallMtu),
      ...describePacketLoss(packetLoss),
    ],
    down,
    isBlocked: (kind, one, other) =>
      hasFailed(kind, one, other) || hasFailed(kind, other, one) || isLossy(one, other),
  }
}

const hasPath = (paths: readonly { ids: string[] }[], one: string, other: string): boolean =>
  paths.some(({ ids }) => ids.includes(one) && ids.includes(other))

/** Explains each node that gave no observation, and returns the ids of the nodes that are down. */
function findSilentNodes(
  examination: Examination,
  isLossy: IsLossy,
): { readonly down: Set<string>; readonly problems: NodeProblem[] } {
  const { view, self } = examination
  const observed = observedNodes(examination)
  const observedIds = new Set(observed.map(({ id }) => id))
  // A healthy cluster of 100 nodes has 40,000 probes, so they are filtered before they are copied.
  const byTarget = Map.groupBy(
    observed.flatMap(({ id: sender, observation: { peers } }) =>
      peers.filter(({ node }) => !observedIds.has(node)).map((probe) => ({ sender, ...probe })),
    ),
    ({ node }) => node,
  )

  const problems: NodeProblem[] = []
  const down = new Set<string>()
  for (const node of examination.nodes) {
    const received = byTarget.get(node.id) ?? []
    const outage =
      node.result.kind === 'observed' ? null : explainOutage(node, received, examination)
    if (outage !== null) down.add(node.id)

    const isExplained =
      isLossy(self, node.id) ||
      isCutOff(view, node.id) ||
      (isCutOff(view, self) && isOutboundOnly(view, node.id))
    const problem = outage ?? (isExplained ? null : explainUnchecked(node, received, examination))
    if (problem !== null) problems.push({ node: node.name, ...problem })
  }
  return { down, problems }
}

/** Reports a node whose daemon has missed pings because it did not run. */
function describePause({ name: node, observation }: ObservedNode): NodeProblem {
  const seconds = Math.round(observation.pausedMs / 1000)
  const what = `the machine is overloaded: meshd did not run for ${seconds} s and missed pings, so its UDP gossip port was not checked`
  return { node, severity: 'warning', what, hint: reduceLoad }
}

function failedProbesOf(sender: ObservedNode, view: ClusterView): SentProbe[] {
  return sender.observation.peers
    .filter(({ error }) => error !== null)
    .map((probe) => {
      const path = pathOf(view, nodeId(sender.id), nodeId(probe.node))
      return { ...probe, sender, detour: isDetour(path) ? formatPath(path) : null }
    })
}

/** Returns the ids of a probe's two nodes, in the same order for both directions. */
const endsOf = ({ sender, node }: SentProbe) => [sender.id, node].sort() as [string, string]

/** Reports the pairs of nodes that have no address family in common, and no relay between them. */
function describeFamilyGaps(failed: readonly SentProbe[], { view, nodes }: Examination): Finding[] {
  const gaps = new Map<string, { gap: string; ids: string[] }>()
  for (const probe of failed) {
    if (probe.detour !== null) continue
    const ids = endsOf(probe)
    const gap = describeFamilyGap(view, ...ids)
    if (gap !== null) gaps.set(ids.join(), { gap, ids })
  }

  return [...gaps.values()].slice(0, maxDescribedNodes).map(({ gap, ids }) => ({
    severity: 'error',
    nodes: ids.flatMap((id) => nodes.find((node) => node.id === id)?.name ?? []),
    what: `${gap}, and no node relays between them; needed for ${uses['data-path']}`,
    hint: familyRemedy,
  }))
}

/**
 * Selects the failed probes that point to a firewall, because their port should have answered.
 *
 * @param unbound - The ports on which each node does not listen, by node id.
 * @param paused - The nodes whose daemon has paused during the probes, by id.
 */
function findBlockedProbes(
  failed: readonly SentProbe[],
  { view, nodes }: Examination,
  unbound: ReadonlyMap<string, readonly PeerProbe[]>,
  paused: ReadonlyMap<string, ObservedNode>,
): FailedProbe[] {
  const nodesById = new Map(nodes.map((node) => [node.id, node]))
  const hasOtherCause = (probe: SentProbe): boolean => {
    const { sender, node, kind } = probe
    if (describeFamilyGap(view, ...endsOf(probe)) !== null) return true
    if (unbound.get(node)?.some((own) => own.kind === kind)) return true

    const result = nodesById.get(node)?.result
    const lacksIngress = result?.kind === 'observed' && result.observation.ports === null
    if (kind === 'data-path') return lacksIngress || isCutOff(view, sender.id)
    const isSlow = result?.kind === 'silent' && result.isSlow === true
    return kind === 'gossip-udp' && (paused.has(node) || isSlow)
  }

  return failed
    .filter((probe) => !hasOtherCause(probe))
    .map(({ sender, node, kind, port, error, detour }) => ({
      from: sender.name,
      to: nodesById.get(node)?.name ?? asArgument(node, 'NODE'),
      kind,
      port: asArgument(port, 'PORT'),
      error: error ?? '',
      detour,
    }))
}

/** Returns a lookup of whether the node `from` cannot reach a port of `to`, not even by a detour. */
function indexFailures(
  failed: readonly SentProbe[],
  view: ClusterView,
): (kind: ClusterPortKind, from: string, to: string) => boolean {
  // What fails although a detour works is not explained by a blocked port.
  const blocking = failed.filter(({ detour }) => detour === null)
  const keys = new Set(blocking.map(({ kind, sender, node }) => `${kind} ${sender.id} ${node}`))
  return (kind, from, to) =>
    keys.has(`${kind} ${from} ${to}`) ||
    (isOutboundOnly(view, to) && pathOf(view, nodeId(from), nodeId(to))?.kind === 'none')
}

/**
 * Lists the ports that answer neither the node itself at its advertised address, nor another node. Only a
 * refusal shows that nothing listens. Silence is a firewall, which the other nodes report, if there are any.
 */
function unboundPortsOf(
  { id, observation }: ObservedNode,
  all: readonly ObservedNode[],
  isAlone: boolean,
): PeerProbe[] {
  const isReached = (kind: ClusterPortKind): boolean =>
    all.some((other) =>
      other.observation.peers.some((it) => it.node === id && it.kind === kind && it.error === null),
    )
  const { ownPorts, ports, pausedMs } = observation
  const isExplained = (kind: ClusterPortKind): boolean =>
    (kind === 'data-path' && ports === null) || (kind === 'gossip-udp' && pausedMs >= minPauseMs)
  const isRefused = (kind: ClusterPortKind): boolean =>
    ownPorts.some((it) => it.kind === kind && it.error === 'ECONNREFUSED')
  return ownPorts
    .filter(({ kind }) => isAlone || isRefused(kind === 'gossip-udp' ? 'gossip-tcp' : kind))
    .filter(({ kind, error }) => error !== null && !isExplained(kind) && !isReached(kind))
}

function describeUnbound(
  { id, name }: ObservedNode,
  probes: readonly PeerProbe[],
  { view }: Examination,
): Finding[] {
  if (probes.length === 0) return []
  const mesh = nodeById(view.catalog, id)?.mesh
  const hosts = probes.flatMap(
    ({ kind }) => (mesh && parseHostPort(clusterAddressOf(mesh, kind))?.host) ?? [],
  )
  return [
    {
      severity: 'error',
      nodes: [name],
      what: `${name} advertises ${listOf(hosts) || 'an address'}, but does not answer there on ${listOf(distinct(probes, 'port'))} (${listOf(probes.map(({ error }) => error ?? ''))}), even to itself`,
      hint: 'restart meshd with an --advertise-addr that --listen-addr covers, or with --listen-addr 0.0.0.0; if they agree, check the firewall of the machine',
    },
  ]
}

/** Returns the nodes whose own pause explains an unanswered ping, which is then no sign of a firewall. */
function pausedNodesOf(observed: readonly ObservedNode[]): Map<string, ObservedNode> {
  const hasMissedPing = (id: string): boolean =>
    observed.some(({ observation: { peers } }) =>
      peers.some(({ node, kind, error }) => node === id && kind === 'gossip-udp' && error !== null),
    )
  const paused = observed.filter(
    ({ id, observation: { pausedMs } }) => pausedMs >= minPauseMs && hasMissedPing(id),
  )
  return new Map(paused.map((node) => [node.id, node]))
}

const outageOf = (what: string, hint: string): Finding => ({ severity: 'error', what, hint })

const stoppedDaemon = outageOf(
  'the machine responds, but meshd does not: it is stopped, only just starting, locked or in no cluster',
  'run `meshctl doctor` there, and `systemctl start meshd` if it is stopped',
)

const inOtherCluster = outageOf(
  'the machine now belongs to another cluster, so the same services may run twice',
  'if that cluster has replaced this one, run `meshctl swarm leave --force` here, which keeps the volumes, and join it; otherwise remove the node with `meshctl node rm`',
)

const transitions: Readonly<Record<DaemonTransition, Finding>> = {
  starting: {
    severity: 'warning',
    what: 'meshd is starting, and has not opened all its ports yet',
    hint: 'run `meshctl doctor` again in a minute',
  },
  stopping: {
    severity: 'warning',
    what: 'meshd is stopping or restarting, and has closed its ports',
    hint: 'run `meshctl doctor` again in a minute',
  },
  stuck: outageOf('meshd is starting, but has not finished after five minutes', readLog),
}

/**
 * Explains why a node is down: its machine is off, or its daemon is stopped, starting or hung.
 * Returns null if nothing shows an outage.
 */
function explainOutage(
  node: ExaminedNode,
  received: readonly ReceivedProbe[],
  examination: Examination,
): Finding | null {
  const { view } = examination
  if (node.transition && node.result.kind === 'silent') return transitions[node.transition]
  // Only a running daemon gossips, whatever its ports say.
  if (isPresent(presenceOf(view.observed, nodeId(node.id)))) return null

  const replaced = explainTakenAddress(node, examination)
  if (replaced !== null) return replaced
  if (node.result.kind === 'silent' && node.result.isForeign) return inOtherCluster

  if (isOutboundOnly(view, node.id)) {
    return view.observed.dataPath.get(nodeId(node.id)) === true
      ? stoppedDaemon
      : outageOf(
          'it is outbound only, and has no connection to the cluster: the machine is off, meshd is stopped, or it cannot reach the managers',
          adviseOnAbsence(examination, node, 'run `meshctl doctor` there'),
        )
  }

  const daemonProbes = received.filter(({ kind }) => kind !== 'data-path')
  if (daemonProbes.length === 0) return null
  if (daemonProbes.every((probe) => probe.error !== null)) {
    const isMachineUp = received.some((it) => it.error === null || it.error === 'ECONNREFUSED')
    return isMachineUp
      ? stoppedDaemon
      : outageOf(
          'no response on any cluster port: the machine is off, or cut off from the network',
          adviseOnAbsence(
            examination,
            node,
            'start it, and check the firewalls of all nodes, also for a ban (`cscli decisions list`)',
          ),
        )
  }

  // A new daemon answers pings before it has announced itself, and before it opens its TCP ports.
  const isStarting =
    daemonProbes.some(({ kind, error }) => kind === 'gossip-udp' && error === null) &&
    daemonProbes.every(({ kind, error }) => kind !== 'control' || error === 'ECONNREFUSED')
  if (isStarting && node.result.kind === 'silent') return transitions.starting

  // The kernel completes TCP handshakes for a process that does not run. A ping needs the process.
  const isHung =
    node.result.kind === 'silent' &&
    daemonProbes.every(({ kind, error }) => (kind === 'gossip-udp') === (error !== null))
  if (!isHung) return null
  return outageOf(
    'meshd accepts connections but does not respond: it is suspended, or the machine is overloaded',
    `check the load and free memory of the machine, ${readLog}, and restart meshd`,
  )
}

/** Explains an absent node at whose address a newer node runs. The probes have reached that newer node. */
function explainTakenAddress(node: ExaminedNode, examination: Examination): Finding | null {
  const { view } = examination
  const absent = nodeById(view.catalog, node.id)
  const newer = absent && findNodeAtAddressOf(view, absent)
  if (absent === undefined || newer === undefined) return null

  if (isFormerEntry(view, absent)) {
    const hint = describeLostHome(view, node.id)?.hint ?? adviseOnFormerEntry(absent)
    return outageOf('the machine has joined again as a new node, and its former node is down', hint)
  }
  const hint = adviseOnAbsence(examination, node, 'start it with an address of its own')
  return outageOf(`it is down, and the node ${newer.name} has its address now`, hint)
}

/**
 * Returns the remedy for a machine that may be lost. `node rm` is refused on a worker, and does not help
 * a volume that waits for the machine.
 */
function adviseOnAbsence(
  { view, hasQuorum }: Examination,
  { id }: ExaminedNode,
  firstStep: string,
): string {
  const isWorker = hasQuorum === null
  if (isWorker) return firstStep
  const removal = `${firstStep}; if it is gone for good, remove it with \`meshctl node rm\``
  return describeLostHome(view, id)?.hint ?? removal
}

function explainUnchecked(
  { id, result }: ExaminedNode,
  received: readonly ReceivedProbe[],
  { self, view }: Examination,
): Finding | null {
  if (result.kind === 'out-of-time') {
    return {
      severity: 'warning',
      what: `not checked, because ${maxProbingNodes} nodes probe at a time, and the time ran out`,
      hint: 'run `meshctl doctor` there, or here again, which takes the workers in another order',
    }
  }

  const isControlBlocked = received.some(
    ({ sender, kind, error }) => sender === self && kind === 'control' && error !== null,
  )
  const hasDetour = isDetour(pathOf(view, nodeId(self), nodeId(id)))
  if (result.kind !== 'silent' || (isControlBlocked && !hasDetour)) return null
  if (result.isSlow) {
    const what =
      'not checked, because the machine is overloaded: meshd runs, but did not answer in time'
    return { severity: 'error', what, hint: reduceLoad }
  }
  return {
    severity: 'error',
    what: `not checked, because it ${result.error}`,
    hint: `run \`meshctl doctor\` there, which checks its certificate, and compare its clock`,
  }
}

const isCutOff = (view: ClusterView, id: string): boolean =>
  explainCutOff(view, nodeId(id)) !== null

/** Reports the outbound-only nodes that reach no manager. They all miss the same ports, so it is one finding. */
function describeCutOff({ nodes, view }: Examination, isLossy: IsLossy): Finding[] {
  const cutOff = nodes.filter(
    ({ id }) =>
      isCutOff(view, id) &&
      !findUnreachableManagers(view, nodeId(id)).some((it) => isLossy(id, it.id)),
  )
  const [first] = cutOff
  const explanation = first && explainCutOff(view, nodeId(first.id))
  if (!explanation) return []
  const names = cutOff.map(({ name }) => name)
  const managers = findUnreachableManagers(view, nodeId(first.id))
  return [
    {
      severity: 'error',
      nodes: [...managers.map(({ name }) => name), ...names],
      what: `${listOf(names)} ${explanation.problem}; an outbound-only node needs that for logs, exec, ${uses['data-path']}`,
      hint: explanation.remedy,
    },
  ]
}

/** Reports the nodes that have no path to an outbound-only one. Its ports are not probed. */
function describeMissingDetours({ id, name }: ExaminedNode, view: ClusterView): Finding[] {
  if (!isOutboundOnly(view, id) || isCutOff(view, id)) return []
  const nodes = nodesOf(view.catalog)
  const from = nodes
    .filter((it) => pathOf(view, it.id, nodeId(id))?.kind === 'none' && !isCutOff(view, it.id))
    .map((it) => it.name)
  if (from.length === 0) return []
  const managers = nodes.filter(({ role }) => role === 'manager')
  const workers = [name, ...from].filter((each) => !managers.some((it) => it.name === each))
  const ports = managers.map((it) => `${it.name} at ${it.mesh.DataPathAddress}/tcp`)
  return [
    {
      severity: 'error',
      nodes: [name, ...from],
      what: `${name} is outbound only, and there is no detour to it from ${listOf(from)}; needed for ${uses['data-path']}`,
      hint: `let ${listOf(workers)} dial ${listOf(ports) || 'the managers'}, and check that all run the same version`,
    },
  ]
}

/**
 * Reports blocked cluster ports, with one finding for each firewall that is the likely cause.
 *
 * @param failed - Either all have a detour, which makes them a warning, or none has.
 */
function blockedPorts(failed: readonly FailedProbe[], { nodes }: Examination): Finding[] {
  const groups = [...Map.groupBy(failed, ({ kind }) => kind)].flatMap(([kind, ofKind]) => {
    const byFirewall = groupBySuspect(ofKind, ({ from, to }) => [`>${to}`, `<${from}`])
    // Firewalls that block one direction among the same nodes probably have the same rules.
    const alike = Map.groupBy(byFirewall, ([suspect, probes]) => {
      const names = new Set([...distinct(probes, 'from'), ...distinct(probes, 'to')])
      return `${suspect[0]}${[...names].sort().join()}`
    })
    return [...alike.values()].map((same) => {
      const probes = same.flatMap(([, each]) => each)
      const ports = distinct(probes, 'port')
      const errors = distinct(probes, 'error')
      const detours = probes.flatMap(({ detour }) => detour ?? [])
      return {
        kind,
        from: distinct(probes, 'from'),
        to: distinct(probes, 'to'),
        ports,
        errors,
        detours,
      }
    })
  })

  // One firewall often blocks several ports between the same nodes.
  const byNodes = Map.groupBy(groups, ({ from, to }) => `${from.join()} ${to.join()}`)
  // It may also block the same ports in both directions.
  const byFirewall = Map.groupBy(byNodes.values(), (same) => {
    const sides = [same[0]?.from, same[0]?.to].map(String).sort()
    return [...sides, ...same.map(({ kind }) => kind).sort()].join(' ')
  })

  return [...byFirewall.values()].map(([same = [], reverse]) => {
    const { from = [], to = [] } = same[0] ?? {}
    const all = [...new Set([...to, ...from])]
    const isMutual = reverse !== undefined || from.join() === to.join()
    const ways = isMutual
      ? `into and out of ${listOf(all)}`
      : `into ${listOf(to)} and out of ${listOf(from)}`

    const ports = [...new Set(same.flatMap((group) => group.ports))]
    const errors = listOf(same.flatMap((group) => group.errors))
    const purposes = same.map(({ kind }) => uses[kind]).join('; ')
    const verb = ports.length === 1 ? 'is' : 'are'
    const detours = listOf(same.flatMap((group) => group.detours))
    const isOnlyUdp = same.every(({ kind }) => kind === 'gossip-udp')
    const instead = isOnlyUdp
      ? 'failure detection uses TCP instead'
      : detours && `traffic takes a detour, ${detours}`
    // A node reports only what happens during its own turn.
    const mayBeTransient = nodes.length > maxProbingNodes

    return {
      severity: instead === '' ? 'error' : 'warning',
      nodes: all,
      what: `${listOf(ports)} ${verb} blocked ${describeDirection(from, to)}${reverse ? ' and back' : ''} (${errors}); ${instead || `needed for ${purposes}`}`,
      hint: [
        ...(mayBeTransient
          ? [
              'first run `meshctl doctor` again, because a node that was overloaded or restarted looks the same',
            ]
          : []),
        `allow ${listOf(ports)} ${ways}, in the firewalls of the machines and of your provider`,
        ...clusterPortRemedies(
          nodes.filter(({ name }) => (isMutual ? all : to).includes(name)),
          ports,
        ),
      ].join('; '),
    }
  })
}

/** Words a direction so that no node is on both sides of a `from … to …`. */
function describeDirection(from: readonly string[], to: readonly string[]): string {
  const both = from.filter((name) => to.includes(name))
  if (both.length === 0) return `from ${listOf(from)} to ${listOf(to)}`
  const [senders = '', receivers = ''] = [from, to].map((side) =>
    listOf(side.filter((name) => !both.includes(name))),
  )
  return [
    `between ${listOf(both)}`,
    ...(senders ? [`to them from ${senders}`] : []),
    ...(receivers ? [`from them to ${receivers}`] : []),
  ].join(', and ')
}
