// The `service` kind: its view, its claims and the rule for its name.
import type {
  ObjectVersion,
  CatalogIndex,
  CatalogReader,
  StoredObject,
} from '#mesh/catalog/types.ts'
import { memoize, nameClaim, toJson, typedBody } from './catalog-object.ts'
import type {
  NetworkAttachmentConfig,
  PortConfig,
  Service,
  ServiceSpec,
  UpdateConfig,
  UpdateStatus,
} from './docker.ts'
import { namespaceLabel } from './docker.ts'
import { imageKey } from './formats/image-reference.ts'
import { isSameHostPort } from './labels/container-options.ts'
import { parseMeshLabels, type MeshLabels } from './labels/mesh-labels.ts'
import { stoppedLabel } from './labels/service-labels.ts'
import { addressClaims } from './network.ts'
import { isScaledToZero, modeView, type ModeView } from './service-mode.ts'
import { taskSpecView, type TaskSpecView } from './task-spec.ts'
import { effectiveSpecOf, losesDefault } from './anonymous-volumes.ts'

/** The label in which a stack keeps the image of a service as its files spell it. */
export const imageLabel = 'com.docker.stack.image'
/** The label that lists the containers beside which a service may start, as `--accept` has named them. */
export const acceptedWritersLabel = 'meshd.stack.accepted-writers'

/** The label with the number of the release that brought a spec. */
export const deployLabel = 'meshd.stack.deploy'

/** Returns the number of the release that brought a spec, or 0 if `meshctl stack deploy` did not write it. */
export function releaseNumberOf(spec: ServiceSpec | undefined): number {
  const number = spec?.Labels?.[deployLabel] ?? ''
  return /^\d{1,9}$/.test(number) ? Number(number) : 0
}

/** A service of the catalog, with Swarm's defaults filled in and its labels parsed. */
export interface ServiceView extends ObjectVersion {
  readonly id: string
  readonly name: string
  readonly labels: Readonly<Record<string, string>>
  /**
   * How many tasks the service should have. A stopped service counts as replicated, with no
   * replicas.
   */
  readonly mode: ModeView
  readonly template: TaskSpecView
  readonly specVersion: number
  /** The spec version with which the latest update or rollback began. */
  readonly updateVersion: number
  /** The config in effect: `RollbackConfig` during a rollback, otherwise `UpdateConfig`. */
  readonly rollout: RolloutView
  readonly updateStatus: UpdateStatus | null
  /** The effective ports, with dynamic published ports allocated. */
  readonly ports: readonly PortView[]
  readonly mesh: MeshLabels
  /** During the update of a canary, the service with its stable spec. See `servingOf`. */
  readonly stable: ServiceView | null
  readonly body: Service
}

/** A `PortConfig` with defaults filled in. */
export interface PortView {
  readonly protocol: 'tcp' | 'udp' | 'sctp'
  readonly targetPort: number
  /** The port on the nodes, or 0 if none has been allocated. */
  readonly publishedPort: number
  readonly publishMode: 'ingress' | 'host'
}

/** Returns the cached view of a service. */
export const serviceView: (object: StoredObject) => ServiceView = memoize(buildServiceView)

function buildServiceView(object: StoredObject): ServiceView {
  const body = typedBody('service', object)
  const labels = body.Spec.Labels ?? {}
  const mesh = parseMeshLabels(labels)
  const rollout = rolloutView(isRollback(body) ? rollbackConfigOf(body) : body.Spec.UpdateConfig)
  return {
    id: object.id,
    version: object.version,
    createdAtMs: object.createdAtMs,
    updatedAtMs: object.updatedAtMs,
    name: body.Spec.Name,
    labels,
    mode: mesh.isStopped ? { kind: 'replicated', replicas: 0 } : modeView(body.Spec.Mode),
    template: taskSpecView(effectiveSpecOf(body).TaskTemplate, body.Endpoint.Ports),
    specVersion: body.SpecVersion.Index,
    updateVersion: body.Amendment?.SinceVersion ?? body.SpecVersion.Index,
    rollout:
      mesh.traffic.canary === null ? withoutSiteDefaults(rollout, body) : asCanary(rollout, body),
    updateStatus: body.UpdateStatus ?? null,
    ports: (body.Endpoint.Ports ?? []).map(portView),
    mesh,
    stable: stableViewOf(object, body),
    body,
  }
}

