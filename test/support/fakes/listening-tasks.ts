import type { TaskRecord } from '#model/observed.ts'
import { formatPortList } from '#model/formats/port-list.ts'
import { packTargets, portsOfTask } from '#model/task-ports.ts'
import { taskView } from '#model/task.ts'
import type { FakeMesh } from './fake-mesh.ts'

/** Publishes the record of each running task, as its node would if the task listened on `ports`. */
export function reportListening(mesh: FakeMesh, ports: readonly number[]): void {
  for (const task of mesh.view().catalog.list('task').map(taskView)) {
    if (task.node === null || task.state !== 'running') continue
    const { targetPorts, probedPorts } = portsOfTask(task.body)
    const { Timestamp, Err = '', Cause } = task.body.Status
    const closedPorts = formatPortList(probedPorts.filter((port) => !ports.includes(port)))
    // The record agrees with a warning that a test has put in the task's status.
    const warning = Cause?.Code === 'ports-closed' && {
      errCode: Cause.Code,
      closedPorts: Cause.Ports,
    }
    const record: TaskRecord = {
      service: task.serviceId,
      generation: task.generation,
      state: 'running',
      at: Timestamp,
      message: 'started',
      err: Err,
      containerId: `container of ${task.id}`,
      exitCode: null,
      pid: 42,
      serving: true,
      draining: false,
      targets: packTargets('10.0.0.2', targetPorts.union(new Set(ports))),
      ...(closedPorts !== '' && { closedPorts }),
      ...warning,
    }
    mesh.taskRecords.getOrInsert(task.node, new Map()).set(task.id, record)
  }
}
