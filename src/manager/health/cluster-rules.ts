// The rules for Raft and for certificates.
import type { CertificateReport } from '#model/certificates/certificate-report.ts'
import { latestUsersOf } from '#model/cluster/user.ts'
import {
  countObserved,
  nodesWhere,
  observedNodes,
  type Examination,
  type NodeObservation,
  type ObservedNode,
} from '#model/diagnosis/observations.ts'
import { countOf, listOf, mergeProblems, namesOf } from '#model/diagnosis/report.ts'
import type { Finding, NodeProblem } from '#model/diagnosis/report.ts'
import { parseRfc3339 } from '#model/formats/rfc3339.ts'
import { explainedElsewhere, gapOf, skippedOnWorker } from './check.ts'
import type { DoctorCheck, Reachability } from './check.ts'
import { checkExpiry, describeExpiry, expiryWarnMs } from './expiry-rules.ts'
import { isOwnDiskFull } from './node-rules.ts'

const dayMs = 86_400_000
const edgeWarnMs = 14 * dayMs
/** A node renews its certificate before 80 % of the lifetime have passed. */
const overdueShare = 0.85

const quorumOf = (managers: number): number => (managers >> 1) + 1

/** Checks the quorum, and that every node keeps up with the leader. */
export const raftCheck: DoctorCheck = {
  name: 'raft',
  needsNodes: true,
  findings: checkRaft,
  gaps(examination, findings) {
    const behind = nodesWhere(examination, (_, node) => lagOf(node, examination))
    return gapOf('the log of', findings.length > 0 ? [] : behind, explainedElsewhere)
  },
  summary(examination) {
    // A worker reports a quorum that it does not reach, but cannot confirm one.
    if (examination.hasQuorum === null) return skippedOnWorker
    const count = examination.nodes.filter(({ role }) => role === 'manager').length
    const leader = leaderOf(examination)
    return `${countOf(count, 'manager')}${leader === undefined ? '' : `, led by ${leader.name}`}`
  },
}

/** Returns the manager that says that it leads. A worker's claim could hide the loss of the quorum. */
const leaderOf = (examination: Examination): ObservedNode | undefined =>
  observedNodes(examination).find(
    ({ role, observation }) => role === 'manager' && observation.raft.isLeader,
  )

function checkRaft(examination: Examination, reachability: Reachability): Finding[] {
  const { nodes, self, hasQuorum } = examination
  const observed = observedNodes(examination)
  const managers = nodes.filter(({ role }) => role === 'manager')
  const missing = managers.filter(({ id }) => reachability.down.has(id))
  const needed = quorumOf(managers.length)
  const leader = leaderOf(examination)
  const isLedElsewhere = leader !== undefined && leader.id !== self
  if (managers.length - missing.length < needed || (hasQuorum === false && !isLedElsewhere)) {
    if (hasQuorum === true) return []
    const faulty = managers.filter(({ diskFault }) => diskFault !== undefined)
    const present = managers.length - missing.length
    if (present >= needed && present - faulty.length < needed) return [stalled(namesOf(faulty))]
    return [noQuorum(managers.length, namesOf(missing), hasQuorum === null)]
  }
  const isExplained = ({ id, diskFault, transition, observation }: ObservedNode): boolean =>
    (transition !== undefined && id !== self) ||
    diskFault !== undefined ||
    observation.disks.some(isOwnDiskFull) ||
    managers.some((manager) => reachability.isBlocked('gossip-tcp', id, manager.id))
  return mergeProblems(
    observed.flatMap((node): NodeProblem[] => {
      const lag = isExplained(node) ? null : lagOf(node, examination)
      if (lag === null) return []
      const Problem = `${lag}, so it misses changes to services and tasks`
      const Remedy =
        'check the speed of its disk, and its link to the managers for packet loss and a wrong MTU; `journalctl -u meshd` there may name the cause'
      return [{ node: node.name, Severity: 'error', Problem, Remedy }]
    }),
  )
}

function lagOf(node: ObservedNode, { self, hasQuorum, appliedIndex }: Examination): string | null {
  const lag = appliedIndex - node.observation.raft.appliedIndex
  if (node.role === 'manager' && lag > 0) return `its Raft log lags the leader's by ${lag}`
  const isCutOff = node.id === self ? hasQuorum === false : !node.isFollowing
  return isCutOff ? 'it gets no updates from the leader' : null
}

const stalled = (Nodes: readonly string[]): Finding => ({
  Severity: 'error',
  Nodes,
  Problem: `there is no quorum, because ${listOf(Nodes)} cannot write to disk; services keep running, but nothing can be changed or rescheduled`,
  Remedy: 'correct what the disk check reports; the managers then continue by themselves',
})

/**
 * Reports a lost quorum. The remedy is cautious: a node cannot tell a lost majority from its own
 * isolation, in which a forced cluster is a second one.
 */
export function noQuorum(total: number, missing: readonly string[], isWorker: boolean): Finding {
  const cause = missing.length > 0 ? `missing: ${listOf(missing)}` : 'they have elected no leader'
  return {
    Severity: 'error',
    Nodes: missing,
    Problem: `${isWorker ? 'this worker reaches' : 'there is'} no quorum, which needs ${quorumOf(total)} of ${countOf(total, 'manager')} (${cause}); services keep running, but nothing can be changed or rescheduled${isWorker ? ' on it' : ''}`,
    Remedy: isWorker
      ? "check this node's own network and firewall, and run `meshctl doctor` on a manager"
      : 'run `meshctl doctor` on another manager, because this one may be cut off from the rest; bring the managers back and connect them; only if they are lost for good, run `meshctl swarm init --force-new-cluster` on one that is left',
  }
}

