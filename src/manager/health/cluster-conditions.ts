// The conditions of nodes, disks, backups, volumes, certificates and receivers.
import { reportCertificates } from '#model/certificates/certificate-report.ts'
import { demandOf } from '#model/certificates/order-plan.ts'
import { describeDiskFault, diskFaultOf, diskFaultRemedy } from '#model/cluster/disk-fault.ts'
import { listOf } from '#model/diagnosis/report.ts'
import { checkTransfers } from '#model/diagnosis/transfer-rules.ts'
import { describeDiskPressure, diskPressureOf, diskPressureRemedy } from '#model/disk/pressure.ts'
import { nodesOf, type NodeView } from '#model/node.ts'
import { reportReceivers } from '#model/notify/report.ts'
import { isPresent, presenceOf, type ClusterView } from '#model/observed.ts'
import { tasksOfService } from '#model/task.ts'
import { reportVolumes } from '#model/volumes/report.ts'
import { servicesOfVolume } from '#model/volumes/users.ts'
import { findDataFault, volumesOf } from '#model/volumes/volume.ts'
import { backupReportsOf } from '../backup/planning/status.ts'
import { describeWait, findVolumeProblem } from '../homes/locate.ts'
import { addressConditions } from './address-conditions.ts'
import { checkBackup } from './backup-rules.ts'
import { checkCa, checkEdgeCertificates } from './cluster-rules.ts'
import {
  detailOfError,
  defaultHoldMs,
  maintenanceMs,
  present,
  textOf,
  undecided,
} from './condition.ts'
import type { AlertCondition } from './condition.ts'
import { decayConditions, type DecayFacts } from './decay-conditions.ts'
import { checkReceiver } from './notify-rules.ts'
import { serviceConditions, type ServiceFacts } from './service-conditions.ts'

/** What the leader knows. */
export interface ClusterFacts extends ServiceFacts, DecayFacts {
  readonly clusterId: string
}

/** Includes the first retry of an order that the CA has rejected. */
const certificateHoldMs = 3 * 60_000

/** Lists all conditions of the cluster in small groups, between which the caller may pause. */
export function* clusterConditions(facts: ClusterFacts): Generator<AlertCondition[]> {
  const { view } = facts
  yield nodesOf(view.catalog).flatMap((node) => [...nodeDown(view, node), ...disk(view, node)])
  yield addressConditions(view, facts.nowMs)
  yield backups(facts)
  yield certificates(facts)
  yield transfers(facts)
  yield lostVolumes(view)
  yield receivers(facts)
  yield* decayConditions(facts)
  yield* serviceConditions(facts)
}

/** A node that gets no catalog updates stays Ready, but takes no tasks and has no vote. */
function nodeDown({ observed }: ClusterView, node: NodeView): AlertCondition[] {
  const { id, name, state, message } = node
  const isCutOff =
    observed.contacts.get(id)?.isFollowing === false && diskFaultOf(observed, id) === undefined
  if (state !== 'down' && !isCutOff) return []
  const condition = present(id, {
    Kind: 'node-down',
    Subject: name,
    Severity: 'error',
    Title: `Node ${name} is ${state === 'down' ? 'down' : 'cut off from the managers'}`,
    Detail: message,
    Remedy: `\`meshctl doctor\` names the cause; if the node is gone for good, run \`meshctl node rm ${name}\``,
    holdMs: node.availability === 'drain' ? maintenanceMs : defaultHoldMs,
  })
  return [condition]
}

function disk({ observed }: ClusterView, { id, name }: NodeView): AlertCondition[] {
  if (!isPresent(presenceOf(observed, id)) || !observed.nodes.has(id))
    return [undecided('disk', id)]
  const about = { Kind: 'disk', Subject: name, holdMs: defaultHoldMs } as const
  const fault = diskFaultOf(observed, id)
  const pressure = diskPressureOf(observed, id)
  if (fault !== undefined) {
    const Title = `The disk of node ${name} is ${fault.kind}`
    const Detail = describeDiskFault(fault)
    const Remedy = diskFaultRemedy(fault)
    return [present(id, { ...about, Severity: 'error', Title, Detail, Remedy })]
  }
  if (pressure === undefined) return []
  const isCritical = pressure.level === 'critical'
  const condition = present(id, {
    ...about,
    Severity: isCritical ? 'error' : 'warning',
    Title: `The disk of node ${name} is ${isCritical ? 'nearly full' : 'filling up'}`,
    Detail: describeDiskPressure(pressure),
    Remedy: diskPressureRemedy(pressure),
  })
  return [condition]
}

