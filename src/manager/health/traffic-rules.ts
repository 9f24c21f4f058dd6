// The rules for published ports and overlay networks.
import {
  countObserved,
  hasBrokenEngine,
  nodesWhere,
  nodesWithout,
  observedNodes,
  type Examination,
  type ObservedNode,
} from '#model/diagnosis/observations.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import { countOf, listOf } from '#model/formats/words.ts'
import { describeClosed, dockerUserRemedy } from '#model/diagnosis/filtered-port.ts'
import { dnsPort } from '#model/network.ts'
import type { NodeView } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { readNodeError } from '#model/node-errors.ts'
import {
  asArgument,
  checkEachNode,
  distinct,
  explainedElsewhere,
  gapOf,
  groupBySuspect,
  mergeProblems,
  type DoctorCheck,
  type NodeProblem,
  type Reachability,
} from './check.ts'
import { liveRecordOf, undecided, type Verdict } from './condition.ts'
import { checkExposure } from './exposure-rules.ts'
import { closedBridgesRemedy, openPortsCommand } from './firewall-remedies.ts'
import { checkLoad } from './load-rules.ts'
import { checkBridgeMtu } from './mtu-rules.ts'
import { routingProblem } from './routing-rules.ts'
import { failingRequests, unservedFindings } from './unserved-rules.ts'

/** Checks every published port, and the load of the ingress, on every node. */
export const publishedPortsCheck: DoctorCheck = {
  name: 'published-ports',
  needsNodes: true,
  gaps(examination, findings) {
    const failing = nodesWhere(examination, ({ ports }) => ports?.some((it) => it.taskError))
    const spared = observedNodes(examination).flatMap(({ observation }) =>
      (observation.ports ?? []).filter(({ wakesService }) => wakesService),
    )
    const unread = nodesWhere(
      examination,
      ({ filteredPorts }) =>
        filteredPorts === null || filteredPorts.some(({ state }) => state === 'unknown'),
    )
    return [
      ...gapOf('the firewall of', unread, 'its rules could not be read or understood'),
      ...gapOf(
        'connections to',
        distinct(spared, 'port'),
        'they would keep a service from sleeping',
      ),
      ...gapOf('further ports of', nodesWithout(examination, 'ports'), 'too many to probe'),
      ...gapOf('the tasks on', findings.length > 0 ? [] : failing, explainedElsewhere),
    ]
  },
  findings: (examination, reachability) => [
    ...checkPublishedPorts(examination, reachability),
    ...checkExposure(examination),
    ...failingRequests(examination, 'port'),
    ...checkLoad(examination),
  ],
  summary(examination) {
    const ports = observedNodes(examination).flatMap(({ observation }) => observation.ports ?? [])
    const count = distinct(ports, 'port').length
    if (count === 0) return { skipped: 'no port is published' }
    const hasUdp = ports.some(({ port }) => port.endsWith('/udp'))
    return `${countOf(count, 'port')} on ${countObserved(examination)}${hasUdp ? '; of UDP ports, only the socket and the tasks' : ''}`
  },
}

function checkPublishedPorts(examination: Examination, { down }: Reachability): Finding[] {
  const observed = observedNodes(examination)
  const fromPeers = Map.groupBy(
    observed.flatMap(({ observation }) => observation.peerPorts),
    ({ node }) => node,
  )
  const problems = checkEachNode(examination, (node) => {
    const failed = (fromPeers.get(node.id) ?? []).filter(({ error }) => error !== null)
    return portProblems(node, new Set(failed.map(({ port }) => port)))
  })
  return [
    ...problems,
    ...portsWithoutAddress(examination),
    ...unservedFindings(examination, down.size > 0, 'port'),
  ]
}

/**
 * Reports the listen addresses of published ports that no node has. Such an address may be on one
 * node only, so every node must report that it lacks the address.
 */
