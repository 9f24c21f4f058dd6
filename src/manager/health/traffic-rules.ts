// The rules for published ports and overlay networks.
import {
  countObserved,
  hasBrokenEngine,
  nodesOfServices,
  nodesWhere,
  nodesWithout,
  observedNodes,
  type Examination,
  type ObservedNode,
} from '#model/diagnosis/observations.ts'
import {
  countOf,
  distinct,
  groupBySuspect,
  listOf,
  mergeProblems,
} from '#model/diagnosis/report.ts'
import type { Finding, NodeProblem } from '#model/diagnosis/report.ts'
import { dnsPort } from '#model/network.ts'
import { readHostError } from '#model/node-errors.ts'
import { explainedElsewhere, gapOf, type DoctorCheck, type Reachability } from './check.ts'
import { closedBridgesRemedy, openPortsCommand } from './firewall-remedies.ts'
import { checkLoad } from './load-rules.ts'
import { checkBridgeMtu } from './mtu-rules.ts'
import { routingProblem } from './routing-rules.ts'

/** Checks every published port, and the load of the ingress, on every node. */
export const publishedPortsCheck: DoctorCheck = {
  name: 'published-ports',
  needsNodes: true,
  gaps(examination, findings) {
    const failing = nodesWhere(examination, ({ ports }) => ports?.some((it) => it.taskError))
    const spared = observedNodes(examination).flatMap(({ observation }) =>
      (observation.ports ?? []).filter(({ wakesService }) => wakesService),
    )
    return [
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
  const problems = observed.flatMap((node) => {
    const failed = (fromPeers.get(node.id) ?? []).filter(({ error }) => error !== null)
    return [...portProblems(node, new Set(failed.map(({ port }) => port)))].map(
      (problem): NodeProblem => ({ ...problem, node: node.name }),
    )
  })
  return [
    ...mergeProblems(problems),
    ...portsWithoutAddress(examination),
    ...portsWithoutTasks(examination, down.size > 0),
  ]
}

/** An address to listen on may be on one node only, so each node must report that it lacks it. */
function portsWithoutAddress(examination: Examination): Finding[] {
  const reports = observedNodes(examination).flatMap(({ observation: { ports } }) =>
    ports ? [ports] : [],
  )
  if (reports.length < examination.nodes.length) return []
  const lost = [...Map.groupBy(reports.flat(), ({ port }) => port)].flatMap(([port, same]) =>
    (same[0]?.missingAddresses ?? [])
      .filter((address) => same.every((it) => it.missingAddresses?.includes(address)))
      .map((address) => ({ address, port })),
  )
  return [...Map.groupBy(lost, ({ address }) => address)].map(([address, ports]) => ({
    Severity: 'error',
    Nodes: [],
    Problem: `no node has the address ${address}, so nothing listens there on ${listOf(distinct(ports, 'port'))}`,
    Remedy: 'give a node that address, or correct the label mesh.ingress.PORT.listen',
  }))
}

function* portProblems(
  { observation }: ObservedNode,
  closedToPeer: ReadonlySet<string>,
): Generator<Omit<NodeProblem, 'node'>> {
  const { ports, firewall } = observation
  if (ports === null) {
    const Problem = 'the ingress is not running, so published ports and overlay networks are down'
    return yield { Severity: 'error', Problem, Remedy: 'read `journalctl -u meshd` there' }
  }
  const labels = (list: typeof ports): string =>
    listOf(list.map(({ port, service }) => `${port} (${service || 'the edge'})`))
  // A bind error may name the port, so a range of ports is grouped without it. Addresses count.
  const unbound = ports.filter(({ bindError }) => bindError !== null)
  const causeOf = (it: (typeof ports)[number]): string =>
    `${it.isPartlyBound} ${it.bindError?.replace(/(?<![\w.:])\d+(?![\w.:])/g, '')}`
  for (const same of Map.groupBy(unbound, causeOf).values()) {
    const { why: reason, hint: Remedy } = readHostError(
      same[0]?.bindError ?? '',
      'see `meshctl ingress ls`',
    )
    yield same[0]?.isPartlyBound === true
      ? {
          Severity: 'warning',
          Problem: `cannot open ${labels(same)} on every address: ${reason}`,
          Remedy: `${Remedy}; if that is intended, list the other addresses in the label mesh.ingress.PORT.listen`,
        }
      : { Severity: 'error', Problem: `cannot open ${labels(same)}: ${reason}`, Remedy }
  }
  const bound = ports.filter(({ bindError }) => bindError === null)
  const closed = bound.filter(({ connectError }) => connectError !== null)
  if (closed.length > 0) {
    yield {
      Severity: 'error',
      Problem: `connections to ${labels(closed)} fail, even from the node itself`,
      Remedy: 'look for a rule that drops or redirects them in `nft list ruleset`',
    }
  }
  const filtered = bound.filter((it) => it.connectError === null && closedToPeer.has(it.port))
  if (filtered.length > 0) {
    const closedPorts = filtered.map(({ port }) => port)
    const how = firewall
      ? `${firewall.name} with \`${openPortsCommand(firewall, closedPorts, true)}\``
      : 'the firewall'
    yield {
      Severity: 'warning',
      Problem: `connections to ${labels(filtered)} succeed from the node itself, but not from another node`,
      Remedy: `unless that is intended, allow them in ${how}; unlike Swarm's, published ports pass the INPUT chain`,
    }
  }
  const cutOff = bound.filter(({ taskError }) => taskError !== null)
  if (cutOff.length > 0 && !hasBrokenEngine(observation) && !observation.engine?.error) {
    yield {
      Severity: 'error',
      Problem: `a task behind ${labels(cutOff)} does not accept connections from its node`,
      Remedy:
        'read `meshctl service logs`; if the program still listens, look for a firewall rule between the node and its containers',
    }
  }
}

/** Reports ports without a task, once for the cluster, because every node routes to the same tasks. */
function portsWithoutTasks(examination: Examination, hasOutage: boolean): Finding[] {
  const own = observedNodes(examination).find(({ id }) => id === examination.self)
  const active = new Set(examination.activeServices)
  // No port of a task on a rootless engine seems open.
  const hasRootless = observedNodes(examination).some(
    ({ observation }) => observation.engine?.defect === 'rootless',
  )
  const idle = (own?.observation.ports ?? []).filter(
    ({ service, tasks, closedTarget }) =>
      tasks === 0 && active.has(service) && !(hasRootless && closedTarget !== null),
  )
  return [...Map.groupBy(idle, ({ closedTarget }) => closedTarget !== null)].map(
    ([isListenerMissing, ports]) => {
      const services = listOf(ports.map(({ service }) => service))
      const targets = listOf(ports.map(({ closedTarget }) => String(closedTarget)))
      const cause = isListenerMissing
        ? `the tasks of ${services} do not listen on port ${targets}`
        : `there is no ready task of ${services}`
      const Remedy = isListenerMissing
        ? 'correct the target port, and let the program listen on all addresses, not on 127.0.0.1'
        : `${hasOutage ? 'bring the missing nodes back, or ' : ''}see why in \`meshctl service ps --no-trunc ${ports[0]?.service}\``
      const Problem = `nothing serves ${listOf(ports.map(({ port }) => port))}: ${cause}`
      const names = ports.map(({ service }) => service)
      const Nodes = isListenerMissing ? [] : nodesOfServices(examination, names)
      return { Severity: 'error', Nodes, Problem, Remedy, followsOutage: true }
    },
  )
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

/** Checks traffic and DNS on the overlay networks, where no other finding explains a failure. */
function checkNetworks(examination: Examination, reachability: Reachability): Finding[] {
  const observed = observedNodes(examination)
  // A node with a disk fault may lack the addresses of new tasks.
  const usable = observed.filter(
    ({ diskFault, observation }) =>
      !observation.routingFaults?.some(({ kind }) => kind === 'misrouted') &&
      diskFault === undefined &&
      observation.ports !== null &&
      !hasBrokenEngine(observation) &&
      !observation.kernel.lacksForwarding &&
      observation.kernel.overlayError === null,
  )
  const names = new Map(examination.nodes.map(({ id, name }) => [id, name]))
  for (const id of reachability.down) names.delete(id)
  for (const node of observed) if (!usable.includes(node)) names.delete(node.id)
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
    for (const fault of observation.routingFaults ?? []) problems.push(routingProblem(name, fault))
  }
  const paths = brokenPaths(failed, hasWorkingPath).map((finding) => {
    const involved = usable.filter(({ name }) => finding.Nodes.includes(name))
    const remedies = involved.flatMap((node) => closedBridgesRemedy(node) ?? [])
    return remedies.length === 0 ? finding : { ...finding, Remedy: remedies.join('; ') }
  })
  return [...paths, ...mergeProblems(problems)]
}

/** `from` and `to` are node names. */
type FailedPath = Readonly<Record<'network' | 'from' | 'to' | 'error', string>>

/** Groups failed paths by node. A probe needs both directions, so either end may be the cause. */
function brokenPaths(failed: readonly FailedPath[], hasWorkingPath: boolean): Finding[] {
  const groups = groupBySuspect(failed, ({ from, to }) => [to, from])
  const describe = (node: string | null, paths: readonly FailedPath[]): Finding => {
    const nodes = [...new Set([...distinct(paths, 'from'), ...distinct(paths, 'to')])]
    const others = nodes.filter((name) => name !== node)
    const pair = others.length > 0 ? `${node} and those on ${listOf(others)}` : node
    return {
      Severity: 'error',
      Nodes: node === null ? nodes : [node, ...others],
      Problem: `on ${listOf(distinct(paths, 'network'))}, no traffic passes between the containers on ${node === null ? `any of ${listOf(nodes)}` : pair} (${listOf(distinct(paths, 'error'))})`,
      Remedy: `on ${node === null ? 'every node' : `${node} first`}, look in \`nft list ruleset\` for a rule that drops forwarded packets of the interfaces mb-*; after a firewall reload, restart the engine`,
    }
  }
  if (groups.length > 1 && !hasWorkingPath) return [describe(null, failed)]
  return groups.map(([node, paths]) => describe(node, paths))
}

function* overlayProblems(
  node: ObservedNode,
  broken: ReadonlySet<string>,
): Generator<Omit<NodeProblem, 'node'>> {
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
      Severity: 'error',
      Problem: `containers cannot resolve service names on ${dns}`,
      Remedy:
        closedBridgesRemedy(node) ??
        `allow ${dnsPort}/udp and ${dnsPort}/tcp from the interfaces mb-* in the firewall's input chain`,
    }
  }
  if (vip !== null) {
    yield {
      Severity: 'error',
      Problem: `containers reach each other, but not a service's virtual IP, on ${vip}`,
      Remedy: 'look in `nft list ruleset` for a rule that drops or translates it before `ip mesh`',
    }
  }
  if (skipped !== null) {
    yield {
      Severity: 'warning',
      Problem: `traffic and DNS were not checked on ${skipped}`,
      Remedy: "run meshd as root with CAP_SYS_ADMIN, and in the engine's PID namespace",
    }
  }
}
