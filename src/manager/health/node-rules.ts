// The rules for each node: its presence, engine, kernel, disk and clock.
import { nodeId } from '#mesh/base/ids.ts'
import { asData, quote } from '#mesh/base/mesh-error.ts'
import { describeDiskFault, diskFaultOf, diskFaultRemedy } from '#model/cluster/disk-fault.ts'
import { adviseOnFormerEntry, isFormerEntry } from '#model/cluster/former-entry.ts'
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
  type MachineObservation,
  type ObservedNode,
} from '#model/diagnosis/observations.ts'
import { adaptHint, type HostTrait } from '#model/host-traits.ts'
import { handoverNote } from '#model/diagnosis/paths.ts'
import { rootlessEngine, type Finding } from '#model/diagnosis/report.ts'
import { listOf } from '#model/formats/words.ts'
import { describeDiskPressure, diskPressureOf, diskPressureRemedy } from '#model/disk/pressure.ts'
import { nodesOf, type NodeView } from '#model/node.ts'
import { hostFaults } from '#model/observed.ts'
import type { ClusterView, HostFault } from '#model/observed.ts'
import { tasksOfNode, type TaskView } from '#model/task.ts'
import { readNodeError } from '#model/node-errors.ts'
import {
  checkEachNode,
  gapOf,
  mergeProblems,
  ofEachNode,
  type DoctorCheck,
  type NodeProblem,
} from './check.ts'
import { defaultHoldMs, liveRecordOf, maintenanceMs, undecided } from './condition.ts'
import type { Condition, ManagerFacts, Verdict } from './condition.ts'
import { overloadFindings } from './overload-rules.ts'
import { replacedFiles } from './process-rules.ts'
import { describeLostHome } from '../homes/lost-home.ts'
import { engineFaultOf } from '../orchestrator/node-health.ts'

const mebibyte = 2 ** 20
/**
 * Free space below which a disk counts as full. It is twice the reserve below which a manager
 * rejects changes.
 */
const fullBytes = 32 * mebibyte
/** A disk is low if it has less than this, and also less than `lowShare` of its size. */
const lowBytes = 2048 * mebibyte
const lowShare = 0.1
const minFreeInodes = 100
const maxConntrackUsage = 0.9
const warnSkewMs = 2000
/** Clock skew above which the doctor reports an error. A join is refused beyond this difference. */
const maxSkewMs = 5000

const failingController = (name: string): Finding => ({
  severity: 'error',
  what: `its daemon cannot reconcile ${name}, because an unexpected error recurs`,
  hint: 'find `cannot reconcile` in `journalctl -u meshd` there, restart meshd, and report the error',
})

function handoverFindings(view: ClusterView, id: string): Finding[] {
  const what = handoverNote(view, nodeId(id))
  const why =
    'the new ingress waits for tunnels to the other nodes, or for the certificates of the edge'
  const hint = 'wait before you upgrade the next node; after two minutes, check that a manager runs'
  return what === null ? [] : [{ severity: 'warning', what, why, hint }]
}

/** Reports the nodes that do not respond, that have the name of another, or whose daemon keeps failing. */
export const nodesCheck: DoctorCheck = {
  name: 'nodes',
  needsNodes: true,
  findings: (examination, { nodeProblems }) => [
    ...mergeProblems([
      ...nodeProblems,
      ...examination.nodes.flatMap(nameProblems),
      ...ofEachNode(examination, ({ id }) => handoverFindings(examination.view, id)),
      ...ofEachNode(
        examination,
        ({ observation }) => observation.failing?.map(failingController) ?? [],
      ),
    ]),
    ...nodesOf(examination.view.catalog).flatMap((node) => overloadFindings(examination, node)),
  ],
  summary(examination) {
    const { nodes, hasQuorum } = examination
    const observed = observedNodes(examination)
    const versions = `meshd ${listOf(observed.map(({ observation }) => observation.version))}`
    if (hasQuorum === null) {
      return `only this worker, ${versions}; run the command on a manager to check all nodes`
    }
    return `${observed.length} of ${nodes.length} checked, ${versions}`
  },
}

