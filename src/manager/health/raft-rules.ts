// The rules for Raft and its quorum.
import {
  nodesWhere,
  observedNodes,
  type Examination,
  type ObservedNode,
} from '#model/diagnosis/observations.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import { countOf, listOf, namesOf } from '#model/formats/words.ts'
import { managersOf } from '#model/node.ts'
import { isPresent, presenceOf } from '#model/observed.ts'
import { lostManagersHint } from '#model/remedies.ts'
import { explainedElsewhere, gapOf, mergeProblems, skippedOnWorker } from './check.ts'
import type { DoctorCheck, NodeProblem, Reachability } from './check.ts'
import type { Condition, ManagerFacts } from './condition.ts'
import { isOwnDiskFull } from './node-rules.ts'

const quorumOf = (managers: number): number => (managers >> 1) + 1

/** Checks the quorum, and that every node keeps up with the leader. */
export const raftCheck: DoctorCheck = {
  name: 'raft',
  needsNodes: true,
  findings: checkRaft,
  gaps(examination, findings) {
    const behind = nodesWhere(examination, (_, node) => lagOf(node, examination))
    const hasError = findings.some(({ severity }) => severity === 'error')
    return gapOf('the log of', hasError ? [] : behind, explainedElsewhere)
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

  const present = managers.length - missing.length
  const isLeaderless = hasQuorum === false && !isLedElsewhere
  if (present < needed || isLeaderless) {
    if (hasQuorum === true) return []
    const faulty = managers.filter(({ diskFault }) => diskFault !== undefined)
    if (present >= needed && present - faulty.length < needed) return [stalled(namesOf(faulty))]
    return [noQuorum(managers.length, namesOf(missing), hasQuorum === null)]
  }

  // With a quorum, report each node that lags for a cause that no other check reports.
  const isExplained = ({ id, diskFault, transition, observation }: ObservedNode): boolean =>
    (transition !== undefined && id !== self) ||
    diskFault !== undefined ||
    observation.disks.some(isOwnDiskFull) ||
    managers.some((manager) => reachability.isBlocked('gossip-tcp', id, manager.id))
  const lags = mergeProblems(
    observed.flatMap((node): NodeProblem[] => {
      if (isExplained(node)) return []
      if (node.role === 'manager' && node.isVoter === false) return [withoutVote(node.name)]
      const lag = lagOf(node, examination)
      if (lag === null) return []
      const what = `${lag}, so it misses changes to services and tasks`
      const hint =
        'check the speed of its disk, and its link to the managers for packet loss and a wrong MTU; `journalctl -u meshd` there may name the cause'
      return [{ node: node.name, severity: 'error', what, hint }]
    }),
  )
  return managers.length === 2 ? [...lags, twoManagers(namesOf(managers))] : lags
}

const twoManagers = (nodes: readonly string[]): Finding => ({
  severity: 'warning',
  nodes,
  what: `the cluster has two managers, ${listOf(nodes)}, and loses its quorum if either fails`,
  hint: 'add a third with `meshctl node add` or `meshctl node promote`, or keep one with `meshctl node demote`',
})

function lagOf(node: ObservedNode, { self, hasQuorum, appliedIndex }: Examination): string | null {
  const lag = appliedIndex - node.observation.raft.appliedIndex
  if (node.role === 'manager' && lag > 0) return `its Raft log lags the leader's by ${lag}`
  const isCutOff = node.id === self ? hasQuorum === false : !node.isFollowing
  return isCutOff ? 'it gets no updates from the leader' : null
}

const withoutVote = (node: string): NodeProblem => ({
  node,
  severity: 'error',
  what: 'it is a manager but does not vote, so the cluster survives the loss of fewer managers',
  hint: 'after a promotion, wait until it has caught up; otherwise run `systemctl restart meshd` there, which leaves its tasks running',
})

const stalled = (nodes: readonly string[]): Finding => ({
  severity: 'error',
  nodes,
  what: `there is no quorum, because ${listOf(nodes)} cannot write to disk; services keep running, but nothing can be changed or rescheduled`,
  hint: 'correct what the disk check reports; the managers then continue by themselves',
})

/**
 * Reports a lost quorum. The remedy is cautious: a node cannot tell a lost majority from its own
 * isolation, in which a forced cluster is a second one.
 */
function noQuorum(total: number, missing: readonly string[], isWorker: boolean): Finding {
  const cause = missing.length > 0 ? `missing: ${listOf(missing)}` : 'they have elected no leader'
  const workerStep =
    missing.length === total
      ? `start ${listOf(missing)}; ${lostManagersHint}`
      : 'run `meshctl doctor` on a manager'
  return {
    severity: 'error',
    nodes: missing,
    what: `${isWorker ? 'this worker reaches' : 'there is'} no quorum, which needs ${quorumOf(total)} of ${countOf(total, 'manager')} (${cause}); services keep running, but nothing can be changed or rescheduled${isWorker ? ' on it' : ''}`,
    hint: isWorker
      ? `check this node's own network and firewall, and ${workerStep}`
      : 'run `meshctl doctor` on another manager, because this one may be cut off from the rest; bring the managers back and connect them; only if they are lost for good, run `meshctl swarm init --force-new-cluster` on one that is left',
  }
}

/** Reports that the manager `subject` has no leader, or cannot write its log. */
export function lostQuorum(facts: ManagerFacts, subject: string): Condition[] {
  const { view, self, hasLeader, isStalled } = facts
  if (hasLeader && !isStalled) return []
  const about = { kind: 'no-quorum', id: self, subject, severity: 'error' } as const
  if (isStalled) {
    const what = `manager ${subject} cannot write to its disk`
    const why = 'it takes no part in the quorum until it can'
    return [{ ...about, what, why, hint: 'run `meshctl doctor` there' }]
  }
  const managers = managersOf(view.catalog)
  const missing = managers.filter(({ id }) => !isPresent(presenceOf(view.observed, id)))
  const { what: why, hint } = noQuorum(managers.length, namesOf(missing), false)
  return [{ ...about, what: `manager ${subject} has lost its quorum`, why, hint }]
}
