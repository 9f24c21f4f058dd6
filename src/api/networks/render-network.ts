// Renders networks as Docker's JSON, and the attachments of services and tasks.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { capacityOf } from '#manager/allocator/address-space.ts'
import { countUsedAddresses } from '#manager/allocator/usage.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import type { Network, Service, Task } from '#model/docker.ts'
import { addressOn, isNodeLocal } from '#model/network.ts'
import { nodeById } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { servicesOf } from '#model/service.ts'
import { tasksOf, type TaskView } from '#model/task.ts'
import type { ApiNetwork, ApiService, ApiTask } from '#model/responses/objects.ts'
import type { JsonFields } from '../server/local-engine.ts'
import { asStored, type Stored } from '../server/lookup.ts'
import { isTaskRunning, renderMeta } from '../server/render.ts'
import { ingressAddressesOf, ingressNetworkOf } from './ingress-network.ts'
import { containersOn } from './network-users.ts'

/** Renders a network as `GET /networks` lists it. */
export function renderNetwork({ id, createdAtMs, body }: Stored<Network>): ApiNetwork & JsonFields {
  const { Name, Labels = {}, Options = {}, IPAM, Internal, Attachable, Ingress } = body.Spec
  const config = { ...IPAM?.Config?.[0], Subnet: body.Subnet, Gateway: body.Gateway }
  return {
    Name,
    Id: id,
    Created: formatRfc3339(createdAtMs),
    Scope: 'swarm',
    Driver: 'overlay',
    EnableIPv4: true,
    EnableIPv6: false,
    IPAM: { Driver: 'default', Options: IPAM?.Options ?? null, Config: [config] },
    Internal: Internal === true,
    Attachable: Attachable === true,
    Ingress: Ingress === true,
    ConfigFrom: { Network: '' },
    ConfigOnly: false,
    Containers: null,
    Options,
    ...(isNodeLocal(body) && nodeLocalFields(body.Spec)),
    Labels: nullIfEmpty(Labels),
    ...(body.Isolation && { Isolation: body.Isolation }),
  }
}

/**
 * Returns null in place of an empty map, as Swarm does. Its maps come from Protocol Buffers, which
 * have no empty maps.
 */
export const nullIfEmpty = <Map extends object>(map: Map): Map | null =>
  Object.keys(map).length === 0 ? null : map

const nodeLocalFields = ({ IPAM, Options = {}, ...spec }: Network['Spec']) => ({
  ...spec,
  Options: nullIfEmpty(Options),
  IPAM: {
    Driver: IPAM?.Driver ?? '',
    Options: nullIfEmpty(IPAM?.Options ?? {}),
    Config: IPAM?.Config ?? [],
  },
})

/**
 * Renders what only `GET /networks/{id}` shows: the nodes with members, the address usage in the
 * form of API 1.52, and with `isVerbose` the services and their tasks.
 */
export function renderNetworkDetails(
  { id, body }: Stored<Network>,
  view: ClusterView,
  isVerbose: boolean,
): JsonFields {
  if (isNodeLocal(body)) return {}
  const { catalog } = view
  const members = tasksOf(catalog).flatMap((task) => {
    const address = addressOn(task.body.Addresses, id)
    return address === undefined ? [] : [{ task, address }]
  })
  const nodes = [...members.map(({ task }) => task), ...containersOn(view, id)]
  const Peers = [...new Set(nodes.map(({ node }) => node))]
    .flatMap((node) => nodeById(catalog, node ?? '') ?? [])
    .map(({ name, address }) => ({ Name: name, IP: address }))
  const IPsInUse = countUsedAddresses(catalog).get(id) ?? 0
  const usage = { IPsInUse, DynamicIPsAvailable: capacityOf(body) - IPsInUse }
  return {
    ...(Peers.length > 0 && { Peers }),
    ...(isVerbose && { Services: renderServices(view, id, members) }),
    Status: { IPAM: { Subnets: { [body.Subnet]: usage } } },
  }
}