/** Checks the container engine of every node. */
export const engineCheck: DoctorCheck = {
  name: 'engine',
  needsNodes: true,
  findings: (examination) =>
    checkEachNode(examination, (node) => engineProblems(node, examination)),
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
    checkEachNode(examination, ({ id, observation }) => {
      const tasks = tasksOfNode(examination.view.catalog, nodeId(id))
      return kernelProblems(observation, examination.networks.length > 0, tasks)
    }),
  summary: (examination) =>
    enginesOf(examination).length === 0
      ? noEngine
      : kernelScope(observedNodes(examination).map(({ observation }) => observation)),
}

/** Names what the check of the kernel covers, and what is lost although no task needs it yet. */
export const kernelScope = (machines: readonly MachineObservation[]): string =>
  'TAP devices, nftables, forwarding, conntrack' +
  (machines.some(({ traits }) => traits.includes('no-header-rewrite'))
    ? '; in an unprivileged container, a task cannot route for tasks of other nodes'
    : '')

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
/** The summary of a check that is skipped because there is no container engine. */
export const noEngine = { skipped: 'the process runtime needs none' }

const enginesOf = (examination: Examination) =>
  observedNodes(examination).flatMap(({ observation }) => observation.engine ?? [])

function nameProblems({ name, refusedName }: ExaminedNode): NodeProblem[] {
  if (refusedName === undefined) return []
  const what = `it ${describeRefusedName(refusedName)}`
  const hint = `give it another name, or remove the other node; if you did not rename it, do not trust it`
  return [{ node: name, severity: 'warning', what, hint }]
}

/** Reports a fault that the free space does not show, such as a hanging disk or an exhausted quota. */
function reportedDiskProblems({ name, diskFault, result }: ExaminedNode): NodeProblem[] {
  if (diskFault === undefined) return []
  const disks = result.kind === 'observed' ? result.observation.disks : []
  if (diskFault.kind === 'full' && disks.some(isOwnDiskFull)) return []
  const what = describeDiskFault(diskFault)
  const hint = diskFaultRemedy(diskFault)
  return [{ node: name, severity: 'error', what, hint }]
}

/** Reports disk pressure, except for a full disk, which has a finding of its own. */
function pressureProblems({ name, diskFault, diskPressure, result }: ExaminedNode): NodeProblem[] {
  if (diskPressure === undefined || diskFault?.kind === 'full') return []
  const disks = result.kind === 'observed' ? result.observation.disks : []
  if (disks.some(isDiskFull)) return []
  const what = describeDiskPressure(diskPressure)
  const hint = diskPressureRemedy(diskPressure)
  return [{ node: name, severity: 'warning', what, hint }]
}

/** Reports the failures of a node's background work on its disks. */
function* storageProblems({ observation, diskFault }: ObservedNode): Generator<Finding> {
  const { cleanupError, snapshotError, keptLogError, disks } = observation
  // They follow from an unusable disk, which has its own finding.
  if (diskFault !== undefined || disks.some(isOwnDiskFull)) return
  if (cleanupError !== undefined) {
    yield {
      severity: 'warning',
      what: 'the cleanup of unused images fails, so the disk may fill',
      why: quote(cleanupError),
      hint: 'read `journalctl -u meshd -u docker` there; `meshctl cluster prune` tries again',
    }
  }
  if (keptLogError !== undefined) {
    yield {
      severity: 'warning',
      what: 'it cannot keep the logs of ended tasks, so they go with their containers',
      why: quote(keptLogError),
      hint: 'check that meshd can write `task-logs` in its data directory',
    }
  }
  if (snapshotError !== undefined) {
    yield {
      severity: 'warning',
      what: 'it cannot keep snapshots of the cluster, so recent changes cannot be undone from it',
      why: quote(snapshotError),
      hint: 'give its data directory 64 MiB more than a snapshot takes, and check that meshd can write `history` there; meanwhile run `meshctl cluster snapshot save`',
    }
  }
}

const forwardingProblem: Finding = {
  severity: 'error',
  what: 'IP forwarding is off, so containers get no replies from outside the cluster, and host-mode ports do not answer',
  hint: 'run `sysctl -w net.ipv4.ip_forward=1`, and remove what resets it in /etc/sysctl.d',
}

