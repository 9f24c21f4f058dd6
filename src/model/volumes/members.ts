// The members of a service: its replicas with volumes of their own, such as `data-{{.Task.Slot}}`. They
// usually replicate one database, which survives the loss of a node only while they are on different nodes.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { memoize } from '../catalog-object.ts'
import type { ClusterView } from '../observed.ts'
import { isScaledToZero } from '../service-mode.ts'
import type { ServiceView } from '../service.ts'
import { tasksOfService, type TaskView } from '../task.ts'
import { isNodeLost } from './copies.ts'
import { classifyMounts } from './mounts.ts'
import { groupOf } from './transfer-groups.ts'
import { maxExpandedSlots, servicesOfVolume } from './users.ts'
import { volumesNamed, type VolumeView } from './volume.ts'
import { effectiveSpecOf } from '../anonymous-volumes.ts'

/** A replica with volumes of its own. */
export interface ServiceMember {
  readonly slot: number
  /** Empty until the replica has had a task. */
  readonly volumes: readonly VolumeView[]
}

/** The catalog, and in a pass of the leader its working copy of the volumes. */
interface MemberReader {
  readonly catalog: CatalogReader
  readonly volumes?: { named(name: string): readonly VolumeView[] }
}

const namesBySlotOf = memoize((_service: ServiceView) => new Map<number, readonly string[]>())

/** Lists the names of the kept volumes that only this slot mounts. */
const ownNamesOf = (service: ServiceView, slot: number): readonly string[] =>
  namesBySlotOf(service).getOrInsertComputed(slot, () =>
    classifyMounts(effectiveSpecOf(service.body), slot, service.id)
      .filter((mount) => mount.class === 'kept' && mount.isPerSlot)
      .map(({ source }) => source),
  )

/**
 * Lists the members of a service, by slot. A stopped service has no replicas, so its members are
 * the slots whose volumes exist.
 */
export function membersOf(reader: MemberReader, service: ServiceView): ServiceMember[] {
  const { mode } = service
  if (mode.kind !== 'replicated' || ownNamesOf(service, 1).length === 0) return []

  const find = (name: string): VolumeView[] => {
    const named = reader.volumes?.named(name) ?? volumesNamed(reader.catalog, name)
    // A volume that was restored before the first deploy lists no service yet.
    return named.filter(({ body }) => named.length === 1 || body.Services.includes(service.name))
  }

  const isStopped = isScaledToZero(mode)
  const lastSlot = isStopped ? maxExpandedSlots : Math.min(mode.replicas, maxExpandedSlots)
  const members: ServiceMember[] = []
  for (let slot = 1; slot <= lastSlot; slot++) {
    const volumes = ownNamesOf(service, slot).flatMap(find)
    if (isStopped && volumes.length === 0) break
    members.push({ slot, volumes })
  }
  return members
}

/** Lists the other members of a service. Empty unless the volume belongs to a member. */
function otherMembersOf(
  reader: MemberReader,
  service: ServiceView,
  { id }: VolumeView,
): ServiceMember[] {
  const members = membersOf(reader, service)
  const own = members.find(({ volumes }) => volumes.some((volume) => volume.id === id))
  return own === undefined ? [] : members.filter((member) => member !== own)
}

/**
 * Finds the nodes that these volumes should stay away from, because another member of their service
 * is there, or on its way there.
 *
 * @returns The name of that service, by node.
 */
export function nodesOfOtherMembers(
  reader: MemberReader,
  volumes: readonly VolumeView[],
): Map<NodeId, string> {
  const taken = new Map<NodeId, string>()
  for (const volume of volumes) {
    for (const service of servicesOfVolume(reader.catalog, volume.body)) {
      const others = otherMembersOf(reader, service, volume).flatMap((member) => member.volumes)
      for (const { home, body } of others) {
        if (home !== null) taken.set(home, service.name)
        if (body.Transfer !== undefined) taken.set(body.Transfer.To, service.name)
      }
    }
  }
  return taken
}

/**
 * Returns the name of the service whose member has this volume, if another member of that service runs
 * or is starting. That partner probably has newer data than any backup of the volume.
 */
export function findServiceWithPartner(view: ClusterView, volume: VolumeView): string | undefined {
  return groupOf(view.catalog, volume).users.find(({ service, slot }) => {
    const partners = membersOf(view, service).filter((member) => member.slot !== slot)
    return placedTasksOf(view, service).some((task) => partners.some((it) => it.slot === task.slot))
  })?.service.name
}

/** Lists the tasks of a service that run, or are starting, on a node that is up. */
const placedTasksOf = (view: ClusterView, { id }: ServiceView): TaskView[] =>
  tasksOfService(view.catalog, id).filter(
    ({ isRunnable, node }) => isRunnable && node !== null && !isNodeLost(view, node),
  )

/**
 * Says how many members run while the member with this volume does not, as in `db runs 2 of 3 replicas`.
 * Null if the volume belongs to no member's task, or if no other member runs.
 */
export function describeRunningMembers(view: ClusterView, volume: VolumeView): string | null {
  for (const { service, slot } of groupOf(view.catalog, volume).users) {
    const members = membersOf(view, service)
    const runningSlots = new Set(
      placedTasksOf(view, service)
        .filter(({ state }) => state === 'running')
        .map((task) => task.slot),
    )
    const { length } = members.filter((it) => it.slot !== slot && runningSlots.has(it.slot))
    if (length > 0) return `${service.name} runs ${length} of ${members.length} replicas`
  }
  return null
}
