// Keeps a stack's short names from leading to other stacks while its services go one by one.
import type { OverlayNetwork, StackNames } from '#wire/tables/network-table.ts'

/** Adds to a network the former names of each stack whose removed services still have tasks. */
export function withStoppingNames(
  network: OverlayNetwork,
  last: OverlayNetwork | undefined,
): OverlayNetwork {
  const stopping = new Set(network.services.flatMap((it) => (it.isRemoved && it.stack) || []))
  if (stopping.size === 0) return network

  const byStack = Map.groupBy(network.services, ({ stack }) => stack)
  const reserved = [...stopping].flatMap((stack): StackNames[] => {
    const held = new Set(byStack.get(stack)?.flatMap(({ aliases }) => aliases))
    const names = [...new Set(namesOfStack(last, stack)).difference(held)].sort()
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
