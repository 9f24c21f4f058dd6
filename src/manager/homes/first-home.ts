// Chooses the home of a volume without data so that all of its services can start.
import type { NodeId } from '#mesh/base/ids.ts'
import { namespaceLabel } from '#model/docker.ts'
import { servicesOf, type ServiceView } from '#model/service.ts'
import { runningAtMs } from '#model/task.ts'
import { suitsAll } from '#model/volumes/evidence.ts'
import { volumeMountsOf } from '#model/volumes/users.ts'
import { findDataFault, isHeld, type VolumeView } from '#model/volumes/volume.ts'
import { usersOf, volumeRecordOf, type HomeReader } from './home-store.ts'
import { keepsVolumes, volumeFor, type HomeStore } from './kept-mounts.ts'

/**
 * The time without a new service after which a stack counts as complete. The docker CLI creates the
 * services of a stack one by one, and asks the registry for each.
 */
const stackQuietMs = 3000
const maxStackWaitMs = 30_000

/** Returns until when a new volume waits for further services of the stack, or null. */
export function stackCompleteAtMs(
  store: HomeStore,
  service: ServiceView,
  volume: VolumeView,
): number | null {
  const stack = service.labels[namespaceLabel]
  if (stack === undefined) return null
  if (store.nodes().filter((node) => suitsAll(node, [service])).length < 2) return null
  if (Math.abs(store.nowMs - volume.createdAtMs) >= maxStackWaitMs) return null
  const recent = servicesOf(store.catalog)
    .filter(({ labels }) => labels[namespaceLabel] === stack)
    .filter(({ createdAtMs }) => Math.abs(store.nowMs - createdAtMs) < stackQuietMs)
  if (recent.length === 0) return null
  return Math.max(...recent.map(({ createdAtMs }) => createdAtMs)) + stackQuietMs
}

/**
 * Returns the nodes that can be the common home of `first` and of all volumes that share services
 * with it, directly or through each other. A service that mounts two volumes needs both on one
 * node.
 */
export function nodesForGroup(reader: HomeReader, first: VolumeView): NodeId[] {
  const volumes = new Map([[first.id, first]])
  const services = new Map<string, ServiceView>()
  // A map's iterator also visits the entries that are added meanwhile.
  for (const volume of volumes.values()) {
    for (const service of usersOf(reader, volume).filter(({ id }) => !services.has(id))) {
      services.set(service.id, service)
      for (const mount of volumeMountsOf(reader.catalog, service)) {
        const isKept = mount.class === 'kept' && !mount.isPerSlot
        const other = isKept ? volumeFor(reader, service, mount) : undefined
        if (other !== undefined && other.body.IsShared !== true) volumes.set(other.id, other)
      }
    }
  }

  if (volumes.size === 1) return []
  const homes = [...volumes.values()].flatMap(({ home }) => home ?? [])
  if (homes.length > 0) return homes
  const all = [...services.values()]
  return reader.nodes().flatMap((node) => (suitsAll(node, all) ? node.id : []))
}

/**
 * Ends a home that has only rejected its tasks, as for a missing image or bind source, so that they
 * can try another node. A new survey follows, which finds any data that was not reported yet.
 */
export function releaseUnusedHomes(store: HomeStore): void {
  if (!keepsVolumes(store)) return
  for (const task of store.tasks()) {
    if (!task.isRunnable || task.state !== 'rejected' || task.node === null) continue
    for (const volume of store.volumes.ofTask(task)) {
      if (volume.home === task.node && isUnused(store, volume, task.node)) {
        store.volumes.replace(volume, { ...volume.body, Home: null, Epoch: volume.epoch + 1 })
      }
    }
  }
}

function isUnused(store: HomeStore, volume: VolumeView, home: NodeId): boolean {
  const { id, name, body } = volume
  const record = volumeRecordOf(store, home, name)
  // A folder, also that of `o=bind`, is empty while its disk is not mounted.
  const isNeverCreated = record?.pathKind === 'missing' && body.HasHadData !== true
  if ((record?.device ?? body.Device) !== undefined && !isNeverCreated) return false
  if (body.Setup ?? body.Transfer ?? body.LastTransfer) return false
  if (isHeld(volume) || record === undefined || findDataFault(volume, record) !== null) return false
  // The next survey ignores other workers, so their records do not hold the task here either.
  const witnesses = store.nodes().filter((node) => node.id === home || node.role === 'manager')
  if (!isNeverCreated && witnesses.some((node) => volumeRecordOf(store, node.id, name)?.hasData)) {
    return false
  }
  return store
    .tasksOn(home)
    .filter((task) => task.body.KeptVolumes?.includes(id))
    .every((task) => task.state === 'rejected' && runningAtMs(task) === null)
}
