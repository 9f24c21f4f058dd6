import { checkBackups, summarizeBackups } from './backup-rules.ts'
import { checkCertificates, checkRaft } from './cluster-rules.ts'
import { checkConfinement, summarizeConfinement } from './confinement-rules.ts'
import { checkImages, summarizeImages } from './image-rules.ts'
import { checkJobs } from './job-rules.ts'
import { checkLoad } from './load-rules.ts'
import { checkBridgeMtu } from './mtu-rules.ts'
import { checkClocks, checkMachines } from './node-rules.ts'
import { checkReceiver, summarizeReceivers } from './notify-rules.ts'
import { observedNodes, type Examination } from './observations.ts'
import { checkReachability } from './reachability-rules.ts'
import { checkNames, countOf, listOf, namesOf } from './report.ts'
import type { CheckName, DoctorReport, Finding } from './report.ts'
import { checkRoutes } from './route-rules.ts'
import { checkNetworks, checkPublishedPorts } from './traffic-rules.ts'
import { checkTransfers } from './transfer-rules.ts'

/** Applies all rules. */
export function diagnose(examination: Examination): DoctorReport {
  const reachability = checkReachability(examination)
  const findings = [
    ...reachability.findings,
    ...checkMachines(examination),
    ...checkConfinement(examination),
    ...checkBridgeMtu(examination),
    ...checkClocks(examination),
    ...checkRaft(examination, reachability),
    ...checkCertificates(examination),
    ...checkPublishedPorts(examination, reachability),
    ...checkLoad(examination),
    ...checkRoutes(examination),
    ...checkNetworks(examination, reachability),
    ...examination.volumes.flatMap(({ Problems }) =>
      Problems.map((problem) => ({ Check: 'volumes' as const, ...problem })),
    ),
    ...checkTransfers(examination.volumes, examination.nowMs),
    ...checkImages(examination),
    ...checkJobs(examination),
    ...examination.traffic.findings,
    ...checkBackups(examination),
    ...(examination.receivers ?? []).flatMap((it) => checkReceiver(it, examination.nowMs)),
  ]
  const summaries = summarize(examination)
  return {
    Status: statusOf(findings),
    Checks: checkNames.map((Name) => {
      const [isChecked, Summary] = summaries[Name]
      const status = statusOf(findings.filter(({ Check }) => Check === Name))
      return { Name, Status: status === 'ok' && !isChecked ? 'skipped' : status, Summary }
    }),
    Findings: findings.toSorted((a, b) => rankOf(a) - rankOf(b)),
    Nodes: examination.nodes.map(({ id, name, result }) => {
      return { ID: id, Name: name, IsChecked: result.kind === 'observed' }
    }),
  }
}

const rankOf = ({ Severity, Check }: Finding): number =>
  checkNames.indexOf(Check) + (Severity === 'error' ? 0 : checkNames.length)

function statusOf(findings: readonly Finding[]): DoctorReport['Status'] {
  if (findings.some(({ Severity }) => Severity === 'error')) return 'error'
  return findings.length > 0 ? 'warning' : 'ok'
}

type Summary = readonly [isChecked: boolean, text: string]

const unless = (isSkipped: boolean, reason: string, text: string): Summary =>
  isSkipped ? [false, reason] : [true, text]

function summarize(examination: Examination): Record<CheckName, Summary> {
  const { nodes, hasQuorum, networks, edgeCertificates, routes } = examination
  const observed = observedNodes(examination)
  const all = observed.map(({ observation }) => observation)
  const onNodes = countOf(all.length, 'node')
  const unchecked = namesOf(nodes.filter(({ result }) => result.kind !== 'observed'))
  const versions = `meshd ${listOf(all.map(({ version }) => version))}`
  const scope =
    hasQuorum === null
      ? `only this worker, ${versions}; run the command on a manager to check all nodes`
      : `${all.length} of ${nodes.length} checked, ${versions}${unchecked.length > 0 ? `; not checked: ${listOf(unchecked)}` : ''}`
  const engines = all.flatMap(({ engine }) => engine ?? [])
  const engineVersions = listOf(engines.flatMap(({ version }) => version || []))
  const edgeNodes = routes?.selection?.nodes.map(({ name }) => name) ?? []
  const onEdge = edgeNodes.length > 0 ? ` on ${listOf(edgeNodes)}` : ''
  // A worker outside the edge gets neither the labels of routes nor the dynamic file.
  const lacksRoutes =
    hasQuorum === null &&
    routes?.selection !== undefined &&
    !nodes.some(({ id, name }) => id === examination.self && edgeNodes.includes(name))
  const noEngine = 'the process runtime needs none'
  const probes = all.reduce((sum, { peers }) => sum + peers.length, 0)
  const leader = observed.find(({ observation }) => observation.raft.isLeader)?.name
  const managers = countOf(nodes.filter(({ role }) => role === 'manager').length, 'manager')
  const edge = edgeCertificates.filter(({ ID }) => ID !== '').length
  const ports = new Set(all.flatMap(({ ports }) => ports ?? []).map(({ port }) => port)).size
  const probed = new Set(
    all.flatMap(({ overlays }) =>
      overlays.flatMap((it) => (it.skipped === null ? it.network : [])),
    ),
  )
  const idle = networks.filter((name) => !probed.has(name))
  const idleText = idle.length > 0 ? `; no container to probe from on ${listOf(idle)}` : ''
  const { uneven } = examination.traffic
  const unevenText =
    uneven.length > 0
      ? `; the tasks of ${listOf(uneven)} are spread unevenly: run \`meshctl service rebalance\``
      : ''
  return {
    nodes: [true, scope],
    engine: unless(engines.length === 0, noEngine, `Docker ${engineVersions}`.trim()),
    kernel: unless(engines.length === 0, noEngine, 'TAP devices, nftables, forwarding, conntrack'),
    confinement: summarizeConfinement(examination),
    'cluster-ports': unless(probes === 0, 'a single node', `${probes} probes from ${onNodes}`),
    clocks: unless(all.length < 2, 'no second node to compare with', onNodes),
    jobs: unless(hasQuorum === null, 'needs a manager', countOf(examination.jobs.length, 'job')),
    traffic: unless(
      hasQuorum === null,
      'needs a manager',
      `${countOf(examination.traffic.services, 'service')} under traffic control${unevenText}`,
    ),
    volumes: unless(
      hasQuorum === null,
      'needs a manager',
      countOf(examination.volumes.length, 'kept volume'),
    ),
    images: summarizeImages(examination),
    backups: summarizeBackups(examination.backups),
    notifications: summarizeReceivers(examination.receivers),
    disk: [true, onNodes],
    raft: unless(
      hasQuorum === null,
      'needs a manager',
      leader === undefined ? managers : `${managers}, led by ${leader}`,
    ),
    certificates: [true, `the CA, ${onNodes}${edge > 0 ? `, ${edge} of the edge` : ''}`],
    'published-ports': unless(ports === 0, 'none', `${countOf(ports, 'port')} on ${onNodes}`),
    routes: unless(
      lacksRoutes,
      'needs a manager, or a node that serves the edge',
      routes ? `${countOf(routes.count, 'route')}${onEdge}` : 'the edge is disabled',
    ),
    networks: unless(
      probed.size === 0,
      idleText.slice(2) || 'none',
      `traffic and DNS on ${countOf(probed.size, 'network')}${idleText}`,
    ),
  }
}
