import { formatPortList, type PortList } from '../model/port-list.ts'
import { portsOfRecord, portsOfTask } from '../model/task-ports.ts'
import { newestFirst, runningAtMs, type TaskView } from '../model/task.ts'
import type { ChangeSet } from './change-set.ts'

/**
 * The published TCP ports on which a new task must accept before it counts as running: those that
 * the task it replaces serves. A predecessor that never ran passes on what it awaited itself. A
 * plain restart awaits nothing, because no old task is kept for it.
 *
 * @param history - All tasks of the slot, or of the node for a global service.
 */
export function awaitedPorts(
  sheet: ChangeSet,
  history: readonly TaskView[],
  isUpdate: boolean,
): PortList {
  const running = history.find((task) => task.isRunnable && task.state === 'running')
  const predecessor = running ?? newestFirst(history)[0]
  if (predecessor === undefined) return ''
  if (runningAtMs(predecessor) === null) return predecessor.body.AwaitedPorts ?? ''
  const record = sheet.recordOf(predecessor)
  if (running === undefined && (!isUpdate || record === undefined)) return ''
  // Without a record every port counts as served: waiting too long is safer than dropping traffic.
  const closed = record === undefined ? new Set() : portsOfRecord(record).closed
  const served = [...portsOfTask(predecessor.body).mappings.values()].filter(
    ({ protocol, targetPort }) => protocol === 'tcp' && !closed.has(targetPort),
  )
  return formatPortList(served.map(({ publishedPort }) => publishedPort))
}
