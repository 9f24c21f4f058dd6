// The checks of each node: its presence, engine, kernel, disk and clock.
import { nodeId } from '#mesh/base/ids.ts'
import { describeDiskFault, diskFaultRemedy } from '#model/cluster/disk-fault.ts'
import { describeRefusedName } from '#model/cluster/node-names.ts'
import {
  countObserved,
  hasBrokenEngine,
  nodesWhere,
  nodesWithout,
  observedNodes,
  type DiskObservation,
  type EngineDefect,
  type Examination,
  type ExaminedNode,
  type ObservedNode,
} from '#model/diagnosis/observations.ts'
import {
  listOf,
  mergeProblems,
  rootlessEngine,
  type Finding,
  type NodeProblem,
} from '#model/diagnosis/report.ts'
import { describeDiskPressure, diskPressureRemedy } from '#model/disk/pressure.ts'
import { nodeStoppingMessage } from '#model/observed.ts'
import { readHostError } from '#model/node-errors.ts'
import { gapOf, type DoctorCheck } from './check.ts'

const mebibyte = 2 ** 20
/** Twice the reserve below which a manager rejects changes. */
const fullBytes = 32 * mebibyte
/** A disk is low if it has less than this, and also less than `lowShare` of its size. */
const lowBytes = 2048 * mebibyte
const lowShare = 0.1
const minFreeInodes = 100
const maxConntrackUsage = 0.9
const warnSkewMs = 2000
/** A join is refused beyond this difference. */
const maxSkewMs = 5000

type Problem = Omit<NodeProblem, 'node'>

/** Describes a controller that keeps failing, for the doctor and for notifications. */
export const failingController = (name: string): Problem => ({
  Severity: 'error',
  Problem: `its daemon cannot reconcile ${name}, because an unexpected error recurs`,
  Remedy:
    'find `cannot reconcile` in `journalctl -u meshd` there, restart meshd, and report the error',
})

/** Reports the nodes that do not respond, that have the name of another, or whose daemon keeps failing. */
export const nodesCheck: DoctorCheck = {
  name: 'nodes',
  needsNodes: true,
  findings: (examination, { nodeProblems }) =>
    mergeProblems([
      ...nodeProblems,
      ...examination.nodes.flatMap(nameProblems),
      ...ofEachNode(
        examination,
        ({ observation }) => observation.failing?.map(failingController) ?? [],
      ),
    ]),
  summary(examination) {
    const { nodes, hasQuorum } = examination
    const observed = observedNodes(examination)
    const versions = `meshd ${listOf(observed.map(({ observation }) => observation.version))}`
    if (hasQuorum === null)
      return `only this worker, ${versions}; run the command on a manager to check all nodes`
    return `${observed.length} of ${nodes.length} checked, ${versions}`
  },
}

/** Checks the container engine of every node. */
export const engineCheck: DoctorCheck = {
  name: 'engine',
  needsNodes: true,
  findings: (examination) =>
    mergeProblems(ofEachNode(examination, (node) => engineProblems(node, examination))),
  gaps: (examination) => [
    ...gapOf('its firewall rules on', nodesWithout(examination, 'engine-rules'), 'not readable'),
    ...gapOf(
      'its firewall rules and the processes of its containers on',
      nodesWithout(examination, 'engine-processes'),
      'meshd is not in its PID namespace',
    ),
  ],
  summary(examination) {
    const engines = enginesOf(examination)
    const versions = listOf(engines.flatMap(({ version }) => version || []))
    return engines.length === 0 ? noEngine : `Docker ${versions}`.trim()
  },
}

/** Checks that the kernel of every node has what containers need. */
export const kernelCheck: DoctorCheck = {
  name: 'kernel',
  needsNodes: true,
  gaps: (examination) =>
    gapOf('forwarding and conntrack on', nodesWithout(examination, 'sysctls'), 'not readable'),
  findings: (examination) =>
    mergeProblems(
      ofEachNode(examination, (node) => kernelProblems(node, examination.networks.length > 0)),
    ),
  summary: (examination) =>
    enginesOf(examination).length === 0 ? noEngine : 'TAP devices, nftables, forwarding, conntrack',
}

