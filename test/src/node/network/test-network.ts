// Small network tables for the tests of this folder.
import { nodeId } from '#mesh/base/ids.ts'
import type {
  EndpointState,
  NetworkEndpoint,
  NetworkTable,
  OverlayNetwork,
} from '#wire/tables/network-table.ts'

export const self = nodeId('self')
export const peer = nodeId('peer')

/** The task `task<host>` of the service `web`, with the address 10.0.1.`host`. */
export const endpoint = (host: number, state: EndpointState, node = self): NetworkEndpoint => ({
  id: `task${host}`,
  node,
  address: `10.0.1.${host}`,
  state,
  serviceId: 'web',
  names: [],
})

/** The network `front`, 10.0.1.0/24, on which the service `web` has the VIP 10.0.1.2. */
export const network = (fields: Partial<OverlayNetwork> = {}): OverlayNetwork => ({
  id: 'aaaaaaaaaaaa1',
  name: 'front',
  subnet: '10.0.1.0/24',
  gateway: '10.0.1.1',
  isInternal: false,
  isAttachable: false,
  ranges: [],
  endpoints: [endpoint(3, 'ready')],
  services: [{ id: 'web', name: 'web', aliases: [], vip: '10.0.1.2' }],
  ...fields,
})

/** The table of the node `self`. */
export const table = (...networks: OverlayNetwork[]): NetworkTable => ({
  version: 1,
  self,
  networks,
})
