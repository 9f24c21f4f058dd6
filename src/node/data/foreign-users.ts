// Tells the containers that a replacement stops from those that would still have the data in use.
import { backoffMs } from '#mesh/base/backoff.ts'
import { sleep, type Clock } from '#mesh/base/clock.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { serviceById, serviceByName, stackOfService } from '#model/service.ts'
import { taskById } from '#model/task.ts'
import type { VolumeView } from '#model/volumes/volume.ts'
import type { VolumeUser } from '../containers/engine-volumes.ts'

/**
 * Selects the users of some volumes that no restore and no rollback stops: the containers that are no tasks of
 * this node, and the tasks of other stacks that mount the data without having it as a kept volume.
 */
export function foreignUsersOf(
  users: readonly VolumeUser[],
  volumes: readonly VolumeView[],
  catalog: CatalogReader,
): VolumeUser[] {
  const ids = new Set(volumes.map(({ id }) => id))
  const services = volumes
    .flatMap(({ body }) => body.Services)
    .flatMap((name) => serviceByName(catalog, name) ?? [])
  const owners = new Set(services.map((service) => stackOfService(service) ?? service.id))

  return users.filter(({ isOwnTask, taskId }) => {
    if (!isOwnTask) return true
    const task = taskById(catalog, taskId)
    const service = task?.isRunnable ? serviceById(catalog, task.serviceId) : undefined
    if (service === undefined || task?.body.KeptVolumes?.some((id) => ids.has(id))) return false
    return !owners.has(stackOfService(service) ?? service.id)
  })
}

/** The checks for the container of an ended task, which take about a minute. */
const checks = { count: 32, firstPauseMs: 250, maxPauseMs: 2000 }

/**
 * Returns the container that still uses some data after its tasks have ended, if there is one. It first waits
 * for a task of this node: that of a deleted task still stops, and a busy engine lists one after its end.
 *
 * @param find - Asks the engine for a container that is in the way.
 * @throws The reason of `signal`, or as `find`.
 */
export async function findRemainingUser(
  find: () => Promise<VolumeUser | undefined>,
  { clock, signal }: { readonly clock: Clock; readonly signal: AbortSignal },
): Promise<VolumeUser | undefined> {
  for (let check = 0; ; check++) {
    const user = await find()
    if (user?.isOwnTask !== true || check === checks.count) return user
    await sleep(clock, backoffMs(check, checks.firstPauseMs, checks.maxPauseMs), signal)
    signal.throwIfAborted()
  }
}
