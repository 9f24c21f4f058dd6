// The `edge` kind, and the routes and task ports that follow from it and from the services' labels.
import QuickLRU from 'quick-lru'
import type { CatalogReader, NewObject, ObjectRef, StoredObject } from '#mesh/catalog/types.ts'
import { compileEdge, type CompiledEdge } from '../edge/compile.ts'
import { internalRoutePortsOf } from './internal-ports.ts'
import {
  hasSameItems,
  noDeclarations,
  type EdgeService,
  type FileDeclarations,
} from '../edge/declarations.ts'
import { isBelowRouteLabel, routeLabel } from '../edge/read/mesh-route.ts'
import { sanitizePathLabel, separatorsLabel, shareLabel } from '../edge/ownership.ts'
import type { NetworkNames } from '../edge/declarations.ts'
import { staticSettingsOf } from '../edge/static-settings.ts'
import type { NamedTlsOptions } from '../edge/route-model.ts'
import { defaultEdgeSettings, type EdgeSettings } from '../edge/settings.ts'
import { dynamicFileOf } from '../edge/read/traefik/dynamic-file.ts'
import { isTraefikLabel, readTraefikLabels } from '../edge/read/traefik/labels.ts'
import { parseGoBool } from '../edge/read/traefik/options.ts'
import { upstreamKey } from '../edge/resolve/upstreams.ts'
import { getBody, memoize, newObject, toJson, typedBody } from '../catalog-object.ts'
import { namespaceLabel, type RoutePort } from '../docker.ts'
import { jsonEqual } from '../json-equal.ts'
import { besideGuards, declareSites } from '../labels/route-declarations.ts'
import { readLabel } from '../labels/service-labels.ts'
import {
  deployLabel,
  imageLabel,
  portClaim,
  serviceView,
  servingById,
  servingOf,
  type ServiceView,
} from '../service.ts'

/** The id of the only `edge` object. */
export const edgeId = 'default'

/** Returns the stored settings, also of a disabled edge. */
export function storedEdgeSettings(catalog: CatalogReader): EdgeSettings {
  return getBody(catalog, 'edge', edgeId) ?? defaultEdgeSettings
}

/** Returns the edge's settings, or null unless the edge is enabled. */
export function edgeSettingsOf(catalog: CatalogReader): EdgeSettings | null {
  const settings = storedEdgeSettings(catalog)
  return settings.Enabled ? settings : null
}

/** Lists the TLS options of the dynamic file that ask clients for a certificate. */
export const clientAuthOptionsOf: (settings: EdgeSettings) => readonly NamedTlsOptions[] = memoize(
  (settings: EdgeSettings) =>
    [...dynamicFileOf(settings).tlsOptions.values()].filter(({ clientAuth }) => clientAuth),
)

/** Builds the object to store. An enabled edge claims the ports of its entry points. */
export function edgeObject(settings: EdgeSettings): NewObject {
  const opened = settings.Enabled ? settings.EntryPoints : []
  const claims = opened.map(({ Protocol, Port }) => portClaim(Protocol, Port))
  return newObject('edge', edgeId, settings, [...new Set(claims)])
}

/** Names the holder of a port claim for operators: `service web`, or an entry point of the edge. */
export function describePortHolder(catalog: CatalogReader, claim: string): string | null {
  const holder = catalog.holder(claim)
  if (holder === undefined) return null
  const service = holder.kind === 'service' ? catalog.get('service', holder.id) : undefined
  if (service !== undefined) return `service ${serviceView(service).name}`
  const entryPoint = storedEdgeSettings(catalog).EntryPoints.find(
    ({ Protocol, Port }) => portClaim(Protocol, Port) === claim,
  )
  return `the edge's entry point ${entryPoint?.Name}`
}

const meshEdgeLabels = new Set([routeLabel, namespaceLabel])

/** Whether the edge reads a service label. Workers that serve it get these labels. */
export const isEdgeLabel = (label: string): boolean =>
  meshEdgeLabels.has(label) || isBelowRouteLabel(label) || isTraefikLabel(label)