const defectProblems: Readonly<Record<EngineDefect, Finding>> = {
  rootless: { severity: 'error', ...rootlessEngine },
  'rules-flushed': {
    severity: 'error',
    what: "the engine's iptables rules were flushed, as by a firewall reload, so containers lose their way out and host-mode ports, and the engine cannot create networks",
    hint: 'drain the node and run `systemctl restart docker`; remove `flush ruleset` from /etc/nftables.conf, so that it does not recur',
  },
  'settings-hidden': {
    severity: 'warning',
    what: "meshd does not see the process of dockerd, so the engine's dns, dns-search and dns-opts do not apply on overlay networks",
    hint: "run meshd in the engine's PID namespace, or give the services their own `dns` settings",
  },
}

function* engineProblems(node: ObservedNode, { view }: Examination): Generator<Finding> {
  const { engine } = node.observation
  if (engine === null) return
  yield* engineFaults(node.observation)
  yield* standaloneProblems(node)
  if (engine.error === null) {
    // The agent's own health check can fail although the doctor's request has succeeded.
    const record = view.observed.nodes.get(nodeId(node.id))
    if (record?.engineReady !== false || node.transition || record.phase === 'stopping') return
    const hint = 'read `journalctl -u docker -u containerd` there'
    yield {
      severity: 'error',
      what: `it takes no tasks, because ${asData(engineFaultOf(record))}`,
      hint,
    }
  }
}

/** Reports an engine that has a defect, or does not respond. */
export function* engineFaults({ engine }: MachineObservation): Generator<Finding> {
  if (engine?.defect !== undefined) yield defectProblems[engine.defect]
  if (engine === null || engine.error === null) return
  const fallback = 'read `journalctl -u docker` there, and run `systemctl restart docker`'
  const { why, hint } = readNodeError(engine.error, engine.remedy, fallback)
  yield {
    severity: 'error',
    what: `the container engine does not respond (${why}), so no task can start or stop`,
    hint,
  }
}

function* standaloneProblems({ observation }: ObservedNode): Generator<Finding> {
  const { error = null, detached = [] } = observation.standalone ?? {}
  if (error !== null) {
    yield {
      severity: 'warning',
      what: 'stand-alone containers that mount the Docker socket do not see the cluster',
      why: quote(error),
      hint: 'let meshd write to DATA_DIR-relay and the engine see it, then create them again',
    }
  }
  if (detached.length > 0) {
    yield {
      severity: 'warning',
      what: `the Docker socket of ${listOf(detached)} does not lead to meshd, whose relay has started later`,
      hint: `run \`docker restart ${detached.join(' ')}\` there`,
    }
  }
}

/** What a task loses on a host with a trait. `what` is completed by the names of the services. */
const losses: readonly (readonly [
  HostTrait,
  (task: TaskView) => unknown,
  what: string,
  hint: string,
])[] = [
  [
    'no-memory-limit',
    ({ spec }) => spec.limits.memoryBytes > 0,
    'the kernel has no memory controller, so the engine discards the memory limit of',
    "add `cgroup_enable=memory` to the kernel's command line (/boot/firmware/cmdline.txt on a Raspberry Pi), and reboot",
  ],
  [
    'no-pids-limit',
    ({ spec }) => spec.limits.pids > 0,
    'the kernel has no pids controller, so the engine discards the process limit of',
    'place such services on another node with a constraint',
  ],
  [
    'no-header-rewrite',
    ({ spec }) => spec.settings.CapabilityAdd?.some((name) => name.endsWith('NET_ADMIN')),
    'an unprivileged container may not rewrite packets, so routes through a task on another node do not work for',
    'place a router and its clients on one node, or on virtual machines',
  ],
]

/**
 * Reports what a kernel lacks.
 *
 * @param tasks - The tasks of the node. Before a join they are unknown, and are assumed to have memory limits.
 */