function portsWithoutAddress(examination: Examination): Finding[] {
  const reports = observedNodes(examination).flatMap(({ observation: { ports } }) =>
    ports ? [ports] : [],
  )
  if (reports.length < examination.nodes.length) return []
  const lost = [...Map.groupBy(reports.flat(), ({ port }) => port)].flatMap(([port, same]) =>
    (same[0]?.missingAddresses ?? [])
      .filter((address) => same.every((it) => it.missingAddresses?.includes(address)))
      .map((address) => ({ address, port, isEdge: same[0]?.service === '' })),
  )
  return [...Map.groupBy(lost, ({ address }) => address)].map(([address, ports]) => ({
    severity: 'error',
    what: `no node has ${ports[0]?.isEdge ? '' : 'the address '}${address}, so nothing listens there on ${listOf(distinct(ports, 'port'))}`,
    hint: ports[0]?.isEdge
      ? 'bring it up on a node of the edge, or correct the entry point with `meshctl edge update --entrypoint-add`'
      : 'give a node that address, or correct the label mesh.ingress.PORT.listen',
  }))
}

function* portProblems(
  { observation }: ObservedNode,
  closedToPeer: ReadonlySet<string>,
): Generator<Finding> {
  const { ports, firewall } = observation
  if (ports === null) {
    const what = 'the ingress is not running, so published ports and overlay networks are down'
    return yield { severity: 'error', what, hint: 'read `journalctl -u meshd` there' }
  }

  const labels = (list: typeof ports): string =>
    listOf(list.map(({ port, service }) => `${port} (${service || 'the edge'})`))

  for (const { port, takenAddress } of ports) {
    if (takenAddress === undefined) continue
    const { address, by, from } = takenAddress
    yield {
      severity: 'error',
      what: `the entry point ${by} takes ${port} of the node's address ${address}, so the sites of ${from} do not answer there`,
      hint: `give it another address or port, or name its subnet to make it private, with \`meshctl edge update --entrypoint-add ${by}=ADDRESS:PORT\``,
    }
  }

  // A bind error may name the port, so a range of ports is grouped without it. Addresses count.
  const unbound = ports.filter(({ bindError }) => bindError !== null)
  const causeOf = (it: (typeof ports)[number]): string =>
    `${it.isPartlyBound} ${it.bindError?.replace(/(?<![\w.:])\d+(?![\w.:])/g, '')}`
  for (const same of Map.groupBy(unbound, causeOf).values()) {
    const { why, hint } = readNodeError(
      same[0]?.bindError ?? '',
      same[0]?.bindRemedy,
      'see `meshctl ingress ls`',
    )
    yield same[0]?.isPartlyBound === true
      ? {
          severity: 'warning',
          what: `cannot open ${labels(same)} on every address`,
          why,
          hint: `${hint}; if that is intended, list the other addresses in the label mesh.ingress.PORT.listen`,
        }
      : { severity: 'error', what: `cannot open ${labels(same)}`, why, hint }
  }

  const bound = ports.filter(({ bindError }) => bindError === null)
  const closed = bound.filter(({ connectError }) => connectError !== null)
  if (closed.length > 0) {
    yield {
      severity: 'error',
      what: `connections to ${labels(closed)} fail, even from the node itself`,
      hint: 'look for a rule that drops or redirects them in `nft list ruleset`',
    }
  }

  const filtered = bound.filter((it) => it.connectError === null && closedToPeer.has(it.port))
  if (filtered.length > 0) {
    const numbers = filtered.map(({ port }) => asArgument(port, 'PORT'))
    const ruled = observation.filteredPorts?.filter(
      (it) => it.state === 'blocked' && closedToPeer.has(it.port),
    )
    const byRules = ruled?.length ? `: ${describeClosed(ruled).remedy}` : ''
    const how = firewall
      ? `${firewall.name} with \`${openPortsCommand(firewall, numbers, true)}\``
      : `the firewall${byRules}`
    yield {
      severity: 'warning',
      what: `connections to ${labels(filtered)} succeed from the node itself, but not from another node`,
      hint: `unless that is intended, allow them in ${how}; unlike Swarm's, published ports pass the INPUT chain`,
    }
  }

  // A single node has no peer to probe it, and a firewall may admit the peers alone.
  const unreported = new Set(
    bound
      .filter((it) => it.connectError === null && !closedToPeer.has(it.port))
      .map((it) => it.port),
  )
  const blocked = observation.filteredPorts?.filter(
    (it) => it.state === 'blocked' && unreported.has(it.port),
  )
  if (blocked?.length) {
    const { what, remedy } = describeClosed(blocked)
    const hint = `${remedy}; if a port is not for everyone, add a rule for it that names its clients`
    yield { severity: 'warning', what: `${what}, so clients cannot connect`, hint }
  }

  const unguarded = observation.filteredPorts?.filter((it) => it.bypassesDockerUser) ?? []
  if (unguarded.length > 0) {
    yield {
      severity: 'warning',
      what: `a rule in DOCKER-USER would close ${listOf(unguarded.map(({ port }) => port))} for a container, but anyone can reach it through meshd`,
      hint: `${dockerUserRemedy}; if the port is for everyone, let it pass DOCKER-USER too`,
    }
  }

  const cutOff = bound.filter(({ taskError }) => taskError !== null)
  if (cutOff.length > 0 && !hasBrokenEngine(observation) && !observation.engine?.error) {
    yield {
      severity: 'error',
      what: `a task behind ${labels(cutOff)} does not accept connections from its node`,
      hint: 'check the target port, and read `meshctl service logs`; if the program listens there, look for a firewall rule between the node and its containers',
    }
  }
}

