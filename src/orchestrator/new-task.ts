import type { Task } from '../model/docker.ts'
import { formatRfc3339 } from '../formats/rfc3339.ts'
import type { ServiceView } from '../model/service.ts'
import { portRangesOf } from '../model/task-ports.ts'
import type { TaskView } from '../model/task.ts'
import { awaitedPorts } from './awaited-ports.ts'
import { hostPortsOf } from './task-dirty.ts'
import type { TaskStart } from './restart.ts'
import type { ChangeSet } from './change-set.ts'

export interface TaskOrder {
  /** 0 for a global service. */
  readonly slot: number
  readonly start: TaskStart
  readonly isUpdate?: boolean
  /** The tasks that its slot or node has or had. */
  readonly history?: readonly TaskView[]
  /** The running task that it replaces stop-first. */
  readonly startsAfter?: TaskView | undefined
}

/** A task of this service as its spec is now, not yet placed, and not yet allowed to start. */
export function createTask(
  sheet: ChangeSet,
  service: ServiceView,
  { slot, start, isUpdate = false, history = [], startsAfter }: TaskOrder,
): TaskView {
  const AwaitedPorts = awaitedPorts(sheet, history, isUpdate)
  const body: Task = {
    ServiceID: service.id,
    ...(slot > 0 && { Slot: slot }),
    Labels: meshLabels(service),
    Spec: service.body.Spec.TaskTemplate,
    Status: { Timestamp: formatRfc3339(sheet.nowMs), State: 'new', Message: 'created' },
    DesiredState: 'ready',
    ServiceName: service.name,
    ...portsOf(service),
    ...(AwaitedPorts !== '' && { AwaitedPorts }),
    ...(startsAfter !== undefined && { StartsAfter: startsAfter.id }),
    ...(start.kind === 'after' && afterFailure(start, sheet.nowMs)),
    ...(isUpdate && { IsUpdate: true }),
    ...labelsForTemplates(service),
    SpecVersion: service.body.SpecVersion,
    Generation: 0,
  }
  return sheet.createTask(body)
}

function afterFailure(
  { delayMs, failures, err }: Extract<TaskStart, { readonly kind: 'after' }>,
  nowMs: number,
): Pick<Task, 'NotBefore' | 'Restarts' | 'PreviousErr'> {
  return {
    ...(delayMs > 0 && { NotBefore: formatRfc3339(nowMs + delayMs) }),
    ...(failures > 0 && { Restarts: failures }),
    ...(err !== undefined && { PreviousErr: err }),
  }
}

function portsOf(service: ServiceView): Pick<Task, 'HostPorts' | 'IngressPorts'> {
  const host = hostPortsOf(service)
  return { ...(host.length > 0 && { HostPorts: host }), IngressPorts: portRangesOf(service) }
}

/** Only templates need them, and few name them. */
function labelsForTemplates({ body, labels }: ServiceView): Pick<Task, 'ServiceLabels'> {
  const isAsked = JSON.stringify(body.Spec.TaskTemplate).includes('.Service.Labels')
  return isAsked ? { ServiceLabels: labels } : {}
}

/** A task outlives its service while it drains: what it needs of the labels goes with it. */
function meshLabels(service: ServiceView): Record<string, string> {
  const own = Object.entries(service.labels).filter(([label]) => label.startsWith('mesh.'))
  return Object.fromEntries(own)
}
