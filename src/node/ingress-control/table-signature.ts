// An ingress keeps its network table for the next daemon, which builds bridges and firewall rules from
// it. A signature (HMAC) shows that daemon that a daemon of this node wrote it.

import { createHmac } from 'node:crypto'
import { isInCidr } from '#mesh/base/ipv4.ts'
import type { NetworkTable, OverlayNetwork } from '#wire/tables/network-table.ts'

/**
 * Returns the HMAC of the parts of a table that change the host. Endpoints and services are left
 * out, because hashing thousands for each change is slow, and the ingress controls the names and
 * packets within a network anyway.
 */
function signatureOf(table: NetworkTable, key: Uint8Array): string {
  const networks = table.networks.map((network) =>
    JSON.stringify([
      [network.id, network.name, network.subnet, network.gateway],
      [network.isInternal, network.isAttachable],
      network.ranges.map(({ node, range }) => [node, range]),
      network.endpoints
        .flatMap(({ resolverPid: pid, dnsServers }) =>
          pid === undefined ? [] : JSON.stringify([pid, dnsServers]),
        )
        .sort(),
    ]),
  )
  const signed = [table.self, table.catalogIndex, table.nameServers, networks.sort()]
  return createHmac('sha256', key)
    .update(`network table ${JSON.stringify(signed)}`)
    .digest('hex')
}

/** Adds the signature. The key must be unknown to the ingress. */
export const signTable = (table: NetworkTable, key: Uint8Array): NetworkTable => ({
  ...table,
  signature: signatureOf(table, key),
})

/** Returns a table from an ingress without addresses outside their subnet. Null if its signature is wrong. */
export function verifyTable(table: NetworkTable | null, key: Uint8Array): NetworkTable | null {
  if (table === null) return null
  const { signature, ...content } = table
  if (signature !== signatureOf(table, key)) return null
  return { ...content, networks: content.networks.map(withinSubnet) }
}

function withinSubnet(network: OverlayNetwork): OverlayNetwork {
  const isInside = (address: string): boolean =>
    address !== network.gateway && isInCidr(address, network.subnet)
  return {
    ...network,
    endpoints: network.endpoints.filter(({ address }) => isInside(address)),
    services: network.services.filter(({ vip }) => vip === undefined || isInside(vip)),
  }
}