/** Reports the published ports that a node cannot open. A node whose ingress does not run is reported as down. */
export function closedPorts(view: ClusterView, node: NodeView): Verdict[] {
  const id = `node/${node.id}`
  const record = liveRecordOf(view, node.id)
  if (record?.ingressReady !== true) return [undecided('port-closed', id)]
  const { more: _count, ...reasons } = record.portConflicts
  const [first] = Object.entries(reasons)
  if (first === undefined) return []
  const [port, reason] = first
  const what = `node ${node.name} cannot open port ${listOf(Object.keys(reasons))}`
  const cause = readNodeError(reason, record.portRemedies?.[port], 'see `meshctl ingress ls` there')
  // It is a warning, because the port may be open on the node's other addresses.
  return [{ kind: 'port-closed', id, subject: node.name, severity: 'warning', what, ...cause }]
}

/** Checks the overlay networks, and the MTU of each node's own bridge. */
export const networksCheck: DoctorCheck = {
  name: 'networks',
  needsNodes: true,
  gaps(examination, findings) {
    const probed = probedNetworks(examination)
    const idle = examination.networks.filter((name) => !probed.has(name))
    const failing = nodesWhere(examination, ({ overlays }) =>
      overlays.some(
        (it) => it.skipped ?? it.dnsError ?? it.vipError ?? it.paths.some(({ error }) => error),
      ),
    )
    return [
      ...gapOf('', idle, 'no container to probe from'),
      ...gapOf('the traffic of', findings.length > 0 ? [] : failing, explainedElsewhere),
    ]
  },
  findings: (examination, reachability) => [
    ...checkBridgeMtu(examination),
    ...checkNetworks(examination, reachability),
  ],
  summary(examination) {
    const { networks } = examination
    const { size } = probedNetworks(examination)
    if (size > 0) return `traffic and DNS on ${countOf(size, 'network')}`
    if (networks.length === 0) return { skipped: 'there is no overlay network' }
    return { skipped: `no container to probe from on ${listOf(networks)}` }
  },
}

const probedNetworks = (examination: Examination): Set<string> =>
  new Set(
    observedNodes(examination).flatMap(({ observation }) =>
      observation.overlays.flatMap((it) => (it.skipped === null ? it.network : [])),
    ),
  )

/** Whether a node has no known fault that would explain a failure of its overlay networks. */
function shouldCarryOverlays({ diskFault, observation }: ObservedNode): boolean {
  // A node with a disk fault may lack the addresses of new tasks.
  if (diskFault !== undefined) return false
  if (observation.routingFaults.some(({ kind }) => kind === 'misrouted')) return false
  const hasIngress = observation.ports !== null
  return hasIngress && !hasBrokenEngine(observation) && observation.kernel.overlayError === null
}

