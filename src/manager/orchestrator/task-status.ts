import type { HostModePort, PortConfig, TaskStatus } from '#model/docker.ts'
import type { TaskRecord } from '#model/observed.ts'
import { portKey } from '#model/task-ports.ts'
import { compareTaskStates, hasEnded, type TaskView } from '#model/task.ts'
import type { ChangeSet } from './change-set.ts'

/**
 * Copies task states from the gossiped records into the catalog, and marks the tasks of removed
 * nodes as orphaned. A record may be stale or come from the wrong node, so it counts only if it is
 * from the assigned node, is about this assignment, and moves the state forward.
 */
export function adoptObservedStatus(changeSet: ChangeSet): void {
  for (const task of changeSet.tasks()) {
    const record = task.hasEnded ? undefined : changeSet.recordOf(task)
    if (record === undefined || compareTaskStates(record.state, task.state) <= 0) continue
    changeSet.patchTask(task, {
      ...(record.imageVolumes && { ImageVolumes: record.imageVolumes }),
      Status: statusFrom(record, task),
      ...(record.state === 'running' && { RunningAt: record.at }),
    })
  }
  for (const task of changeSet.tasks()) {
    if (!task.hasEnded && isOrphaned(changeSet, task)) orphan(changeSet, task)
  }
}

/** The status that the catalog gets for a record. */
export function statusFrom(record: TaskRecord, task: TaskView): TaskStatus {
  const isRejected = task.stopCause === 'not-eligible' && hasEnded(record.state)
  return {
    Timestamp: record.at,
    ...(isRejected ? rejection : reportedStatus(record)),
    // As in Swarm, a client can wait for this field and then use the container.
    ...((record.containerId !== '' || hasEnded(record.state)) && {
      ContainerStatus: {
        ContainerID: record.containerId,
        PID: record.pid,
        ...(record.exitCode !== null && { ExitCode: record.exitCode }),
      },
    }),
    ...(record.hostPorts !== undefined && {
      PortStatus: { Ports: hostPortStatus(record.hostPorts, task) },
    }),
  }
}

const keyOf = ({ publishedPort, protocol }: HostModePort): string =>
  portKey(protocol, publishedPort)

/**
 * Returns all host-mode ports of a task for its status. A record lists only the first host ports of
 * a large range; the spec has the fixed ones.
 */
function hostPortStatus(reported: readonly HostModePort[], task: TaskView): PortConfig[] {
  const known = new Set(reported.map(keyOf))
  const rest = task.spec.hostPorts.filter(
    (port) => port.publishedPort > 0 && !known.has(keyOf(port)),
  )
  return [...reported, ...rest].map(toPortConfig)
}

/**
 * Returns the state, message and error to store from a task's record. The error of a live task may
 * be transient, so only a final error is stored. The API adds the others.
 */
const reportedStatus = (record: TaskRecord): Omit<TaskStatus, 'Timestamp'> => ({
  State: record.state,
  Message: record.message,
  ...(hasEnded(record.state) && reportedError(record)),
})

/** A task's error, as text and as a code. */
export type TaskError = Pick<TaskStatus, 'Err' | 'Cause'>

/** Returns the error in a task's record, or null if it has none. */
export function reportedError(record: TaskRecord): TaskError | null {
  const { err: Err, errCode: Code, exitCode, closedPorts = '', listeners = [] } = record
  if (Err === '') return null
  if (Code === undefined) return { Err }
  if (Code === 'exited') return { Err, Cause: { Code, ExitCode: exitCode } }
  if (Code === 'ports-closed') {
    return { Err, Cause: { Code, Ports: closedPorts, Listeners: listeners } }
  }
  return { Err, Cause: { Code } }
}

/**
 * The status of a task that the constraint enforcer has stopped, in Swarm's wording. Unlike in
 * Swarm, it is set only after the container has stopped.
 */
const rejection: Omit<TaskStatus, 'Timestamp'> = {
  State: 'rejected',
  Message: 'task rejected by constraint enforcer',
  Err: 'assigned node no longer meets constraints',
}

const toPortConfig = ({ protocol, targetPort, publishedPort }: HostModePort): PortConfig => ({
  Protocol: protocol,
  TargetPort: targetPort,
  PublishedPort: publishedPort,
  PublishMode: 'host',
})

/** The task's node was removed from the cluster, so its final state will never be reported. */
const isOrphaned = (changeSet: ChangeSet, task: TaskView): boolean =>
  task.node !== null && changeSet.node(task.node) === undefined

function orphan(changeSet: ChangeSet, task: TaskView): void {
  const Status: TaskStatus = {
    ...task.body.Status,
    Timestamp: changeSet.timestamp,
    State: 'orphaned',
    Message: 'its node was removed',
  }
  changeSet.patchTask(task, { Status })
}