/** Returns a service with other labels for the edge, and with no `HeldRoutes`. */
export function withEdgeLabels(
  service: ServiceView,
  edgeLabels: Readonly<Record<string, string>>,
): ServiceView {
  const { HeldRoutes: _held, ...body } = service.body
  const others = Object.entries(service.labels).filter(([label]) => !isEdgeLabel(label))
  const Spec = { ...body.Spec, Labels: { ...Object.fromEntries(others), ...edgeLabels } }
  return serviceView({ ...service, kind: 'service', claims: [], body: toJson({ ...body, Spec }) })
}

/** Returns a service with the labels that the edge reads now; see `Service.HeldRoutes` and `Service.Inactive`. */
export const routedOf: (service: ServiceView) => ServiceView = memoize((service) => {
  const { HeldRoutes, Inactive } = service.body
  if (Inactive !== undefined) {
    const stack = service.labels[namespaceLabel] ?? ''
    return withEdgeLabels(service, { [namespaceLabel]: stack, 'traefik.enable': 'false' })
  }
  return HeldRoutes === undefined ? service : withEdgeLabels(service, HeldRoutes)
})

/** Whether the labels of a container ask for a route, as they would on a service. */
export function declaresRoutes(labels: Readonly<Record<string, string>>): boolean {
  const enable = Object.entries(labels).find(([label]) => /^traefik\.enable$/i.test(label))
  if (labels[routeLabel] !== undefined) return true
  if (enable !== undefined) return parseGoBool(enable[1]) === true
  return Object.keys(labels).some((label) => /^traefik\.(?:http|tcp|udp)\./i.test(label))
}

/** By service id: the last result of `readService`, with the input that it depends on. */
const lastRead = new QuickLRU<string, { readonly input: object; readonly result: EdgeService }>({
  maxSize: 20_000,
})
/** How many services may enter `lastRead` before it is searched for removed ones. */
let additionsLeft = 0

/**
 * Evicts removed services from `lastRead`. The search runs when the cache has doubled, so its cost
 * for each service is constant.
 */
function forgetRemovedServices(catalog: CatalogReader): void {
  if (additionsLeft >= 0) return
  for (const id of lastRead.keys()) {
    if (catalog.get('service', id) === undefined) lastRead.delete(id)
  }
  additionsLeft = lastRead.size
}

/**
 * Returns a service as the edge sees it, with the routes that its labels declare. The result keeps
 * its identity across changes that the edge does not see, such as a new image.
 */
export const edgeServiceOf = (service: ServiceView): EdgeService => readLabels(routedOf(service))

const readLabels = memoize((service: ServiceView): EdgeService => {
  const { id, name, labels, ports, template } = service
  // The default rule may read any label. These two change with each deploy, and declare no route.
  const { [imageLabel]: _image, [deployLabel]: _deploy, ...edgeLabels } = labels
  const input = {
    name,
    edgeLabels,
    ports,
    networks: template.networks,
  }
  const last = lastRead.get(id)
  if (last !== undefined && jsonEqual(last.input, input)) return last.result
  const result = readService(service)
  if (last === undefined) additionsLeft -= 1
  lastRead.set(id, { input, result })
  return result
})

/** What the edge serves of a stored service. A canary's routes take effect at its promotion. */
export const storedEdgeServiceOf = (object: StoredObject): EdgeService =>
  edgeServiceOf(servingOf(serviceView(object)))

function readService(service: ServiceView): EdgeService {
  const { id, name, labels, template } = service
  const routes = readLabel(labels, routeLabel)
  const problems = service.mesh.problems.flatMap((it) => (it.label === routeLabel ? it.text : []))
  const { isEnabled, declarations } = besideGuards(labels, readTraefikLabels(service))

  return {
    id,
    name,
    stack: labels[namespaceLabel] ?? '',
    networks: template.networks.map(({ Target }) => Target),
    aliases: template.networks.flatMap(({ Aliases = [] }) => Aliases),
    mesh: routes === null ? { ...noDeclarations, problems } : declareSites(name, labels),
    aliasesByNetwork: new Map(
      template.networks.map(({ Target, Aliases = [] }) => [Target, Aliases]),
    ),
    isOnHostNetwork: template.networks.some(({ Target }) => Target === 'host'),
    isEnabled,
    hasTraefikLabels: Object.keys(labels).some((key) => /^traefik\.(?:http|tcp|udp)\./i.test(key)),
    traefik: declarations,
    sharedWith: readLabel(labels, shareLabel) ?? [],
    allowsSeparators: readLabel(labels, separatorsLabel) === 'allow',
    keepsPath: readLabel(labels, sanitizePathLabel) === false,
  }
}

