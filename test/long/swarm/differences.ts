/** An intended difference between Docker Swarm and meshd in one scenario. */
export interface Difference {
  readonly scenario: string
  /** `<snapshot name>: <field>`. */
  readonly field: string
  readonly swarm: string
  readonly mesh: string
  /** Why meshd behaves differently. */
  readonly reason: string
}

/** One difference per line: scenario | field | Swarm | meshd | reason. */
const table = `
another restart policy | updated: ended | 1 shutdown/shutdown (shutdown), 2 shutdown/shutdown (shutdown) | | a change that needs no new container restarts nothing

failing update rolls back | failed: updateMessage | rollback completed | rollback completed: update rolled back due to failure or early termination of task X | the reason for the rollback stays readable
failing update start-first rolls back | failed: updateMessage | rollback completed | rollback completed: update rolled back due to failure or early termination of task X | the reason for the rollback stays readable
failing update of a global service rolls back | failed: updateMessage | rollback completed | rollback completed: update rolled back due to failure or early termination of task X | the reason for the rollback stays readable
rolled back manually to a failing spec | rolled back: updateMessage | update paused due to failure or early termination of task X | rollback paused due to failure or early termination of task X | a paused rollback is not a paused update
fixed after an update paused | fixed: previous | V=2 x3 | V=1 x3 | a rollback does not return to a spec whose update has failed
rolled back manually from a pause | rolled back: previous | V=2 x3 | none | a rollback does not return to a spec whose update has failed
scaled up after all attempts are used up | scaled: previous | V=1 x1 | none | a rollback does not return to a spec that has never worked
another update while one runs | updated: previous | V=2 x3 | V=1 x3 | a rollback does not return to a spec that has not run for its monitor period

start-first where every node is full | updated: live | pending (max replicas), running x3 | running x3 | start-first does not deadlock with max-replicas-per-node
start-first where every node is full | updated: ended | | shutdown/shutdown (shutdown) x3 | start-first does not deadlock with max-replicas-per-node
start-first where every node is full | updated: versions | V=1 x3, V=2 | V=2 x3 | start-first does not deadlock with max-replicas-per-node
start-first where every node is full | updated: update | updating | completed | start-first does not deadlock with max-replicas-per-node
start-first where every node is full | updated: updateMessage | update in progress | update completed | start-first does not deadlock with max-replicas-per-node

an update that fits no node, with a deadline | stuck: placed | 1 | 1 1 | the old task runs until its successor has a node and an image
an update that fits no node, with a deadline | stuck: live | pending (constraint: 3), running | pending/ready (constraint: 3), running x2 | the old task runs until its successor has a node and an image
an update that fits no node, with a deadline | stuck: ended | shutdown/shutdown (shutdown) | | the old task runs until its successor has a node and an image
an update that fits no node, with a deadline | stuck: versions | V=1, V=2 | V=1 x2, V=2 | the old task runs until its successor has a node and an image
an update that fits no node, with a deadline | stuck: update | updating | paused | an update has a progress deadline
an update that fits no node, with a deadline | stuck: updateMessage | update in progress | update paused because task X did not run in time: no suitable node (constraint node.labels.x==y not satisfied on 3 nodes) | an update has a progress deadline

a node is drained and reactivated: never restarted | drained: placed | 1 1 | 2 1 | a task that did not end by itself is rescheduled
a node is drained and reactivated: never restarted | drained: live | running x2 | running x3 | a task that did not end by itself is rescheduled
a node is drained and reactivated: never restarted | drained: versions | V=1 x2 | V=1 x3 | a task that did not end by itself is rescheduled
a node is drained and reactivated: never restarted | active: placed | 1 1 | 2 1 | a task that did not end by itself is rescheduled
a node is drained and reactivated: never restarted | active: live | running x2 | running x3 | a task that did not end by itself is rescheduled
a node is drained and reactivated: never restarted | active: versions | V=1 x2 | V=1 x3 | a task that did not end by itself is rescheduled

a node label changes: never restarted | on n3 only: placed | | n3=1 | a task is rescheduled whenever a node fits
a node label changes: never restarted | on n3 only: live | | 1 running | a task is rescheduled whenever a node fits
a node label changes: never restarted | on n3 only: versions | | V=1 | a task is rescheduled whenever a node fits
a node label changes: never restarted | on none: live | | 1 pending (constraint: 3) | a task is rescheduled whenever a node fits
a node label changes: never restarted | on none: ended | 1 rejected/shutdown (assigned node no longer meets constraints) | 1 rejected/shutdown (assigned node no longer meets constraints) x2 | a task is rescheduled whenever a node fits
a node label changes: never restarted | on none: versions | | V=1 | a task is rescheduled whenever a node fits

a node is lost and comes back: never restarted | lost: placed | 1 1 | 2 1 | a task that did not end by itself is rescheduled
a node is lost and comes back: never restarted | lost: live | running x2 | running x3 | a task that did not end by itself is rescheduled
a node is lost and comes back: never restarted | lost: versions | V=1 x2 | V=1 x3 | a task that did not end by itself is rescheduled
a node is lost and comes back: never restarted | lost: ended | running/shutdown (started) | running/shutdown (its node was lost) | a replaced task says why
a node is lost and comes back: six replicas | lost: ended | running/shutdown (started) x2 | running/shutdown (its node was lost) x2 | a replaced task says why
a node is lost and comes back: never restarted | back: placed | 1 1 | 2 1 | a task that did not end by itself is rescheduled
a node is lost and comes back: never restarted | back: live | running x2 | running x3 | a task that did not end by itself is rescheduled
a node is lost and comes back: never restarted | back: versions | V=1 x2 | V=1 x3 | a task that did not end by itself is rescheduled
a node is lost and comes back: never restarted | back: ended | failed/shutdown (exit 255) | shutdown/shutdown (its node was lost) | losing a node is not a failure of the service
a node is lost and comes back: six replicas | back: ended | failed/shutdown (exit 255) x2 | shutdown/shutdown (its node was lost) x2 | losing a node is not a failure of the service
a node is lost and comes back: pinned to it | back: ended | 1 failed/shutdown (exit 255) | 1 failed/shutdown (its container was removed outside of meshd) | the process runtime keeps no exit code across a crash
a node is lost and comes back: global | back: ended | n3 failed/shutdown (exit 255) | n3 failed/shutdown (its container was removed outside of meshd) | the process runtime keeps no exit code across a crash
a node is lost and comes back: one per node | back: ended | failed/shutdown (exit 255) | failed/shutdown (its container was removed outside of meshd) | the process runtime keeps no exit code across a crash
`

/** The differences that the comparison tolerates. Each of them must still occur. */
export const allowedDifferences: readonly Difference[] = table
  .split('\n')
  .filter((line) => line !== '')
  .map((line) => {
    const [scenario = '', field = '', swarm = '', mesh = '', reason = ''] = line
      .split('|')
      .map((part) => part.trim())
    return { scenario, field, swarm, mesh, reason }
  })
