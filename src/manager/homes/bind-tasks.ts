// Sets homes, and keeps the volumes that each task lists in line with the catalog.
import type { NodeId } from '#mesh/base/ids.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { servicesInStack, stackOfService, type ServiceView } from '#model/service.ts'
import { compareTaskStates, hasRun, type TaskView } from '#model/task.ts'
import type { ClassifiedMount } from '#model/volumes/mounts.ts'
import { isHeld, type Volume, type VolumeView } from '#model/volumes/volume.ts'
import type { HomeReader } from './home-store.ts'
import {
  startSurvey,
  keptMountsOf,
  ownVolumeOf,
  volumeFor,
  withService,
  type HomeStore,
} from './kept-mounts.ts'

/** Where a task is, or is about to be assigned. */
interface TaskOnNode {
  readonly task: TaskView
  readonly service: ServiceView
  readonly node: NodeId
}

/** Makes the node the home of each volume of a task that lacks one, and returns their ids. */
export function bindVolumes(store: HomeStore, task: TaskView, node: NodeId): string[] {
  const service = store.service(task.serviceId)
  if (service === undefined) return []
  return keptMountsOf(store, task, service).flatMap((mount) => {
    const volume = volumeFor(store, service, mount) ?? startSurvey(store, mount)
    return bind(store, volume, mount, { task, service, node })
  })
}

function bind(
  store: HomeStore,
  volume: VolumeView,
  mount: ClassifiedMount,
  { task, service, node }: TaskOnNode,
): string[] {
  let body = withService(volume.body, service)
  if (body.IsShared !== true) {
    if (body.Home === null) {
      body = { ...body, Home: node, Setup: body.Setup ?? 'as-is' }
      if (mount.isBind) requeueStack(store, service)
    }
    body = withStartedServices(store, body, service)
    if (mount.isColocated && !service.body.OneOff) {
      body = withColocatedService(store, body, service.id)
    }
    if (service.mode.kind === 'replicated' && !mount.isPerSlot && !mount.isColocated) {
      body = withSlot(store, body, service.id, task.slot)
    }
  }
  store.volumes.replace(volume, body)
  return body.IsShared === true ? [] : [volume.id]
}

/** Has the other services of a stack reviewed, whose running tasks may use a folder that has become kept. */
function requeueStack(store: HomeStore, service: ServiceView): void {
  const stack = stackOfService(service)
  const others = stack === undefined ? [] : servicesInStack(store.catalog, stack)
  for (const { id } of others) if (id !== service.id) store.requeueAt(id, store.nowMs)
}

/** Notes whether a service has run on a volume. The catalog forgets the tasks that would show it. */
function withStartedServices(store: HomeStore, body: Volume, service: ServiceView): Volume {
  const { Name, StartedServices = [] } = body
  if (StartedServices.includes(service.id)) return body
  const mountsIt = (task: TaskView): boolean =>
    keptMountsOf(store, task, service).some(({ source }) => source === Name)
  const existing = StartedServices.filter((id) => store.catalog.get('service', id) !== undefined)
  const hasStarted = store.tasksOf(service.id).some((task) => hasRun(task) && mountsIt(task))
  return { ...body, StartedServices: hasStarted ? [...existing, service.id] : existing }
}

function withColocatedService({ catalog }: HomeStore, body: Volume, id: string): Volume {
  const { ColocatedServices = [] } = body
  if (ColocatedServices.includes(id)) return body
  const existing = ColocatedServices.filter((other) => catalog.get('service', other) !== undefined)
  return { ...body, ColocatedServices: [...existing, id] }
}

function withSlot(store: HomeStore, { Slots, ...body }: Volume, id: string, slot: number): Volume {
  const entries = Object.entries({ ...Slots, [id]: slot }).filter(
    ([service, number]) => number !== 1 && store.service(service) !== undefined,
  )
  return entries.length === 0 ? body : { ...body, Slots: Object.fromEntries(entries) }
}

/**
 * Checks the assigned tasks of the pass against their volumes. A running task that lists none, as
 * after a change to the placement `home`, has the current data, so its node becomes their home.
 *
 * @returns The tasks that must stop.
 */
export function reviewTasks(store: HomeStore): TaskView[] {
  const displaced: TaskView[] = []
  for (const task of store.tasks()) {
    const { node, isRunnable, spec } = task
    const service = store.service(task.serviceId)
    if (!isRunnable || node === null || service === undefined || !spec.settings.Mounts) continue
    // Its node also stops a task whose volume has another home. No restart policy applies to that.
    if (task.hasEnded && task.state !== 'shutdown') continue
    if (!review(store, { task, service, node })) displaced.push(task)
  }
  return displaced
}

