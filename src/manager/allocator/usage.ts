// Counts how many addresses of a network are in use, and how many its services need.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { servicesOf, type ServiceView } from '#model/service.ts'
import { tasksOf, tasksOfService } from '#model/task.ts'

/** Above this share of a network's addresses, the API warns when a service is created or updated. */
export const usageWarningRatio = 0.8

/** Returns network id → the number of addresses that tasks and virtual IPs hold. */
export function countUsedAddresses(catalog: CatalogReader): Map<string, number> {
  const counts = new Map<string, number>()
  const addresses = [
    ...servicesOf(catalog).flatMap(({ body }) => body.Endpoint.VirtualIPs ?? []),
    ...tasksOf(catalog).flatMap(({ body }) => body.Addresses ?? []),
  ]
  for (const { NetworkID } of addresses) counts.set(NetworkID, (counts.get(NetworkID) ?? 0) + 1)
  return counts
}

/**
 * Returns a function for the number of addresses that a service needs on a network once it has
 * converged. A service without a fixed number of replicas counts with the tasks that it has now.
 */
export function addressDemandOn(
  catalog: CatalogReader,
  networkId: string,
): (service: ServiceView | undefined) => number {
  return (service) => {
    if (service === undefined || !service.template.overlayIds.includes(networkId)) return 0
    const { id, mode, body } = service
    const virtualIps = body.Spec.EndpointSpec?.Mode === 'dnsrr' ? 0 : 1
    if (mode.kind === 'replicated') return virtualIps + mode.replicas
    return virtualIps + tasksOfService(catalog, id).filter(({ isRunnable }) => isRunnable).length
  }
}