export function* kernelProblems(
  observation: MachineObservation,
  hasOverlays: boolean,
  tasks?: readonly TaskView[],
): Generator<Finding> {
  const has = (trait: HostTrait) => observation.traits.includes(trait)
  for (const [trait, isAffected, what, hint] of losses.filter(([each]) => has(each))) {
    const affected = tasks?.filter((task) => task.isRunnable && isAffected(task))
    const names =
      affected?.map((it) => it.serviceName) ?? (trait === 'no-memory-limit' ? ['any task'] : [])
    if (names.length > 0) yield { severity: 'warning', what: `${what} ${listOf(names)}`, hint }
  }

  if (has('no-header-rewrite') && has('no-bridge-filter')) {
    yield {
      severity: hasOverlays ? 'error' : 'warning',
      what: 'br_netfilter is off, so a virtual IP does not lead to the tasks of the same node',
      hint: 'run `modprobe br_netfilter`, and add it to /etc/modules; in the container, net.bridge.bridge-nf-call-iptables must be 1',
    }
  }

  const { overlayError, secretsError, lacksForwarding, conntrackUsage } = observation.kernel
  if (overlayError !== null && !hasBrokenEngine(observation)) {
    const cause = readNodeError(
      overlayError,
      observation.kernel.overlayRemedy,
      'read `journalctl -u meshd` there',
    )
    const severity = hasOverlays ? 'error' : 'warning'
    yield { severity, what: 'overlay networks are not available', ...cause }
  }
  if (secretsError !== null) {
    const cause = readNodeError(
      secretsError,
      undefined,
      'start meshd with --secrets-dir on a tmpfs',
    )
    yield { severity: 'warning', what: 'tasks with secrets or configs cannot run', ...cause }
  }

  if (lacksForwarding) yield forwardingProblem
  if (conntrackUsage > maxConntrackUsage) {
    yield {
      severity: 'warning',
      what: 'the connection tracking table is nearly full; a full one drops new connections',
      hint: 'raise the sysctl net.netfilter.nf_conntrack_max',
    }
  }
}

/** Whether a disk is so full that writes fail, or soon will. */
const isDiskFull = ({ freeBytes, freeInodes }: DiskObservation): boolean =>
  freeBytes < fullBytes || (freeInodes ?? Infinity) < minFreeInodes

/** Whether this is the disk of the data directory, and it is full. */
export const isOwnDiskFull = (disk: DiskObservation): boolean =>
  disk.use === 'meshd' && isDiskFull(disk)

/** Reports a disk that is full or low. */
export function diskProblems(
  disk: DiskObservation,
  { diskPressure }: Partial<ObservedNode>,
): Finding[] {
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
      severity: isFull ? 'error' : 'warning',
      what: `the disk of ${path} has only ${left} free; ${effect}`,
      hint: diskFaultRemedy({ kind: 'full', path }),
    },
  ]
}

/**
 * Reports the nodes whose clock is wrong. It compares each clock with the median, so that a
 * coordinator with a wrong clock names itself.
 */
function checkClocks({ nodes, self }: Examination): Finding[] {
  const clocks = nodes.flatMap(({ id, name, result }) =>
    result.kind === 'observed'
      ? { id, name, traits: result.observation.traits, ...result.clock }
      : [],
  )

  // A slow response says little about a clock, so it must not set the time that the others are held to.
  const sorted = clocks
    .filter(({ uncertaintyMs }) => uncertaintyMs <= warnSkewMs)
    .sort((a, b) => a.aheadMs - b.aheadMs)
  const middle = sorted.slice((sorted.length - 1) >> 1, (sorted.length >> 1) + 1)
  const median = middle.find(({ id }) => id === self) ?? middle[0]
  if (median === undefined) return []
  // A node's own timestamps go into its uncertainty, so the value can be negative.
  const medianUncertaintyMs = Math.max(0, median.uncertaintyMs)

  return mergeProblems(
    clocks.flatMap(({ name, traits, aheadMs, uncertaintyMs }): NodeProblem[] => {
      const skewMs = aheadMs - median.aheadMs
      const certainMs = Math.abs(skewMs) - uncertaintyMs - medianUncertaintyMs
      if (certainMs <= warnSkewMs) return []
      const amount = `${Math.round(Math.abs(skewMs) / 1000)} s ${skewMs > 0 ? 'ahead of' : 'behind'}`
      return [
        {
          node: name,
          severity: certainMs > maxSkewMs ? 'error' : 'warning',
          what: `the clock is ${amount} that of ${median.name}; certificates, schedules and logs depend on it`,
          hint: adaptHint(
            'turn on time synchronisation: `timedatectl set-ntp true`; do so for every node',
            traits,
          ),
        },
      ]
    }),
  )
}

