import type { NetworkEndpoint, NetworkTable, OverlayNetwork } from './network-table.ts'
import { compareText, diffByKey } from './sorted-list.ts'

/** The difference between two network tables. All field names are wire names. */
export interface NetworkDelta {
  /** Holds the networks that were added or changed, each with only its new or changed endpoints. */
  readonly table: NetworkTable
  /** The ids of the networks that were removed. */
  readonly removed: readonly string[]
  /** By network id: the addresses whose earlier endpoint was removed or replaced. */
  readonly released: Readonly<Record<string, readonly string[]>>
}

const addressOf = ({ address }: NetworkEndpoint): string => address

/** Returns the delta that turns `before` into `after`. */
export function diffNetworks(before: NetworkTable, after: NetworkTable): NetworkDelta {
  const { changed, removed } = diffByKey(before.networks, after.networks, ({ id }) => id)
  const released: Record<string, string[]> = {}
  const networks = changed.map((network) => {
    const earlier = before.networks.find(({ id }) => id === network.id)?.endpoints ?? []
    const endpoints = diffByKey(earlier, network.endpoints, addressOf)
    released[network.id] = [...endpoints.removed, ...endpoints.changed].map(addressOf)
    return { ...network, endpoints: endpoints.changed }
  })
  return { table: { ...after, networks }, removed: removed.map(({ id }) => id), released }
}

/** Returns the table after the delta. Whatever did not change keeps its object identity. */
export function applyNetworkDelta(
  before: NetworkTable | null,
  { table, removed, released }: NetworkDelta,
): NetworkTable {
  const networks = new Map<string, OverlayNetwork>(before?.networks.map((it) => [it.id, it]))
  for (const id of removed) networks.delete(id)
  for (const network of table.networks) {
    const stale = new Set(released[network.id])
    const kept = networks.get(network.id)?.endpoints.filter(({ address }) => !stale.has(address))
    const endpoints = [...(kept ?? []), ...network.endpoints].sort((a, b) =>
      compareText(a.id, b.id),
    )
    networks.set(network.id, { ...network, endpoints })
  }
  return { ...table, networks: [...networks.values()].sort((a, b) => compareText(a.name, b.name)) }
}
