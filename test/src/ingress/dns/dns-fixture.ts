// A network on loopback addresses, and builders of DNS messages.
import dnsPacket from 'dns-packet'
import type { NetworkEndpoint, NetworkTable } from '#wire/tables/network-table.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'

export const gateway = '127.53.0.1'
/** Two containers of the node under test. */
export const clients = ['127.53.0.2', '127.53.0.3'] as const

/** Returns a table with `clients` and the service `api`, whose tasks are on another node. */
export function tableWithTasks(count: number): NetworkTable {
  const self = idOf('self')
  const endpoints: NetworkEndpoint[] = [
    ...clients.map((address) => ({ id: address, node: self, address, names: ['x'.repeat(64)] })),
    ...Array.from({ length: count }, (_, at) => ({
      id: `task${at}`,
      node: idOf('other'),
      address: `127.53.1.${at + 1}`,
      serviceId: 'api',
      names: [`api.${at + 1}.task${at}`],
    })),
  ].map((endpoint) => ({ ...endpoint, state: 'ready' }))
  const services = [{ id: 'api', name: 'api', aliases: [], vip: '127.53.0.100' }]
  const settings = { subnet: '127.53.0.0/16', gateway, isInternal: false, isAttachable: false }
  const network = { id: 'net', name: 'net', ...settings, ranges: [], endpoints, services }
  return { version: 1, self, networks: [network] }
}

/** Encodes a query with the id 7. It has an OPT record if `edns` is given. */
export function encodeQuery(
  name: string,
  type: dnsPacket.RecordType = 'A',
  edns?: { readonly udpPayloadSize?: number; readonly ednsVersion?: number },
): Buffer {
  const opt = { type: 'OPT', name: '.', ...edns } as NonNullable<
    dnsPacket.Packet['additionals']
  >[number]
  return dnsPacket.encode({
    id: 7,
    flags: dnsPacket.RECURSION_DESIRED,
    questions: [{ name, type }],
    additionals: edns === undefined ? [] : [opt],
  })
}