/**
 * Returns the view of a service's stable version during a canary, or else null. The leader removes
 * `Stable` only after the update has ended, so the update's state decides whether it counts.
 */
function stableViewOf(object: StoredObject, body: Service): ServiceView | null {
  if (body.Stable === undefined) return null
  const Spec = rollbackSpecOf(body)
  if (Spec === undefined || (body.UpdateStatus?.State ?? 'updating') !== 'updating') return null
  const { Stable, PreviousSpec: _target, HeldRoutes: _held, ...rest } = body
  const Endpoint = {
    ...body.Endpoint,
    Spec: { Mode: 'vip', ...Spec.EndpointSpec },
    Ports: Stable.Ports,
  }
  return buildServiceView({ ...object, body: toJson({ ...rest, Spec, Endpoint }) })
}

/** The previous spec, with the writes that have amended it. */
export const previousSpecOf = ({ PreviousSpec, Amendment }: Service): ServiceSpec | undefined =>
  PreviousSpec && { ...PreviousSpec, ...Amendment?.Rollback }

/** Returns the spec of the tasks that an unfinished restart replaces, or undefined without such a restart. */
export function specBeforeRestart({
  Spec,
  Amendment,
  UpdateStatus,
}: Service): ServiceSpec | undefined {
  const ForceUpdate = Amendment?.RestartedFrom
  if (ForceUpdate === undefined || UpdateStatus?.State === 'completed') return undefined
  return { ...Spec, TaskTemplate: { ...Spec.TaskTemplate, ForceUpdate } }
}

/** The spec to which the service returns if its update fails. */
export const rollbackSpecOf = (service: Service): ServiceSpec | undefined =>
  specBeforeRestart(service) ?? previousSpecOf(service)

/**
 * Returns the version of a service that is in effect for its published ports, its routes, its
 * number of replicas and all else that exists only once. That is the stable version until a canary
 * is promoted.
 */
export const servingOf = (service: ServiceView): ServiceView =>
  service.stable === null || service.body.Stable?.IsSuperseded === true ? service : service.stable

/** Returns the name of a service's stack, or undefined if it is in none. */
export const stackOfService = (service: ServiceView): string | undefined =>
  servingOf(service).labels[namespaceLabel] || undefined

const servicesByStack: CatalogIndex = {
  kind: 'service',
  keyOf: (object) => {
    const service = serviceView(object)
    return service.body.OneOff === undefined ? stackOfService(service) : undefined
  },
}

/** Lists the services of a stack. */
export const servicesInStack = (catalog: CatalogReader, stack: string): ServiceView[] =>
  catalog.lookup(servicesByStack, stack).map(serviceView)

/** Returns the service with this name or id, or else the services of the stack with this name. */
export function servicesNamed(catalog: CatalogReader, name: string): ServiceView[] {
  const service = serviceByName(catalog, name) ?? serviceById(catalog, name)
  return service ? [service] : servicesInStack(catalog, name)
}

/** The networks on which a service has a name. During a canary, it has the aliases of both versions. */
export function networksOfVersions({
  template,
  stable,
}: ServiceView): readonly NetworkAttachmentConfig[] {
  if (stable === null) return template.networks
  const all = [...stable.template.networks, ...template.networks]
  return [...Map.groupBy(all, ({ Target }) => Target)].map(([Target, configs]) => ({
    Target,
    Aliases: [...new Set(configs.flatMap(({ Aliases = [] }) => Aliases))],
  }))
}

/**
 * Looks up a service by its full id, and returns the version that is in effect; see `servingOf`.
 */
export function servingById(catalog: CatalogReader, id: string): ServiceView | undefined {
  const service = serviceById(catalog, id)
  return service && servingOf(service)
}

/** Whether the service got its current spec from a rollback. */
export const isRollback = ({ UpdateStatus: status }: Service): boolean =>
  status?.State.startsWith('rollback_') === true

/** Withdraws the defaults of a site without data from a service that keeps an anonymous volume. */
function withoutSiteDefaults(rollout: RolloutView, body: Service): RolloutView {
  if (body.KeptPaths === undefined) return rollout
  const pauses = rollout.failureAction === 'rollback' && losesDefault(body, 'rollback')
  return {
    ...rollout,
    ...(losesDefault(body, 'start-first') && { order: 'stop-first' }),
    ...(pauses && { failureAction: 'pause' }),
  }
}