/**
 * Reports a node that is down, or cut off from the managers, with the volumes that wait for it. A node
 * that gets no catalog updates stays Ready, but takes no tasks and has no vote.
 */
export function nodeDown(view: ClusterView, node: NodeView): Condition[] {
  const { observed } = view
  const { id, name, state, message } = node
  const isCutOff =
    observed.contacts.get(id)?.isFollowing === false && diskFaultOf(observed, id) === undefined
  if (state !== 'down' && !isCutOff) return []

  const lost = describeLostHome(view, id)
  const what = `node ${name} is ${state === 'down' ? 'down' : 'cut off from the managers'}`
  const why = [lost?.what, message].filter(Boolean).join('; ')
  const removal = isFormerEntry(view, node)
    ? adviseOnFormerEntry(node)
    : `\`meshctl doctor\` names the cause; if the node is gone for good, run \`meshctl node rm ${name}\``
  const hint = lost?.hint ?? removal
  const holdMs = node.availability === 'drain' ? maintenanceMs : defaultHoldMs
  return [{ kind: 'node-down', id, subject: name, severity: 'error', what, why, hint, holdMs }]
}

/** Reports the fault or the pressure that a node's record has for its disk. */
export function unusableDisk(view: ClusterView, { id, name }: NodeView): Verdict[] {
  if (liveRecordOf(view, id) === undefined) return [undecided('disk', id)]
  const about = { kind: 'disk', id, subject: name } as const
  const disk = `the disk of node ${name}`
  const fault = diskFaultOf(view.observed, id)
  if (fault) {
    const cause = { why: describeDiskFault(fault), hint: diskFaultRemedy(fault) }
    return [{ ...about, severity: 'error', what: `${disk} is ${fault.kind}`, ...cause }]
  }
  const pressure = diskPressureOf(view.observed, id)
  if (pressure === undefined) return []
  const cause = { why: describeDiskPressure(pressure), hint: diskPressureRemedy(pressure) }
  return pressure.level === 'critical'
    ? [{ ...about, severity: 'error', what: `${disk} is nearly full`, ...cause }]
    : [{ ...about, severity: 'warning', what: `${disk} is filling up`, ...cause }]
}

/**
 * The title and the finding for each fault of a host. The title is a phrase that follows `node n1`.
 */
const hostProblems: Readonly<Record<HostFault, [string, Finding]>> = {
  'replaced-files': ['needs a restart of meshd', replacedFiles],
  'rules-flushed': ["has lost its engine's firewall rules", defectProblems['rules-flushed']],
  'forwarding-off': ['forwards no packets', forwardingProblem],
}

/** Reports the faults that a change of the host has caused. */
export function faultyHost(view: ClusterView, { id: node, name }: NodeView): Verdict[] {
  const reported = liveRecordOf(view, node)?.hostFaults
  return hostFaults.flatMap((fault): Verdict[] => {
    const id = `${node}/${fault}`
    if (reported === undefined) return [undecided('host', id)]
    if (!reported.includes(fault)) return []
    const [predicate, { severity, what: why, hint }] = hostProblems[fault]
    const what = `node ${name} ${predicate}`
    const holdMs = fault === 'replaced-files' ? maintenanceMs : defaultHoldMs
    return [{ kind: 'host', id, subject: name, severity, what, why, hint, holdMs }]
  })
}

/** Reports the controllers of the manager `subject` that keep failing. */
export const failingControllers = ({ failing, self }: ManagerFacts, subject: string): Condition[] =>
  failing.map((name) => {
    const { severity, what: why, hint } = failingController(name)
    const what = `manager ${subject} cannot reconcile ${name}`
    return { kind: 'controller', id: `${self}/${name}`, subject, severity, what, why, hint }
  })