function renderServices(
  view: ClusterView,
  networkId: string,
  members: readonly { readonly task: TaskView; readonly address: string }[],
): JsonFields {
  const { catalog } = view
  const running = members.filter(({ task }) => isTaskRunning(task, view))
  const byService = Map.groupBy(running, ({ task }) => task.serviceId)
  const services = servicesOf(catalog).filter(
    ({ id, template }) => template.overlayIds.includes(networkId) || byService.has(id),
  )
  const entries = services.map(({ id, name, ports, body }) => {
    const Tasks = (byService.get(id) ?? []).map(({ task, address }) => ({
      Name: `${name}.${task.slot || task.node}.${task.id}`,
      EndpointID: task.id,
      EndpointIP: address,
      Info: { 'Host IP': nodeById(catalog, task.node ?? '')?.address ?? '' },
    }))
    const Ports = ports.map((port) => `Target: ${port.targetPort}, Publish: ${port.publishedPort}`)
    const VIP = addressOn(body.Endpoint.VirtualIPs, networkId) ?? ''
    return [name, { VIP, Ports, LocalLBIndex: 0, Tasks }]
  })
  return Object.fromEntries(entries)
}

/** The ingress addresses of a catalog, computed once for all objects of a response. */
const ingressCache = new WeakMap<CatalogReader, ReturnType<typeof readIngress>>()

const readIngress = (catalog: CatalogReader) => ({
  index: catalog.index,
  network: ingressNetworkOf(catalog),
  addresses: ingressAddressesOf(catalog),
})

function ingressOf(catalog: CatalogReader): ReturnType<typeof readIngress> {
  if (ingressCache.get(catalog)?.index !== catalog.index) ingressCache.delete(catalog)
  return ingressCache.getOrInsertComputed(catalog, readIngress)
}

/** Renders a service's `Endpoint`. As in Swarm, the virtual IP on the ingress network is first. */
export function renderEndpoint(
  { id, body }: Stored<Service>,
  catalog: CatalogReader,
): ApiService['Endpoint'] {
  const ingress = ingressOf(catalog).addresses.get(id)
  const { Spec, Ports = [], VirtualIPs = [] } = body.Endpoint
  // Swarm copies the endpoint's spec only if there is one, and something to allocate.
  const isAllocated = Ports.length > 0 || (body.Spec.TaskTemplate.Networks?.length ?? 0) > 0
  return {
    ...(Spec && body.Spec.EndpointSpec && isAllocated && { Spec }),
    Ports,
    VirtualIPs: ingress === undefined ? VirtualIPs : [ingress, ...VirtualIPs],
  }
}

/** Renders a task's `NetworksAttachments`. A task without an address has none. */
export function renderAttachments(
  { id, body }: Stored<Task>,
  catalog: CatalogReader,
): ApiTask['NetworksAttachments'] {
  const ingress = ingressOf(catalog)
  const addresses = [ingress.addresses.get(id) ?? [], body.Addresses ?? []].flat()
  const attachments = addresses.flatMap(({ NetworkID, Addr }) => {
    const object = catalog.get('network', NetworkID)
    const network = object === undefined ? ingress.network : asStored('network', object)
    if (network?.id !== NetworkID) return []
    return [{ Network: renderSwarmNetwork(network), Addresses: [Addr] }]
  })
  return attachments.length === 0 ? undefined : attachments
}

/**
 * Renders a network in SwarmKit's form, which a task embeds. It differs from the form of
 * `/networks`.
 */
function renderSwarmNetwork(stored: Stored<Network>) {
  const { body } = stored
  const { Options = {}, IPAM, Labels = {}, ...spec } = body.Spec
  const driver = { Name: 'overlay', ...(nullIfEmpty(Options) && { Options }) }
  const Range = IPAM?.Config?.[0]?.IPRange
  const config = { Subnet: body.Subnet, Gateway: body.Gateway, ...(Range && { Range }) }
  const IPAMOptions = { Driver: { Name: 'default' }, Configs: [config] }
  return {
    ...renderMeta(stored),
    Spec: {
      ...spec,
      Labels,
      DriverConfiguration: driver,
      ...(IPAM && { IPAMOptions }),
      Scope: 'swarm',
    },
    DriverState: driver,
    IPAMOptions,
  }
}
