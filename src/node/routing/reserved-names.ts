// Keeps a stack's short names from leading to other stacks while its services come and go one by one.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { reservedNamesOn } from '#model/cluster/reserved-names.ts'
import type { ServiceView } from '#model/service.ts'
import type { OverlayNetwork, StackNames } from '#wire/tables/network-table.ts'

/**
 * Adds to a network the names that its stacks reserve: those that a deploy has yet to create, and those of a stack
 * whose removed services still have tasks.
 *
 * @param services - The services that the catalog has on the network.
 */
export function withReservedNames(
  network: OverlayNetwork,
  catalog: CatalogReader,
  services: readonly ServiceView[],
  last: OverlayNetwork | undefined,
): OverlayNetwork {
  const wanted = reservedNamesOn(catalog, network.name, services)
  const stopping = new Set(network.services.flatMap((it) => (it.isRemoved && it.stack) || []))
  for (const stack of stopping) {
    wanted.set(stack, [...(wanted.get(stack) ?? []), ...namesOfStack(last, stack)])
  }
  if (wanted.size === 0) return network

  const byStack = Map.groupBy(network.services, ({ stack }) => stack)
  const reserved = [...wanted].flatMap(([stack, all]): StackNames[] => {
    const held = new Set(byStack.get(stack)?.flatMap(({ aliases }) => aliases))
    const names = [...new Set(all).difference(held)].sort()
    return names.length > 0 ? [{ stack, names }] : []
  })
  return reserved.length > 0 ? { ...network, reserved } : network
}

function namesOfStack(network: OverlayNetwork | undefined, stack: string): string[] {
  const { services = [], reserved = [] } = network ?? {}
  return [
    ...services.flatMap((it) => (it.stack === stack ? it.aliases : [])),
    ...reserved.flatMap((it) => (it.stack === stack ? it.names : [])),
  ]
}