/** Checks the disks of every node, and the background work on them. */
export const diskCheck: DoctorCheck = {
  name: 'disk',
  needsNodes: true,
  gaps: (examination) => [
    ...gapOf('the data directory on', nodesWithout(examination, 'meshd-disk'), unreadableDisk),
    ...gapOf("the engine's disk on", nodesWithout(examination, 'engine-disk'), unreadableDisk),
    ...gapOf(
      "the engine's disk on",
      nodesWhere(examination, ({ engine }) => engine?.error),
      'the engine does not respond',
    ),
  ],
  findings: (examination) =>
    mergeProblems([
      ...examination.nodes.flatMap(reportedDiskProblems),
      ...examination.nodes.flatMap(pressureProblems),
      ...ofEachNode(examination, (node) => [
        ...node.observation.disks.flatMap((disk) => diskProblems(disk, node)),
        ...storageProblems(node),
      ]),
    ]),
  summary: countObserved,
}

/** Checks that the clocks of the nodes agree. */
export const clocksCheck: DoctorCheck = {
  name: 'clocks',
  needsNodes: true,
  gaps: (examination) =>
    gapOf(
      'the clock of',
      nodesWhere(
        examination,
        (_, { result }) => result.kind === 'observed' && result.clock.uncertaintyMs > warnSkewMs,
      ),
      'the response was too slow for a comparison',
    ),
  findings: checkClocks,
  summary: (examination) =>
    observedNodes(examination).length < 2
      ? { skipped: 'no second node to compare with' }
      : countObserved(examination),
}

const unreadableDisk = 'it is hidden from meshd, or does not respond'
const noEngine = { skipped: 'the process runtime needs none' }

const enginesOf = (examination: Examination) =>
  observedNodes(examination).flatMap(({ observation }) => observation.engine ?? [])

/** Applies a rule to each node that responded. */
const ofEachNode = (
  examination: Examination,
  rule: (node: ObservedNode) => Iterable<Problem>,
): NodeProblem[] =>
  observedNodes(examination).flatMap((node) =>
    [...rule(node)].map((problem) => ({ ...problem, node: node.name })),
  )

function nameProblems({ name, refusedName }: ExaminedNode): NodeProblem[] {
  if (refusedName === undefined) return []
  const Problem = `it ${describeRefusedName(refusedName)}`
  const Remedy = `give it another name, or remove the other node; if you did not rename it, do not trust it`
  return [{ node: name, Severity: 'warning', Problem, Remedy }]
}

/** Reports a fault that the free space does not show, such as a hanging disk or an exhausted quota. */
function reportedDiskProblems({ name, diskFault, result }: ExaminedNode): NodeProblem[] {
  if (diskFault === undefined) return []
  const disks = result.kind === 'observed' ? result.observation.disks : []
  if (diskFault.kind === 'full' && disks.some(isOwnDiskFull)) return []
  const Problem = describeDiskFault(diskFault)
  const Remedy = diskFaultRemedy(diskFault)
  return [{ node: name, Severity: 'error', Problem, Remedy }]
}

/** Reports disk pressure, except for a full disk, which has a finding of its own. */
function pressureProblems({ name, diskFault, diskPressure, result }: ExaminedNode): NodeProblem[] {
  if (diskPressure === undefined || diskFault?.kind === 'full') return []
  const disks = result.kind === 'observed' ? result.observation.disks : []
  if (disks.some(isDiskFull)) return []
  const Problem = describeDiskPressure(diskPressure)
  const Remedy = diskPressureRemedy(diskPressure)
  return [{ node: name, Severity: 'warning', Problem, Remedy }]
}