const noNetworkNames: NetworkNames = new Map()

const namesOfNetworks = memoize(
  (networks: readonly StoredObject[]): NetworkNames =>
    new Map(networks.map((it) => [it.id, typedBody('network', it).Spec.Name])),
)

/**
 * Returns the names of the cluster's networks. A name never changes, and a network is older than its
 * services, so a new network needs no compilation.
 */
export function networkNamesOf(catalog: CatalogReader): NetworkNames {
  const networks = catalog.list('network')
  return networks.length === 0 ? noNetworkNames : namesOfNetworks(networks)
}

/** The latest compilation for any settings. */
let latest: { readonly services: readonly EdgeService[]; readonly result: CompiledEdge } | undefined

/** Returns the latest compilation if its settings are equal, as those of a preview are to the stored settings. */
function latestFor(settings: EdgeSettings, file: FileDeclarations): typeof latest {
  if (latest?.result.file !== file) return undefined
  const { services, result } = latest
  const isEqual = staticSettingsOf(result.settings) === staticSettingsOf(settings)
  return isEqual ? { services, result: { ...result, settings } } : undefined
}

/** Returns the compiler for these settings, which reuses its last result for the same input. */
const compilerFor = memoize((settings: EdgeSettings) => {
  const file = dynamicFileOf(settings)
  let last = latestFor(settings, file)
  return (services: readonly EdgeService[], names: NetworkNames): CompiledEdge => {
    if (last?.result.networkNames !== names || !hasSameItems(last.services, services)) {
      last = {
        services,
        result: compileEdge(settings, file, services, names),
      }
      latest = last
    }
    return last.result
  }
})

/** Compiles the edge for services that need not be stored yet. */
export const compileServices = (
  settings: EdgeSettings,
  services: readonly ServiceView[],
  names: NetworkNames = noNetworkNames,
): CompiledEdge => compilerFor(settings)(services.map(edgeServiceOf), names)

interface StoredCompilation {
  readonly settings: EdgeSettings
  /** The services that were compiled, by service id. */
  readonly services: ReadonlyMap<string, EdgeService>
  readonly result: CompiledEdge
}

const compileStored = memoize((settings: EdgeSettings) =>
  memoize((names: NetworkNames) =>
    memoize((objects: readonly StoredObject[]): StoredCompilation => {
      const services = objects.map(storedEdgeServiceOf)
      const result = compilerFor(settings)(services, names)
      return { settings, services: new Map(services.map((one) => [one.id, one])), result }
    }),
  ),
)

/** For each replica, the last compilation and the revision up to which it is known to hold. */
const lastCompiled = new WeakMap<
  CatalogReader,
  { readonly revision: CatalogReader['revision']; readonly compilation: StoredCompilation }
>()

/**
 * Returns the compiled routes of the stored services and the dynamic file, or null unless the edge
 * is enabled. The result is cached until its input changes, and only the services that changed are
 * checked for that.
 */
export function compiledEdgeOf(catalog: CatalogReader): CompiledEdge | null {
  forgetRemovedServices(catalog)
  const settings = edgeSettingsOf(catalog)
  if (settings === null) return null

  const last = lastCompiled.get(catalog)
  const isUnchanged = ({ kind, id }: ObjectRef): boolean => {
    if (kind !== 'service') return true
    const object = catalog.get(kind, id)
    return (object && storedEdgeServiceOf(object)) === last?.compilation.services.get(id)
  }
  const { revision } = catalog
  const isCurrent =
    last?.compilation.settings === settings && revision.since(last.revision)?.every(isUnchanged)

  const compilation = isCurrent
    ? last.compilation
    : compileStored(settings)(networkNamesOf(catalog))(catalog.list('service'))
  lastCompiled.set(catalog, { revision, compilation })
  return compilation.result
}

