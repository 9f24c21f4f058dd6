// Finds the mounts of a task that have a home, and the volume object that each of them uses.
import type { NodeId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import { clusterOf } from '#model/cluster/cluster.ts'
import type { Task } from '#model/docker.ts'
import { dataOwnerNameOf, type ServiceView } from '#model/service.ts'
import { isScaledToZero } from '#model/service-mode.ts'
import { holdsSlot, isUnstarted, type TaskView } from '#model/task.ts'
import { suitsAll } from '#model/volumes/evidence.ts'
import { withKeptFolders } from '#model/volumes/kept-folders.ts'
import { classifyMounts, classifyTaskMounts, type ClassifiedMount } from '#model/volumes/mounts.ts'
import { findOwnVolume, type Volume, type VolumeView } from '#model/volumes/volume.ts'
import { usersOf, type HomeReader } from './home-store.ts'
import { effectiveSpecOf } from '#model/anonymous-volumes.ts'

/** The state that the rules read and edit. The orchestrator's `ChangeSet` implements it. */
export interface HomeStore extends HomeReader {
  readonly nowMs: number
  /** The time of this leader's first pass, or of its first since the clock was set. */
  readonly leadsSinceMs: number
  /** `nowMs` in RFC 3339. */
  readonly timestamp: string
  readonly random: Random
  service(id: string): ServiceView | undefined
  tasks(): readonly TaskView[]
  tasksOf(serviceId: string): readonly TaskView[]
  tasksOn(node: NodeId): readonly TaskView[]
  patchTask(task: TaskView, patch: Partial<Task>): TaskView
  requeueAt(serviceId: string | null, atMs: number): void
}

/** Most names of services that a volume remembers. The oldest go first. */
const maxServices = 64

/**
 * Whether tasks are kept on the node that has their volumes. False if the operator has asked for
 * Swarm's placement.
 */
export const keepsVolumes = ({ catalog }: HomeReader): boolean =>
  clusterOf(catalog)?.keepsVolumes !== false

/** The mounts of a task that have a home or need one, one for each name. */
export function keptMountsOf(
  store: HomeStore,
  task: TaskView,
  service: ServiceView,
): ClassifiedMount[] {
  if (!task.spec.settings.Mounts?.length || !keepsVolumes(store)) return []
  const isKept = (mount: ClassifiedMount): boolean => {
    if (mount.class !== 'kept' && mount.class !== 'replicated') return false
    if (mount.isBind && !hasFolderHome(store, service, mount)) return false
    if (mount.isPerSlot) return true
    if (isRemovedWithoutHome(store, task, service, mount)) return false
    if (service.mode.kind !== 'replicated') {
      // The parallel tasks of a job run where the data is, but give it no home.
      return mount.class === 'kept' || store.volumes.named(mount.source).length > 0
    }
    const hasHome = mount.class === 'kept' || ownVolumeOf(store, service, mount) !== undefined
    return hasHome && (mount.isColocated === true || task.slot === homeSlotOf(store, service))
  }
  const all = withKeptFolders(store.catalog, service, classifyTaskMounts(task, service))
  // Of several mounts of one folder, a writable one is listed.
  const mounts = all
    .filter(isKept)
    .toSorted((a, b) => Number(a.isBind && a.isWritable) - Number(b.isBind && b.isWritable))
  return [...new Map(mounts.map((mount) => [mount.source, mount])).values()]
}

/**
 * Whether a started task has a mount without a home that its service no longer has. The label that made it
 * a cache or shared storage has usually gone with it, and the mount must not become kept data for that.
 */
function isRemovedWithoutHome(
  store: HomeStore,
  task: TaskView,
  service: ServiceView,
  mount: ClassifiedMount,
): boolean {
  if (isUnstarted(task) || store.volumes.named(mount.source).length > 0) return false
  return !localMountsOf(store, service).some(({ source }) => source === mount.source)
}

/** Whether a folder has a home, or is to get one. Several replicas keep only the home that one had. */
function hasFolderHome(reader: HomeReader, service: ServiceView, mount: ClassifiedMount): boolean {
  if (ownVolumeOf(reader, service, mount) !== undefined) return true
  // The last tasks of a service that is scaled to zero may have been several replicas.
  return mount.class === 'kept' && !isScaledToZero(service.mode)
}

/** The slot of a replicated service that has the kept volumes which its replicas do not share. Null if there is none. */
export function homeSlotOf(store: HomeStore, service: ServiceView): number | null {
  const mounts = localMountsOf(store, service).filter((it) => !it.isPerSlot && !it.isColocated)
  if (mounts.length === 0) return null
  const tasks = store.tasksOf(service.id).filter(holdsSlot)
  const recorded = mounts
    .map((mount) => ownVolumeOf(store, service, mount)?.body.Slots?.[service.id])
    .find((slot) => tasks.some((task) => task.slot === slot))
  if (recorded !== undefined) return recorded
  if (mounts.some((mount) => mount.class === 'replicated')) return 1
  return tasks.reduce((lowest, { slot }) => Math.min(lowest, slot), tasks[0]?.slot ?? 1)
}

/**
 * Picks the slots to remove in a scale-down, or returns null if the data does not matter for that.
 * They are the highest, so that the same slots exist after a new deploy, and never the home's.
 */
export function pickSlotsByData(
  store: HomeStore,
  service: ServiceView,
  { slots, count }: { readonly slots: readonly number[]; readonly count: number },
): number[] | null {
  if (localMountsOf(store, service).length === 0) return null
  const home = homeSlotOf(store, service)
  const order = (slot: number): number => (slot === home ? 0 : slot)
  return slots.toSorted((left, right) => order(right) - order(left)).slice(0, count)
}

function localMountsOf(store: HomeStore, service: ServiceView): ClassifiedMount[] {
  if (!keepsVolumes(store)) return []
  return withKeptFolders(
    store.catalog,
    service,
    classifyMounts(effectiveSpecOf(service.body), 1, service.id),
  )
    .filter((mount) => mount.class === 'kept' || mount.class === 'replicated')
    .filter((mount) => !mount.isBind || hasFolderHome(store, service, mount))
}

/** The service's own volume for a mount, with this pass's edits. A one-off has that of its service. */
export const ownVolumeOf = (
  { volumes }: HomeReader,
  service: ServiceView,
  { source }: ClassifiedMount,
): VolumeView | undefined => findOwnVolume(volumes.named(source), dataOwnerNameOf(service))

/**
 * The volume that a mount uses: the service's own, or else one that it can share. Undefined if the
 * name is new, or if constraints keep the service apart from the users of every existing home.
 */
export function volumeFor(
  reader: HomeReader,
  service: ServiceView,
  mount: ClassifiedMount,
): VolumeView | undefined {
  const own = ownVolumeOf(reader, service, mount)
  if (own !== undefined) return own
  const named = reader.volumes.named(mount.source)
  const isSuitable = ({ home }: VolumeView): boolean => {
    const node = home === null ? undefined : reader.node(home)
    return node !== undefined && suitsAll(node, [service])
  }
  const canShare = (volume: VolumeView): boolean => {
    const all = [service, ...usersOf(reader, volume)]
    return volume.body.IsShared === true || reader.nodes().some((node) => suitsAll(node, all))
  }
  // Without constraints, it shares the home, even if the other users fit no node any more.
  const isFree = service.template.constraints.length === 0
  return named.find(isSuitable) ?? named.find(canShare) ?? (isFree ? named[0] : undefined)
}

/** Creates the object of a volume that has no home yet, which starts its survey. */
export function startSurvey(store: HomeStore, { source, device }: ClassifiedMount): VolumeView {
  const body = { Name: source, Home: null, Epoch: 1, Services: [] }
  return store.volumes.create({ ...body, ...(device !== undefined && { Device: device }) }, store)
}

/** Returns the body with the service among its users. */
export function withService(body: Volume, service: ServiceView): Volume {
  const name = dataOwnerNameOf(service)
  if (body.Services.includes(name)) return body
  return { ...body, Services: [...body.Services, name].slice(-maxServices) }
}