/** Reports the failures of a node's background work on its disks. */
function* storageProblems({ observation, diskFault }: ObservedNode): Generator<Problem> {
  const { cleanupError, snapshotError, disks } = observation
  // They follow from an unusable disk, which has its own finding.
  if (diskFault !== undefined || disks.some(isOwnDiskFull)) return
  if (cleanupError !== undefined) {
    yield {
      Severity: 'warning',
      Problem: `the cleanup of unused images fails, so the disk may fill: ${cleanupError}`,
      Remedy: 'read `journalctl -u meshd -u docker` there; `meshctl node prune` tries again',
    }
  }
  if (snapshotError !== undefined) {
    yield {
      Severity: 'warning',
      Problem: `it cannot keep snapshots of the cluster, so recent changes cannot be undone from it: ${snapshotError}`,
      Remedy:
        'give its data directory 64 MiB more than a snapshot takes, and check that meshd can write `history` there; meanwhile run `meshctl cluster snapshot save`',
    }
  }
}

/** The problem of a node with overlay networks whose kernel forwards no packets. */
export const forwardingProblem: Problem = {
  Severity: 'error',
  Problem: 'IP forwarding is off, so containers cannot use overlay networks',
  Remedy: 'run `sysctl -w net.ipv4.ip_forward=1`, and remove what resets it in /etc/sysctl.d',
}

/** The problem of each defect of an engine. */
export const defectProblems: Readonly<Record<EngineDefect, Problem>> = {
  rootless: { Severity: 'error', ...rootlessEngine },
  'rules-flushed': {
    Severity: 'error',
    Problem:
      "the engine's iptables rules were flushed, as by a firewall reload, so containers lose their way out and host-mode ports, and the engine cannot create networks",
    Remedy:
      'drain the node and run `systemctl restart docker`; remove `flush ruleset` from /etc/nftables.conf, so that it does not recur',
  },
  'settings-hidden': {
    Severity: 'warning',
    Problem:
      "meshd does not see the process of dockerd, so the engine's dns, dns-search and dns-opts do not apply on overlay networks",
    Remedy:
      "run meshd in the engine's PID namespace, or give the services their own `dns` settings",
  },
}

function* engineProblems(node: ObservedNode, { view }: Examination): Generator<Problem> {
  const { engine } = node.observation
  if (engine === null) return
  if (engine.defect !== undefined) yield defectProblems[engine.defect]
  yield* standaloneProblems(node)
  if (engine.error === null) {
    // The agent's own health check can fail although the doctor's request has succeeded.
    const { engineReady, message = '' } = view.observed.nodes.get(nodeId(node.id)) ?? {}
    if (engineReady !== false || node.transition || message === nodeStoppingMessage) return
    const Remedy = 'read `journalctl -u docker -u containerd` there'
    return yield { Severity: 'error', Problem: `it takes no tasks, because ${message}`, Remedy }
  }
  const { why: reason, hint: Remedy } = readHostError(
    engine.error,
    'read `journalctl -u docker` there, and run `systemctl restart docker`',
  )
  yield {
    Severity: 'error',
    Problem: `the container engine does not respond (${reason}), so no task can start or stop`,
    Remedy,
  }
}

function* standaloneProblems({ observation }: ObservedNode): Generator<Problem> {
  const { error = null, detached = [] } = observation.standalone ?? {}
  if (error !== null) {
    yield {
      Severity: 'warning',
      Problem: `stand-alone containers that mount the Docker socket do not see the cluster: ${error}`,
      Remedy: 'let meshd write to DATA_DIR-relay and the engine see it, then create them again',
    }
  }
  if (detached.length > 0) {
    yield {
      Severity: 'warning',
      Problem: `the Docker socket of ${listOf(detached)} does not lead to meshd, whose relay has started later`,
      Remedy: `run \`docker restart ${detached.join(' ')}\` there`,
    }
  }
}

