// Keeps a drain from stopping a member while another member is away. A database of three members
// survives the absence of one, and stops its writes without two.
import { isInFuture } from '#mesh/base/clock.ts'
import { isScaledToZero } from '#model/service-mode.ts'
import type { ServiceView } from '#model/service.ts'
import { holdsSlot, runningAtMs, tasksOfService, type TaskView } from '#model/task.ts'
import { isNodeLost } from '#model/volumes/copies.ts'
import { membersOf, type ServiceMember } from '#model/volumes/members.ts'
import type { VolumeGroup } from '#model/volumes/transfer-groups.ts'
import type { AwaitedMember } from '#model/volumes/transfer.ts'
import { isHeld, type VolumeView } from '#model/volumes/volume.ts'
import type { HomeStore } from '../homes/kept-mounts.ts'

/** A member that should run, with its tasks that run or are starting on a node. */
interface WantedMember extends ServiceMember {
  readonly tasks: readonly TaskView[]
}

/**
 * Finds the member that a drain must wait for before it stops the tasks of these volumes. Returns
 * null if there is none, or if the volumes have no task that a drain would stop.
 */
export function findAwaitedMember(store: HomeStore, { users }: VolumeGroup): AwaitedMember | null {
  for (const { service, slot } of users) {
    const members = wantedMembersOf(store, service)
    const own = members.find((member) => member.slot === slot)
    if (own === undefined || own.tasks.length === 0) continue

    const others = members.filter((member) => member !== own && member.volumes.some(isPlaced))
    const awaited =
      others.find((member) => isAway(store, service, member)) ??
      others.find(({ volumes }) => volumes.some((volume) => isAboutToStop(store, volume)))
    if (awaited !== undefined) return { Service: service.name, Slot: awaited.slot }
  }
  return null
}

/** Lists the members that should run. A stop, a sleep and the autoscaler give up slots on purpose. */
function wantedMembersOf(store: HomeStore, service: ServiceView): WantedMember[] {
  const members = membersOf(store, service)
  const isStopped = isScaledToZero(service.mode)
  if (members.length < 2 || isStopped) return []

  // The pass has working copies only of the tasks of the services in its scope.
  const inScope = store.tasksOf(service.id)
  const all = inScope.length > 0 ? inScope : tasksOfService(store.catalog, service.id)
  const bySlot = Map.groupBy(all.filter(holdsSlot), ({ slot }) => slot)
  return members.flatMap((member) => {
    const tasks = bySlot.get(member.slot)?.filter(isAssigned)
    return tasks === undefined ? [] : { ...member, tasks }
  })
}

const isAssigned = ({ isRunnable, hasEnded, node }: TaskView): boolean =>
  isRunnable && !hasEnded && node !== null

/**
 * Whether a volume has had a node. A replica that has never found a node is no part of the database,
 * but a replica that an operator has emptied still is.
 */
const isPlaced = ({ home, body }: VolumeView): boolean => home !== null || body.Setup === 'empty'

/**
 * Whether a member does not run, or has only just started. It gets as much time as in an update, so
 * that it can catch up, and so that a member that keeps crashing never counts as back.
 */
function isAway(store: HomeStore, service: ServiceView, member: WantedMember): boolean {
  const task = member.tasks.find(({ state }) => state === 'running')
  if (!task?.node || isNodeLost(store, task.node) || member.volumes.some(isHeld)) return true

  const { delayMs, monitorMs } = service.rollout
  const storedMs = runningAtMs(task) ?? task.createdAtMs
  const sinceMs = isInFuture(storedMs, store.nowMs) ? store.leadsSinceMs : storedMs
  const backAtMs = sinceMs + Math.max(delayMs, monitorMs)
  if (store.nowMs >= backAtMs) return false
  store.requeueAt(null, backAtMs)
  return true
}

/** Whether a transfer or a drain that does not wait will stop the task of a volume. */
function isAboutToStop(store: HomeStore, { home, body }: VolumeView): boolean {
  if (body.Transfer !== undefined) return true
  const isDrained = home !== null && store.node(home)?.availability === 'drain'
  return isDrained && body.Drain !== undefined && body.Drain.WaitsFor === undefined
}