/**
 * Adjusts the update settings for a service with a canary. A canary runs beside the old tasks, and
 * is rolled back whatever the failure action is.
 */
const asCanary = (rollout: RolloutView, body: Service): RolloutView => ({
  ...rollout,
  order: 'start-first',
  ...(!isRollback(body) && { failureAction: 'rollback' }),
})

/**
 * Returns the settings for a service's rollback. As in Swarm, a failed rollback is never rolled
 * back: that action pauses it.
 */
const rollbackConfigOf = ({
  Spec: { RollbackConfig: config },
}: Service): UpdateConfig | undefined =>
  config?.FailureAction === 'rollback' ? { ...config, FailureAction: 'pause' } : config

/** Lists the services in order of creation. One-offs are left out: no deploy, backup or alert concerns them. */
export const servicesOf = (catalog: CatalogReader): ServiceView[] =>
  catalog
    .list('service')
    .map(serviceView)
    .filter(({ body }) => body.OneOff === undefined)

/** Indexes one-offs by the id of their service, which may have been removed. */
const oneOffsByService: CatalogIndex = {
  kind: 'service',
  keyOf: (object) => typedBody('service', object).OneOff?.ServiceID,
}

/** Lists the one-offs of a service. */
export const oneOffsOf = (catalog: CatalogReader, serviceId: string): ServiceView[] =>
  catalog.lookup(oneOffsByService, serviceId).map(serviceView)

/** Returns the name under which a service uses volumes. A one-off uses those of its service. */
export const dataOwnerNameOf = ({ name, body }: ServiceView): string =>
  body.OneOff?.ServiceName ?? name

/** Looks up a service by its full id. */
export function serviceById(catalog: CatalogReader, id: string): ServiceView | undefined {
  const object = catalog.get('service', id)
  return object && serviceView(object)
}

/** Whether a service is stopped or scaled to zero. A sleeping service is not, because a request wakes it. */
export function isSwitchedOff(catalog: CatalogReader, serviceId: string): boolean {
  const mode = serviceById(catalog, serviceId)?.mode
  return mode !== undefined && isScaledToZero(mode)
}

/** Looks up a service through its name claim, ignoring case. */
export function serviceByName(catalog: CatalogReader, name: string): ServiceView | undefined {
  const holder = catalog.holder(nameClaim('service', name))
  return holder && serviceById(catalog, holder.id)
}

/** The keys of a service's current image, and of the one that a rollback would run. */
export function imageKeysOf({ ImageKeys, Spec, PreviousSpec }: Service): readonly number[] {
  const images = [Spec, PreviousSpec].map((spec) => spec?.TaskTemplate?.ContainerSpec.Image)
  return ImageKeys ?? images.flatMap((image) => (image ? imageKey(image) : []))
}

/** Sets the replicas of a service, or the completions of a job. Returns null for a global mode. */
export function withReplicas(spec: ServiceSpec, count: number): ServiceSpec | null {
  const { Mode } = spec
  const { kind } = modeView(Mode)
  if (kind === 'replicated') return { ...spec, Mode: { ...Mode, Replicated: { Replicas: count } } }
  if (kind !== 'replicated-job') return null
  const ReplicatedJob = { ...Mode?.ReplicatedJob, TotalCompletions: count }
  return { ...spec, Mode: { ...Mode, ReplicatedJob } }
}

/** Fills in the defaults of a port. */
export function portView(port: PortConfig): PortView {
  return {
    protocol: port.Protocol || 'tcp',
    targetPort: port.TargetPort,
    publishedPort: port.PublishedPort ?? 0,
    publishMode: port.PublishMode || 'ingress',
  }
}

/** Returns the addresses of a node on which a port is open. Empty means every address. */
export function listenAddressesOf(
  { container, ingress }: MeshLabels,
  port: PortView,
): readonly string[] {
  if (port.publishMode !== 'host') return ingress.get(port.publishedPort)?.listen ?? []
  const { bindings = [] } = container
  return bindings.filter((it) => isSameHostPort(it, port)).map(({ address }) => address)
}

/** The ports on which every node's ingress listens for this service. SCTP is not proxied. */
export const ingressPortsOf = ({ ports }: ServiceView): PortView[] =>
  ports.filter(({ publishMode, protocol }) => publishMode === 'ingress' && protocol !== 'sctp')

