// Keeps a removed service in the network table while its tasks stop.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { CallPolicy } from '#model/calls/call-grant.ts'
import type { RemovedService } from '#model/calls/call-policy.ts'
import type { NetworkIsolation } from '#model/docker.ts'
import type { TaskView } from '#model/task.ts'
import type { NetworkEndpoint, NetworkService, OverlayNetwork } from '#wire/tables/network-table.ts'

/** Lists the removed services of a network's tasks. Only the last table still has their stacks. */
export function removedServicesOf(
  catalog: CatalogReader,
  tasks: readonly TaskView[],
  last: OverlayNetwork | undefined,
): RemovedService[] {
  const left = tasks.filter(({ serviceId }) => catalog.get('service', serviceId) === undefined)
  const names = new Map(left.map(({ serviceId, serviceName }) => [serviceId, serviceName]))
  return Array.from(names, ([id, name]) => {
    const stack = last?.endpoints.find((it) => it.serviceId === id && it.stack !== undefined)?.stack
    return { id, name, ...(stack !== undefined && { stack }) }
  })
}

/**
 * Adds removed services to a network, with the virtual IP and the guard that each had in the last
 * table. Their tasks drain, so open connections continue and no new connection reaches them.
 *
 * A service stays until all its tasks are down. Its guard stays as long as their endpoints, because
 * the container of a task that is down may still run.
 */
export function withRemovedServices(
  network: OverlayNetwork,
  removed: readonly RemovedService[],
  last: OverlayNetwork | undefined,
  isolation: NetworkIsolation | undefined,
): OverlayNetwork {
  if (removed.length === 0) return network
  const byId = new Map(removed.map((service) => [service.id, service]))
  const endpoints = network.endpoints.map((endpoint) => {
    const service = byId.get(endpoint.serviceId ?? '')
    return service === undefined ? endpoint : asDraining(endpoint, service)
  })

  // The catalog has released the virtual IP, and any new holder takes it over.
  const held = new Set([
    ...network.services.map(({ vip }) => vip),
    ...endpoints.map(({ address }) => address),
  ])
  const running = new Set(
    endpoints.filter(({ state }) => state !== 'down').map((it) => it.serviceId),
  )
  const retained = removed
    .filter(({ id }) => running.has(id))
    .map((service): NetworkService => {
      const vip = last?.services.find(({ id }) => id === service.id)?.vip
      const isFree = vip !== undefined && !held.has(vip)
      return { ...service, aliases: [], isRemoved: true, ...(isFree && { vip }) }
    })

  // Without a known guard, a service on an isolated network accepts only its own tasks.
  const guards: Record<string, CallPolicy> = { ...network.guards }
  for (const { id } of removed) {
    const guard = last?.guards?.[id] ?? (isolation && [{ serviceId: id }])
    if (guard !== undefined) guards[id] = guard
  }

  const services = [...network.services, ...retained]
  return { ...network, endpoints, services, ...(Object.keys(guards).length > 0 && { guards }) }
}

/** Returns the endpoint of a removed service's task. It drains even before the leader has stopped the task. */
function asDraining(
  { awaits: _ended, ...endpoint }: NetworkEndpoint,
  { stack }: RemovedService,
): NetworkEndpoint {
  const state =
    endpoint.state === 'ready' || endpoint.state === 'starting' ? 'draining' : endpoint.state
  return { ...endpoint, state, ...(stack !== undefined && { stack }) }
}
