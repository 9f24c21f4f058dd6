import { formatRfc3339 } from '../formats/rfc3339.ts'
import type { HostModePort, PortConfig, TaskStatus } from '../model/docker.ts'
import { taskRecordOf, type Observed, type TaskRecord } from '../model/observed.ts'
import { portKey } from '../model/task-ports.ts'
import { compareTaskStates, hasEnded, type TaskView } from '../model/task.ts'
import type { ChangeSet } from './change-set.ts'

/**
 * Takes over what nodes report about their tasks. Only forward, and only from the node that the task
 * was given to, about that assignment: a record may be old, or of a node that nobody asked.
 */
export function adoptObservedStatus(sheet: ChangeSet, observed: Observed): void {
  for (const task of sheet.tasks()) {
    const record = task.hasEnded ? undefined : taskRecordOf(observed, task)
    if (record === undefined || task.generation !== record.generation) continue
    if (compareTaskStates(record.state, task.state) <= 0) continue
    sheet.patchTask(task, {
      Status: statusFrom(record, task),
      ...(record.state === 'running' && { RunningAt: record.at }),
    })
  }
  for (const task of sheet.tasks()) {
    if (!task.hasEnded && isOrphaned(sheet, task)) orphan(sheet, task)
  }
}

function statusFrom(record: TaskRecord, task: TaskView): TaskStatus {
  const isRejected = task.stopCause === 'not-eligible' && hasEnded(record.state)
  return {
    Timestamp: record.at,
    ...(isRejected ? rejection : saidIn(record)),
    ContainerStatus: {
      ContainerID: record.containerId,
      PID: record.pid,
      ...(record.exitCode !== null && { ExitCode: record.exitCode }),
    },
    ...(record.hostPorts !== undefined && {
      PortStatus: { Ports: hostPortStatus(record.hostPorts, task) },
    }),
  }
}

const keyOf = ({ publishedPort, protocol }: HostModePort): string =>
  portKey(protocol, publishedPort)

/** A record lists only the first host ports of a large range; the spec has the fixed ones. */
function hostPortStatus(reported: readonly HostModePort[], task: TaskView): PortConfig[] {
  const known = new Set(reported.map(keyOf))
  const rest = task.spec.hostPorts.filter(
    (port) => port.publishedPort > 0 && !known.has(keyOf(port)),
  )
  return [...reported, ...rest].map(inDocker)
}

/** A warning of a live task can pass, so only the final error is stored. The API adds the rest. */
const saidIn = ({ state, message, err }: TaskRecord): Omit<TaskStatus, 'Timestamp'> => ({
  State: state,
  Message: message,
  ...(err !== '' && hasEnded(state) && { Err: err }),
})

/** In Swarm's words, although it only counts as over once its container is. */
const rejection: Omit<TaskStatus, 'Timestamp'> = {
  State: 'rejected',
  Message: 'task rejected by constraint enforcer',
  Err: 'assigned node no longer meets constraints',
}

const inDocker = ({ protocol, targetPort, publishedPort }: HostModePort): PortConfig => ({
  Protocol: protocol,
  TargetPort: targetPort,
  PublishedPort: publishedPort,
  PublishMode: 'host',
})

/** Its node was removed from the cluster: nobody will ever say how it ended. */
const isOrphaned = (sheet: ChangeSet, task: TaskView): boolean =>
  task.node !== null && sheet.node(task.node) === undefined

function orphan(sheet: ChangeSet, task: TaskView): void {
  const Status: TaskStatus = {
    ...task.body.Status,
    Timestamp: formatRfc3339(sheet.nowMs),
    State: 'orphaned',
    Message: 'its node was removed',
  }
  sheet.patchTask(task, { Status })
}