/** An `UpdateConfig` or `RollbackConfig` with Swarm's defaults filled in. */
export interface RolloutView {
  /** The number of slots that are updated at a time. Infinity means all. */
  readonly parallelism: number
  /** The pause after a slot is updated, before the next one starts. */
  readonly delayMs: number
  /** A new task that terminates within this time after it started running counts as a failure. */
  readonly monitorMs: number
  readonly failureAction: 'pause' | 'continue' | 'rollback'
  /** The share of failed slots above which the update as a whole fails. */
  readonly maxFailureRatio: number
  readonly order: 'stop-first' | 'start-first'
}

const defaultMonitorNs = 5e9

/** Fills in the defaults of an `UpdateConfig` or a `RollbackConfig`. */
export function rolloutView(config: UpdateConfig = {}): RolloutView {
  return {
    parallelism: config.Parallelism === 0 ? Number.POSITIVE_INFINITY : (config.Parallelism ?? 1),
    delayMs: (config.Delay ?? 0) / 1e6,
    monitorMs: (config.Monitor ?? defaultMonitorNs) / 1e6,
    failureAction: config.FailureAction || 'pause',
    maxFailureRatio: config.MaxFailureRatio ?? 0,
    order: config.Order || 'stop-first',
  }
}

/** Swarm's rule for names, written without nested repetition to avoid exponential backtracking. */
const namePattern = /^[a-zA-Z0-9](?:[-\w]*[a-zA-Z0-9])?$/
const maxNameLength = 63

/** The claim that reserves a published port on the ingress of every node. */
export const portClaim = (protocol: string, port: number): string => `port/${protocol}/${port}`

/**
 * Returns the catalog claims of a service: its name, its virtual IPs and every port that a version
 * publishes through the ingress.
 */
export function serviceClaims(service: Service): string[] {
  const { Endpoint, Stable } = service
  const ports = [...(Endpoint.Ports ?? []), ...(Stable?.Ports ?? [])].filter(isClaimed)
  const claims = ports.map((port) => portClaim(port.Protocol || 'tcp', port.PublishedPort ?? 0))
  return [
    nameClaim('service', service.Spec.Name),
    ...new Set(claims),
    ...addressClaims(Endpoint.VirtualIPs),
  ]
}

/** @returns An error message, or null if `name` is a valid service name. */
export function validateServiceName(name: string): string | null {
  if (name === '') return 'a name is required'
  if (name.length > maxNameLength) return `name must be ${maxNameLength} characters or fewer`
  if (namePattern.test(name)) return null
  return `name ${JSON.stringify(name)} must be letters and digits, with - and _ between them`
}

/** Whether a service is in the set that serves, or in no stack; see `Service.Inactive`. */
export const isActiveService = ({ body }: ServiceView): boolean => body.Inactive === undefined

/** Lists the services, except those that a release has left out. */
export const activeServicesOf = (catalog: CatalogReader): ServiceView[] =>
  servicesOf(catalog).filter(isActiveService)

/** Takes a service out of the set that serves; see `Service.Inactive`. */
export function asInactive(service: Service, Inactive: string): Service {
  const { UpdateStatus: _a, Amendment: _b, Stable: _c, HeldRoutes: _d, ...body } = service
  const { Ports: _closed, ...Endpoint } = service.Endpoint
  return { ...body, Spec: withStopped(service.Spec, true), Endpoint, Inactive }
}

const isClaimed = (port: PortConfig): boolean =>
  (port.PublishMode || 'ingress') === 'ingress' && (port.PublishedPort ?? 0) > 0

/** Returns a spec that replaces every task, as `docker service update --force` does. */
export const withForcedUpdate = ({
  TaskTemplate: template,
  ...spec
}: ServiceSpec): ServiceSpec => ({
  ...spec,
  TaskTemplate: { ...template, ForceUpdate: (template.ForceUpdate ?? 0) + 1 },
})

/** Sets or removes the label `mesh.stopped`. */
export function withStopped(spec: ServiceSpec, isStopped: boolean): ServiceSpec {
  const { [stoppedLabel]: former, ...others } = spec.Labels ?? {}
  if (isStopped) return { ...spec, Labels: { ...others, [stoppedLabel]: 'true' } }
  return former === undefined ? spec : { ...spec, Labels: others }
}
