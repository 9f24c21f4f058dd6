import type { StopCause } from '../model/docker.ts'
import type { TaskView } from '../model/task.ts'
import type { ChangeSet } from './change-set.ts'

/** It gives its place to another task. One that no node ever saw just goes. */
export function stopTask(sheet: ChangeSet, task: TaskView, cause: StopCause): void {
  if (task.node === null) sheet.deleteTask(task)
  else sheet.patchTask(task, { DesiredState: 'shutdown', StopCause: cause })
}

/** Its place goes with it: scaled down, or its service is gone. */
export function removeTask(sheet: ChangeSet, task: TaskView): void {
  if (task.node === null) sheet.deleteTask(task)
  else if (task.desired !== 'remove') sheet.patchTask(task, { DesiredState: 'remove' })
}