/** A backup that is overdue after an outage starts within seconds. */
function backups({ view, nowMs }: ClusterFacts): AlertCondition[] {
  return backupReportsOf(view.catalog, nowMs).flatMap((report) =>
    checkBackup(report).map((finding) => {
      const { Status, Problem, Outcomes } = report
      // Only the error of a run may quote a program. All other causes are meshd's own words.
      const isOfRun = Problem === Outcomes.backup?.Error || Problem === Outcomes.verify?.Error
      const list = '`meshctl backup ls`'
      const text = textOf(finding, isOfRun ? detailOfError(finding.cause, list) : finding.cause)
      return present(`${report.Target}/${report.Name}`, {
        ...text,
        Kind: 'backup-failed',
        Subject: report.Volume?.Name ?? report.Name,
        Remedy: `see ${list}; ${text.Remedy}`,
        holdMs: Status === 'overdue' ? defaultHoldMs : 0,
      })
    }),
  )
}

function certificates({ view: { catalog }, nowMs, caNotAfterMs }: ClusterFacts): AlertCondition[] {
  const Kind = 'certificate'
  const ofCa = checkCa(caNotAfterMs, nowMs).map((finding) =>
    present('ca', { ...textOf(finding), Kind, Subject: 'CA', holdMs: defaultHoldMs }),
  )
  const ofEdge = reportCertificates(catalog, demandOf(catalog), nowMs).flatMap((report) => {
    const [Subject = ''] = report.Names
    const isOrdered = report.Source !== 'own' && report.Status !== 'expired'
    return checkEdgeCertificates([report], nowMs).map((finding) => {
      const text = textOf(finding)
      const isRenewal = isOrdered && report.ID !== ''
      return present(`edge/${Subject}`, {
        ...text,
        ...(isRenewal && { Title: `${text.Title}, and its renewal fails` }),
        Kind,
        Subject,
        holdMs: isOrdered ? certificateHoldMs : defaultHoldMs,
      })
    })
  })
  return [...ofCa, ...ofEdge]
}

/** A move that has failed was reported to the command that started it, or leaves a task waiting. */
function transfers({ view, nowMs }: ClusterFacts): AlertCondition[] {
  if (volumesOf(view.catalog).every(({ body }) => body.Transfer === undefined)) return []
  return reportVolumes(view, findVolumeProblem)
    .filter(({ Transfer }) => Transfer !== undefined)
    .flatMap((volume) =>
      checkTransfers([volume], nowMs).map(({ Severity, Remedy }) =>
        present(volume.Reference, {
          Kind: 'volume-stuck',
          Subject: volume.Name,
          Severity,
          Title: `The ${volume.Transfer?.Cause} of volume ${volume.Name} does not end`,
          Detail: '',
          Remedy,
          holdMs: defaultHoldMs,
        }),
      ),
    )
}

/**
 * Reports the loss of data before a task needs it, as that of a service that sleeps or is stopped, or of a job
 * between its runs. A task that cannot be placed has its own alert.
 */
function lostVolumes(view: ClusterView): AlertCondition[] {
  const { catalog, observed } = view
  return volumesOf(catalog).flatMap((volume) => {
    const { id, name, home, body } = volume
    const services = servicesOfVolume(catalog, body)
    if (home === null || services.length === 0) return []
    const record = observed.volumes.get(home)?.get(name)
    const fault = record && findDataFault(volume, record)
    if (fault === null) return []
    const tasks = services.flatMap((service) => tasksOfService(catalog, service.id))
    const isAwaited = tasks.some(({ isRunnable, node }) => isRunnable && node === null)
    const problem = fault === undefined || isAwaited ? null : findVolumeProblem(view, volume)
    if (problem === null || problem.kind !== fault?.kind) return undecided('volume-lost', id)
    return present(id, {
      Kind: 'volume-lost',
      Subject: name,
      Severity: 'error',
      Title: `Volume ${name} of ${listOf(services.map((it) => it.name))} does not have its data`,
      Detail: describeWait(view, volume, problem),
      Remedy: problem.hint,
      holdMs: defaultHoldMs,
    })
  })
}

/** The other receivers learn of one that is dead. */
function receivers({ view, clusterId, nowMs }: ClusterFacts): AlertCondition[] {
  const active = reportReceivers(view.catalog, clusterId).filter((it) => it.Status !== 'inactive')
  if (active.length < 2) return []
  return active.flatMap((receiver) =>
    checkReceiver(receiver, nowMs)
      .filter(({ Severity }) => Severity === 'error')
      .map(({ Remedy }) =>
        present(receiver.ID, {
          Kind: 'receiver-failing',
          Subject: receiver.Name,
          Severity: 'warning',
          Title: `Receiver ${receiver.Name} gets no notifications`,
          Detail: receiver.Failure?.Error ?? '',
          Remedy,
          holdMs: maintenanceMs,
        }),
      ),
  )
}
