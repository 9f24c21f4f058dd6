// Validates and allocates the published ports of a service, like SwarmKit's port allocator.
import { parseHostPort } from '#mesh/base/host-port.ts'
import type { Random } from '#mesh/base/random.ts'
import type { CatalogIndex, CatalogReader, StoredObject } from '#mesh/catalog/types.ts'
import type { PortConfig } from './docker.ts'
import { memoize, typedBody } from './catalog-object.ts'
import { describePortHolder } from './cluster/edge.ts'
import { dnsPort, internalHttpPort } from './network.ts'
import { nodesOf, nodeView, type NodeView } from './node.ts'
import { portClaim, serviceView } from './service.ts'

/** Swarm's range for dynamically allocated ports. */
const firstDynamicPort = 30_000
const lastDynamicPort = 32_767

/** The ports with all defaults filled in, or an error message. */
export type PublishedPorts =
  | { readonly kind: 'published'; readonly ports: readonly PortConfig[] }
  | { readonly kind: 'refused'; readonly problem: string }

/** The ports that a new or updated service asks for. */
export interface PortRequest {
  readonly catalog: CatalogReader
  readonly wanted: readonly PortConfig[]
  /**
   * The service's current ports, so that an update keeps its dynamic ones. Empty for a new service.
   */
  readonly current: readonly PortConfig[]
  readonly random: Random
}

/**
 * Fills in defaults and allocates dynamic ports. A conflict over a fixed ingress port with another
 * service is left to the catalog, which detects it when the claims are applied.
 */
export function publishPorts(request: PortRequest): PublishedPorts {
  const { catalog, wanted } = request
  const allocated = new Set<string>()
  const ports: PortConfig[] = []
  const indexed = indexRequest(request)

  for (const [at, port] of explicitFirst(wanted)) {
    const filled = withDefaults(port)
    if (filled.PublishMode === 'host') {
      const problem = validateHostModePort(filled, indexed)
      if (problem !== null) return refused(problem)
      ports[at] = filled
      continue
    }

    const published = filled.PublishedPort || allocateDynamicPort(filled, request, allocated)
    if (published === null) return refused('every port from 30000 to 32767 is taken')
    const problem =
      validatePublishedPort(catalog, published, filled.Protocol) ??
      findHostModeConflict(filled, published, indexed)
    if (problem !== null) return refused(problem)
    const claim = portClaim(filled.Protocol ?? 'tcp', published)
    if (allocated.has(claim)) {
      return refused(`port ${published}/${filled.Protocol} is published twice`)
    }
    allocated.add(claim)
    ports[at] = { ...filled, PublishedPort: published }
  }
  return { kind: 'published', ports }
}

/** A request, indexed by port claim, so that checking a large range takes linear time. */
interface IndexedRequest extends PortRequest {
  /** The requested ports. More than one entry for a claim is a duplicate. */
  readonly wantedByClaim: ReadonlyMap<string, readonly PortConfig[]>
  readonly currentByClaim: ReadonlyMap<string, readonly PortConfig[]>
  /** By port claim, the name of a service that publishes the port in host mode. */
  readonly hostModeOwners: ReadonlyMap<string, string>
}

const groupByClaim = (ports: readonly PortConfig[]): Map<string, PortConfig[]> =>
  Map.groupBy(ports, (port) => portClaim(port.Protocol || 'tcp', port.PublishedPort ?? 0))

const servicesWithHostPorts: CatalogIndex = {
  kind: 'service',
  keyOf: (object) => {
    const { Ports = [] } = typedBody('service', object).Endpoint
    return Ports.some(({ PublishMode }) => PublishMode === 'host') ? 'host' : undefined
  },
}

function indexRequest(request: PortRequest): IndexedRequest {
  const hostModeOwners = new Map<string, string>()
  for (const object of request.catalog.lookup(servicesWithHostPorts, 'host')) {
    const { name, template } = serviceView(object)
    for (const { protocol, publishedPort } of template.hostPorts) {
      hostModeOwners.set(portClaim(protocol, publishedPort), name)
    }
  }
  return {
    ...request,
    wantedByClaim: groupByClaim(request.wanted),
    currentByClaim: groupByClaim(request.current),
    hostModeOwners,
  }
}

/**
 * Checks that `port` is in range and that no node uses it for meshd itself. Ports of other services
 * are not checked.
 *
 * @returns An error message, or null if the port can be published.
 */
export function validatePublishedPort(
  catalog: CatalogReader,
  port: number,
  protocol: string = 'tcp',
): string | null {
  if (!Number.isInteger(port) || port < 1 || port > 65_535) return `${port} is not a port`
  if (port === dnsPort) return `port ${port} is the port of the DNS server for overlay networks`
  if (port === internalHttpPort && protocol === 'tcp') {
    return `port ${port} is the port of the ingress for HTTP between services`
  }
  if (!portsOfNodes(catalog.list('node')).has(port)) return null
  for (const node of nodesOf(catalog)) {
    const use = findReservedUse(node, port, protocol)
    if (use !== null) return `port ${port} is the ${use} of node ${node.name} itself`
  }
  return null
}

