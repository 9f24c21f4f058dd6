// Which services of an overlay network are restarting, so that their callers should wait.
import { servingById } from '#model/service.ts'
import { hasRun, tasksOfService } from '#model/task.ts'
import type { NetworkService, OverlayNetwork } from '#wire/tables/network-table.ts'
import type { RouteInput } from './change-tracker.ts'
import { readinessOf } from './upstream-readiness.ts'

/**
 * Adds `restart` to the services of a network that have no ready task, by the rule for visitors.
 *
 * @param before - The network in the last table.
 */
export function withRestarts(
  network: OverlayNetwork,
  input: RouteInput,
  before: OverlayNetwork | undefined,
): OverlayNetwork {
  const { catalog } = input.view
  const { ready = [], starting = [] } = Object.groupBy(network.endpoints, ({ state }) => state)
  const served = new Set(ready.map(({ serviceId }) => serviceId))
  const startingTasks = new Set(starting.map(({ id }) => id))

  const withRestart = (service: NetworkService): NetworkService => {
    const { id, vip, sleepsAfterMs } = service
    if (vip === undefined || sleepsAfterMs !== undefined || served.has(id)) return service
    if (servingById(catalog, id)?.mesh.callersWait !== true) return service

    // This node may be new on the network, and the catalog may keep no history, so both count.
    const isRestart =
      tasksOfService(catalog, id).some((task) => hasRun(task) && !startingTasks.has(task.id)) ||
      (before !== undefined && wasInService(before, id))
    const { readiness } = readinessOf(input, [id], { protocol: 'tcp', isOpen: false })
    if (!isRestart || readiness?.state !== 'starting') return service
    return { ...service, restart: { generation: readiness.generation } }
  }
  return { ...network, services: network.services.map(withRestart) }
}

/** Whether a service had a ready task in a table, or was restarting. */
const wasInService = ({ services, endpoints }: OverlayNetwork, id: string): boolean =>
  services.some((service) => service.id === id && service.restart !== undefined) ||
  endpoints.some(({ serviceId, state }) => serviceId === id && state === 'ready')