const routePort = (Name: string, TargetPort: number): RoutePort => ({
  Name,
  Protocol: Name.startsWith('udp/') ? 'udp' : 'tcp',
  TargetPort,
})

const declaredPortsOf: (service: ServiceView) => readonly RoutePort[] = memoize((service) => {
  const { mesh, traefik, isEnabled, hasTraefikLabels } = readLabels(service)
  const mayBeExposed = isEnabled ?? hasTraefikLabels
  const backends = [...mesh.backends, ...(mayBeExposed ? traefik.backends : [])]
  return backends.map(({ protocol, name, port }) => routePort(upstreamKey(protocol, name), port))
})

/** By service id, the ports to which the edge sends traffic. */
export const usedPortsByService: (edge: CompiledEdge) => ReadonlyMap<string, readonly RoutePort[]> =
  memoize(({ upstreams }: CompiledEdge) => {
    const ports = new Map<string, RoutePort[]>()
    for (const { members } of upstreams) {
      for (const { serviceId, port, portName } of members) {
        const own = ports.getOrInsert(serviceId, [])
        if (!own.some(({ Name }) => Name === portName)) own.push(routePort(portName, port))
      }
    }
    return ports
  })

const siteIdsOf = memoize(({ upstreams }: CompiledEdge): ReadonlySet<string> => {
  const http = upstreams.filter(({ backend }) => backend.protocol === 'http')
  return new Set(http.flatMap(({ members }) => members.map(({ serviceId }) => serviceId)))
})

/** Whether the edge sends HTTP requests to a service. */
export function isSite(catalog: CatalogReader, serviceId: string): boolean {
  const compiled = compiledEdgeOf(catalog)
  return compiled !== null && siteIdsOf(compiled).has(serviceId)
}

/**
 * The ports of one version of a service to which the edge sends traffic now. During a canary, the
 * routes come from the serving version, and a task of the other version gets the routes for which
 * its own labels have a port. The same holds for a new task while `HeldRoutes` are in effect.
 */
function usedEdgePorts(catalog: CatalogReader, service: ServiceView): readonly RoutePort[] {
  const compiled = compiledEdgeOf(catalog)
  const used = (compiled && usedPortsByService(compiled).get(service.id)) ?? []
  const serving =
    used.length === 0 ? service : routedOf(servingById(catalog, service.id) ?? service)
  if (serving === service) return used

  const routed = declaredPortsOf(serving)
  const own = declaredPortsOf(service)
  return used.flatMap((route) => {
    if (!routed.some(({ Name }) => Name === route.Name)) return route
    const candidates = own.filter(({ Protocol }) => Protocol === route.Protocol)
    const match =
      candidates.find(({ Name }) => Name === route.Name) ??
      candidates.find(({ TargetPort }) => TargetPort === route.TargetPort) ??
      (routed.length === 1 && own.length === 1 ? candidates[0] : undefined)
    return match === undefined ? [] : { ...route, TargetPort: match.TargetPort }
  })
}

/** The ports of one version of a service that the ingress dials for routes and for `mesh.http`. */
export const usedRoutePorts = (
  catalog: CatalogReader,
  service: ServiceView,
): readonly RoutePort[] => [...usedEdgePorts(catalog, service), ...internalRoutePortsOf(service)]

/**
 * Returns the ports that a task exposes for the edge's routes. The ports that its labels
 * declare are included while the edge is disabled too, so that enabling the edge replaces no task.
 */
export function routePortsOf(catalog: CatalogReader, service: ServiceView): readonly RoutePort[] {
  const declared = declaredPortsOf(service)
  const used = usedRoutePorts(catalog, service)
  if (used.length === 0) return declared
  const names = new Set(declared.map(({ Name }) => Name))
  return [...declared, ...used.filter(({ Name }) => !names.has(Name))]
}