function* kernelProblems({ observation }: ObservedNode, hasOverlays: boolean): Generator<Problem> {
  const { overlayError, secretsError, lacksForwarding, conntrackUsage } = observation.kernel
  if (overlayError !== null && !hasBrokenEngine(observation)) {
    const { why: reason, hint: Remedy } = readHostError(
      overlayError,
      'read `journalctl -u meshd` there',
    )
    const Severity = hasOverlays ? 'error' : 'warning'
    yield { Severity, Problem: `overlay networks are not available: ${reason}`, Remedy }
  }
  if (secretsError !== null) {
    const { why: reason, hint: Remedy } = readHostError(
      secretsError,
      'start meshd with --secrets-dir on a tmpfs',
    )
    const Problem = `tasks with secrets or configs cannot run: ${reason}`
    yield { Severity: 'warning', Problem, Remedy }
  }
  if (lacksForwarding) yield forwardingProblem
  if (conntrackUsage > maxConntrackUsage) {
    yield {
      Severity: 'warning',
      Problem: 'the connection tracking table is nearly full; a full one drops new connections',
      Remedy: 'raise the sysctl net.netfilter.nf_conntrack_max',
    }
  }
}

/** Whether a disk is so full that writes fail, or soon will. */
const isDiskFull = ({ freeBytes, freeInodes }: DiskObservation): boolean =>
  freeBytes < fullBytes || (freeInodes ?? Infinity) < minFreeInodes

/** Whether this is the disk of the data directory, and it is full. */
export const isOwnDiskFull = (disk: DiskObservation): boolean =>
  disk.use === 'meshd' && isDiskFull(disk)

function diskProblems(disk: DiskObservation, { diskPressure }: ObservedNode): Problem[] {
  const { use, path, freeBytes, totalBytes, freeInodes } = disk
  const isFull = isDiskFull(disk)
  const isLow = freeBytes < Math.min(lowBytes, totalBytes * lowShare)
  // The node's report of pressure says more.
  if (!isFull && (!isLow || diskPressure !== undefined)) return []
  const left =
    (freeInodes ?? Infinity) < minFreeInodes
      ? `${freeInodes} inodes`
      : `${Math.floor(freeBytes / mebibyte)} of ${Math.floor(totalBytes / mebibyte)} MiB`
  const effect =
    use === 'meshd'
      ? 'with a full disk, a node gets no new tasks and a manager rejects changes'
      : 'the engine needs it for tasks'
  return [
    {
      Severity: isFull ? 'error' : 'warning',
      Problem: `the disk of ${path} has only ${left} free; ${effect}`,
      Remedy: diskFaultRemedy({ kind: 'full', path }),
    },
  ]
}

/** Compares each clock with the median, so that a coordinator with a wrong clock names itself. */
function checkClocks({ nodes, self }: Examination): Finding[] {
  const clocks = nodes.flatMap(({ id, name, result }) =>
    result.kind === 'observed' ? { id, name, ...result.clock } : [],
  )
  const sorted = clocks.toSorted((a, b) => a.aheadMs - b.aheadMs)
  const middle = sorted.slice((sorted.length - 1) >> 1, (sorted.length >> 1) + 1)
  const median = middle.find(({ id }) => id === self) ?? middle[0]
  if (median === undefined) return []
  // A node states its own uncertainty. A large one must not hide the skew between two other nodes.
  const medianUncertaintyMs = Math.min(warnSkewMs, Math.max(0, median.uncertaintyMs))
  return mergeProblems(
    clocks.flatMap(({ name, aheadMs, uncertaintyMs }): NodeProblem[] => {
      const skewMs = aheadMs - median.aheadMs
      const certainMs = Math.abs(skewMs) - uncertaintyMs - medianUncertaintyMs
      if (certainMs <= warnSkewMs) return []
      const amount = `${Math.round(Math.abs(skewMs) / 1000)} s ${skewMs > 0 ? 'ahead of' : 'behind'}`
      return [
        {
          node: name,
          Severity: certainMs > maxSkewMs ? 'error' : 'warning',
          Problem: `the clock is ${amount} that of ${median.name}; certificates, schedules and logs depend on it`,
          Remedy: 'turn on time synchronisation on every node: `timedatectl set-ntp true`',
        },
      ]
    }),
  )
}