/** Checks the expiry of the CA, and of the certificates of the nodes, the users and the edge, and of stored CAs. */
export const certificatesCheck: DoctorCheck = {
  name: 'certificates',
  needsNodes: true,
  findings: checkCertificates,
  gaps: ({ hasQuorum }) =>
    hasQuorum === null ? [{ what: 'users and the edge', why: 'needs a manager' }] : [],
  summary(examination) {
    const edge = examination.edgeCertificates.filter(({ ID }) => ID !== '').length
    const users = latestUsersOf(examination.view.catalog).length
    const stored = Math.max(0, (examination.expiries?.length ?? 0) - users)
    return [
      `the CA, ${countObserved(examination)}`,
      ...(users > 0 ? [countOf(users, 'user')] : []),
      ...(edge > 0 ? [`${edge} of the edge`] : []),
      ...(stored > 0 ? [countOf(stored, 'other CA')] : []),
    ].join(', ')
  },
}

function checkCertificates(examination: Examination): Finding[] {
  const { nowMs, caNotAfterMs, edgeCertificates, expiries = [] } = examination
  const ofCa = checkCa(caNotAfterMs, nowMs)
  const overdue = observedNodes(examination).flatMap(({ name, observation }): NodeProblem[] => {
    const late = findLateRenewal(observation.certificate, caNotAfterMs, nowMs)
    if (late === null) return []
    const { Severity, text, Remedy } = late
    const Problem = `the node's certificate ${text}`
    return [{ node: name, Severity, Problem, Remedy }]
  })
  return [
    ...ofCa,
    ...mergeProblems(overdue),
    ...checkEdgeCertificates(edgeCertificates, nowMs),
    ...expiries.flatMap((expiry) => checkExpiry(expiry, nowMs)),
  ]
}

/**
 * Judges the certificate of a node. One that ends with an expiring CA cannot be extended.
 *
 * @returns Null if it is in order. `text` completes a sentence about the certificate.
 */
export function findLateRenewal(
  { notBeforeMs, notAfterMs }: NodeObservation['certificate'],
  caNotAfterMs: number,
  nowMs: number,
): (Pick<Finding, 'Severity' | 'Remedy'> & { readonly text: string }) | null {
  if (nowMs < notBeforeMs + (notAfterMs - notBeforeMs) * overdueShare) return null
  if (caNotAfterMs - nowMs < expiryWarnMs && notAfterMs >= caNotAfterMs) return null
  const { Severity, text } = describeExpiry(notAfterMs, nowMs)
  const Remedy =
    'a renewal needs a quorum, the control port of a manager, and the external CA if there is one; `journalctl -u meshd` there has the last error'
  return { Severity, text: `was not renewed in time, and ${text}`, Remedy }
}

/** Reports a CA that expires within 30 days. */
export function checkCa(notAfterMs: number, nowMs: number): Finding[] {
  if (notAfterMs - nowMs >= expiryWarnMs) return []
  const { Severity, text } = describeExpiry(notAfterMs, nowMs)
  const Problem = `the cluster's CA ${text}; nodes cannot connect to each other after that`
  const Remedy = 'run `meshctl swarm ca --rotate`'
  return [{ Severity, Nodes: [], Problem, Remedy }]
}

/** Reports the edge's certificates that are due. Those with the same remedy give one finding. */
export function checkEdgeCertificates(
  certificates: readonly CertificateReport[],
  nowMs: number,
): Finding[] {
  const affected = certificates.flatMap(({ Names, Source, Status, ...report }) => {
    const notAfterMs = parseRfc3339(report.NotAfter ?? '') ?? Infinity
    const isUsed = Source === 'own' || report.OrderedNames.length > 0 || 'LastError' in report
    // ACME certificates may be valid for a few days only, so they count once their renewal fails.
    const isDue =
      Source === 'own'
        ? notAfterMs - nowMs < edgeWarnMs
        : Status === 'expired' || (Status !== 'none' && report.LastError !== undefined)
    return isUsed && isDue ? { name: Names[0] ?? '', Source, notAfterMs } : []
  })
  const groups = Map.groupBy(affected, (it) => `${it.Source} ${it.notAfterMs <= nowMs}`)
  return [...groups.values()].map((group) => {
    const names = listOf(namesOf(group))
    const firstMs = group.reduce((min, { notAfterMs }) => Math.min(min, notAfterMs), Infinity)
    const { Severity, text } =
      firstMs === Infinity
        ? ({ Severity: 'warning', text: 'could not be ordered' } as const)
        : describeExpiry(firstMs, nowMs)
    const Remedy =
      group[0]?.Source === 'own'
        ? 'add a new one with `meshctl cert add`, or remove it with `meshctl cert rm`'
        : '`meshctl cert ls` shows why the order failed; correct that, and run `meshctl cert renew`'
    const Problem = `the edge's certificate for ${names} ${text}`
    return { Severity, Nodes: [], Problem, Remedy }
  })
}