/**
 * Binds an assigned task to its kept volumes, and updates the task's list of them. Returns false if
 * the task must stop.
 */
function review(store: HomeStore, placed: TaskOnNode): boolean {
  const { task, service } = placed
  const listed = store.volumes.ofTask(task).filter(({ body }) => body.IsShared !== true)
  if (listed.some((volume) => mustLeave(volume, placed))) return false
  if (task.hasEnded) return true
  const KeptVolumes: string[] = []
  for (const mount of keptMountsOf(store, task, service)) {
    const known = listed.find(({ name }) => name === mount.source)
    if (known === undefined && readsOtherFolder(store, mount, placed)) continue
    const volume = known ?? volumeOfUnlisted(store, mount, placed)
    if (volume === null) return false
    KeptVolumes.push(...bind(store, volume, mount, placed))
  }
  if (!jsonEqual(task.body.KeptVolumes ?? [], KeptVolumes)) store.patchTask(task, { KeptVolumes })
  return true
}

/**
 * Whether a task must stop because its volume has another home, is held, or is about to start
 * empty. No container is created before a setup has ended, so an existing container has the former
 * data.
 */
function mustLeave(volume: VolumeView, { task, node }: TaskOnNode): boolean {
  if (volume.home !== node || isHeld(volume)) return true
  return volume.body.Setup === 'empty' && compareTaskStates(task.state, 'ready') >= 0
}

/**
 * Whether a task reads the path of a kept folder on a node that is not its home. It may go on, and
 * its successor goes to the home.
 */
const readsOtherFolder = (
  store: HomeStore,
  mount: ClassifiedMount,
  { node }: TaskOnNode,
): boolean =>
  mount.isBind &&
  !mount.isWritable &&
  !store.volumes.named(mount.source).some(({ home }) => home === node)

/** Returns the volume for a mount that an assigned task does not list, or null if it must stop. */
function volumeOfUnlisted(
  store: HomeStore,
  mount: ClassifiedMount,
  placed: TaskOnNode,
): VolumeView | null {
  const { task, service, node } = placed
  const named = store.volumes.named(mount.source)
  const present = named.find(({ home, body }) => home === node || body.IsShared === true)
  const own = ownVolumeOf(store, service, mount)
  if (present !== undefined && (own === undefined || own === present)) {
    return present.body.IsShared === true || !mustLeave(present, placed) ? present : null
  }

  // A one-off does not show where the current data of its service is.
  if (compareTaskStates(task.state, 'starting') < 0 || task.body.OneOff) return null
  if (own === undefined) {
    const homeless = volumeFor(store, service, mount)
    const isFree = homeless?.home === null && homeless.body.Setup === undefined
    return isFree ? homeless : startSurvey(store, mount)
  }

  // An operator's choice stands, and so does the home of another task of this service.
  const hasChosen = own.body.Transfer !== undefined || own.body.Setup !== undefined
  const isUsed = store
    .tasksOf(service.id)
    .some(({ isRunnable, body }) => isRunnable && body.KeptVolumes?.includes(own.id))
  if (hasChosen || isUsed) return null
  if (own.home === null) return own
  const isOtherReplica = !mount.isPerSlot && task.slot !== (own.body.Slots?.[service.id] ?? 1)
  if (isOtherReplica) return null

  // The task has the current data, so the service leaves its former home.
  const Services = own.body.Services.filter((name) => name !== service.name)
  if (present === undefined && Services.length === 0) {
    return store.volumes.replace(own, { ...own.body, Home: null, Epoch: own.epoch + 1 })
  }
  store.volumes.replace(own, { ...own.body, Services })
  return present ?? startSurvey(store, mount)
}

/** Whether a task runs at the home of a kept volume, so that no other node could replace it. */
export const isAtHome = ({ volumes }: HomeReader, task: TaskView): boolean =>
  volumes.ofTask(task).some(({ home }) => home === task.node)

/**
 * Whether a task of a drained node keeps running, because its volume is being copied, or because
 * another member of its service is away.
 */
export const staysForVolume = ({ volumes }: HomeReader, task: TaskView): boolean =>
  volumes.ofTask(task).some(({ body }) => (body.Transfer ?? body.Drain?.WaitsFor) !== undefined)