/** Checks traffic and DNS on the overlay networks, where no other finding explains a failure. */
function checkNetworks(examination: Examination, reachability: Reachability): Finding[] {
  const observed = observedNodes(examination)
  const usable = observed.filter(shouldCarryOverlays)
  const names = new Map(examination.nodes.map(({ id, name }) => [id, name]))
  for (const id of reachability.down) names.delete(id)
  for (const node of observed) if (!usable.includes(node)) names.delete(node.id)

  // Collect the failed probes that no blocked port and no unusable node explains.
  const failed: FailedPath[] = []
  let hasWorkingPath = false
  for (const { id, name: from, observation } of usable) {
    for (const { network, paths } of observation.overlays) {
      for (const { node, error } of paths) {
        const to = names.get(node)
        if (error === null) hasWorkingPath ||= node !== id
        else if (to !== undefined && !reachability.isBlocked('data-path', id, node)) {
          failed.push({ network, from, to, error })
        }
      }
    }
  }

  // A virtual IP leads to any node, so its probe means something only if all direct ones succeeded.
  const broken = new Set(
    observed.flatMap(({ observation }) =>
      observation.overlays
        .filter((overlay) => overlay.paths.some(({ error }) => error !== null))
        .map(({ network }) => network),
    ),
  )
  const problems = usable.flatMap((node) =>
    [...overlayProblems(node, broken)].map((problem): NodeProblem => ({
      ...problem,
      node: node.name,
    })),
  )
  for (const { name, observation } of observed) {
    for (const fault of observation.routingFaults) problems.push(routingProblem(name, fault))
  }

  const paths = brokenPaths(failed, hasWorkingPath).map((finding) => {
    const involved = usable.filter(({ name }) => finding.nodes?.includes(name))
    const remedies = involved.flatMap((node) => closedBridgesRemedy(node) ?? [])
    return remedies.length === 0 ? finding : { ...finding, hint: remedies.join('; ') }
  })
  return [...paths, ...mergeProblems(problems)]
}

/** A failed probe between containers on an overlay network. `from` and `to` are node names. */
type FailedPath = Readonly<Record<'network' | 'from' | 'to' | 'error', string>>

/** Groups failed paths by node. A probe needs both directions, so either end may be the cause. */
function brokenPaths(failed: readonly FailedPath[], hasWorkingPath: boolean): Finding[] {
  const groups = groupBySuspect(failed, ({ from, to }) => [to, from])
  const describe = (node: string | null, paths: readonly FailedPath[]): Finding => {
    const nodes = [...new Set([...distinct(paths, 'from'), ...distinct(paths, 'to')])]
    const others = nodes.filter((name) => name !== node)
    const pair = others.length > 0 ? `${node} and those on ${listOf(others)}` : node
    const ends = node === null ? `any of ${listOf(nodes)}` : pair
    const suspect = node === null ? 'every node' : `${node} first`
    return {
      severity: 'error',
      nodes: node === null ? nodes : [node, ...others],
      what: `on ${listOf(distinct(paths, 'network'))}, no traffic passes between the containers on ${ends} (${listOf(distinct(paths, 'error'))})`,
      hint: `on ${suspect}, look in \`nft list ruleset\` for a rule that drops forwarded packets of the interfaces mb-*; after a firewall reload, restart the engine`,
    }
  }
  if (groups.length > 1 && !hasWorkingPath) return [describe(null, failed)]
  return groups.map(([node, paths]) => describe(node, paths))
}

function* overlayProblems(node: ObservedNode, broken: ReadonlySet<string>): Generator<Finding> {
  const { overlays } = node.observation
  const describe = (field: 'skipped' | 'dnsError' | 'vipError'): string | null => {
    const failed = overlays.filter(
      (it) => it[field] !== null && !(field === 'vipError' && broken.has(it.network)),
    )
    if (failed.length === 0) return null
    const reasons = listOf(failed.flatMap((it) => it[field] ?? []))
    return `${listOf(failed.map(({ network }) => network))} (${reasons})`
  }

  const skipped = describe('skipped')
  const dns = describe('dnsError')
  const vip = describe('vipError')

  if (dns !== null) {
    yield {
      severity: 'error',
      what: `containers cannot resolve service names on ${dns}`,
      hint:
        closedBridgesRemedy(node) ??
        `allow ${dnsPort}/udp and ${dnsPort}/tcp from the interfaces mb-* in the firewall's input chain`,
    }
  }
  if (vip !== null) {
    yield {
      severity: 'error',
      what: `containers reach each other, but not a service's virtual IP, on ${vip}`,
      hint: 'look in `nft list ruleset` for a rule that drops or translates it before `ip mesh`',
    }
  }
  if (skipped !== null) {
    yield {
      severity: 'warning',
      what: `traffic and DNS were not checked on ${skipped}`,
      hint: "run meshd as root with CAP_SYS_ADMIN, and in the engine's PID namespace",
    }
  }
}