/** The ports for which `findReservedUse` may find a use on one of the nodes. */
const portsOfNodes = memoize((nodes: readonly StoredObject[]) => {
  const addresses = nodes
    .map(nodeView)
    .flatMap(({ mesh }) => [mesh.GossipAddress, mesh.ControlAddress, mesh.DataPathAddress])
  return new Set(addresses.map((address) => parseHostPort(address)?.port))
})

/**
 * Returns why a port cannot be published in host mode, or null. Host-mode ports have no claim, so a
 * conflict with an ingress port must be detected here.
 */
function validateHostModePort(
  port: PortConfig,
  { catalog, wantedByClaim, currentByClaim }: IndexedRequest,
): string | null {
  const { PublishedPort = 0, Protocol = 'tcp' } = port
  if (PublishedPort === 0) return null
  const claim = portClaim(Protocol, PublishedPort)
  if ((wantedByClaim.get(claim)?.length ?? 0) > 1) {
    return `port ${PublishedPort}/${Protocol} is published twice`
  }
  const holder = describePortHolder(catalog, claim)
  const isHeldBySelf =
    currentByClaim.get(claim)?.some((other) => other.PublishMode !== 'host') === true
  if (holder === null || isHeldBySelf) {
    return validatePublishedPort(catalog, PublishedPort, Protocol)
  }
  return `port ${PublishedPort}/${Protocol} is published on every node by ${holder}`
}

/**
 * Returns an error if another service publishes an ingress port in host mode, or null. The ingress
 * binds the port on every node.
 */
function findHostModeConflict(
  { Protocol = 'tcp' }: PortConfig,
  published: number,
  { currentByClaim, hostModeOwners }: IndexedRequest,
): string | null {
  const claim = portClaim(Protocol, published)
  const holder = hostModeOwners.get(claim)
  const isHeldBySelf =
    currentByClaim.get(claim)?.some((port) => port.PublishMode === 'host') === true
  if (holder === undefined || isHeldBySelf) return null
  return `port ${published}/${Protocol} is published in mode host by service ${holder}`
}

/** Names what meshd itself uses `port` for on a node, or returns null. Only gossip uses UDP. */
export function findReservedUse(node: NodeView, port: number, protocol: string): string | null {
  const hasPort = (address: string): boolean => parseHostPort(address)?.port === port
  if (hasPort(node.mesh.GossipAddress)) return 'gossip port'
  if (protocol !== 'tcp') return null
  if (hasPort(node.mesh.ControlAddress)) return 'API and join port'
  if (hasPort(node.mesh.DataPathAddress)) return 'data path port'
  return null
}

/**
 * Sorts ports, each with its index, so that fixed ports come first. A dynamic port then never takes
 * a number that a later entry asks for.
 */
function explicitFirst(ports: readonly PortConfig[]): [at: number, port: PortConfig][] {
  return [...ports.entries()].sort(([, a], [, b]) => Number(isExplicit(b)) - Number(isExplicit(a)))
}

const isExplicit = (port: PortConfig): boolean => (port.PublishedPort ?? 0) > 0

const withDefaults = (port: PortConfig): PortConfig => ({
  ...port,
  Protocol: port.Protocol || 'tcp',
  PublishMode: port.PublishMode || 'ingress',
})

/** Reuses the service's previous port for this target, or else picks a free one at random. */
function allocateDynamicPort(
  port: PortConfig,
  { catalog, current, random }: PortRequest,
  allocated: ReadonlySet<string>,
): number | null {
  const protocol = port.Protocol ?? 'tcp'
  const isFree = (number: number): boolean => !allocated.has(portClaim(protocol, number))
  const previous = current.find(
    (old) =>
      old.TargetPort === port.TargetPort &&
      (old.Protocol || 'tcp') === protocol &&
      old.PublishMode !== 'host' &&
      isFree(old.PublishedPort ?? 0),
  )
  if (previous?.PublishedPort) return previous.PublishedPort

  const count = lastDynamicPort - firstDynamicPort + 1
  const start = random.below(count)
  for (let step = 0; step < count; step++) {
    const number = firstDynamicPort + ((start + step) % count)
    const isHeld = catalog.holder(portClaim(protocol, number)) !== undefined
    if (!isHeld && isFree(number) && validatePublishedPort(catalog, number, protocol) === null) {
      return number
    }
  }
  return null
}

const refused = (problem: string): PublishedPorts => ({ kind: 'refused', problem })
