// Task specs: their view, Swarm's defaults, and whether two specs produce the same container.
import { isJsonObject, type Json } from '#mesh/base/json.ts'
import { toJson } from './catalog-object.ts'
import type { ContainerSettings, ContainerSpec, Driver } from './container-spec.ts'
import type {
  HostModePort,
  NetworkAttachmentConfig,
  PortConfig,
  TaskSpec,
  UpdateConfig,
} from './docker.ts'
import { inSwarmForm } from './formats/swarm-spec-form.ts'
import { jsonEqual } from './json-equal.ts'
import { overlayIdsOf } from './network.ts'

/** An amount of CPU, in billionths of a core, and of memory. */
export interface ResourceAmounts {
  readonly nanoCpus: number
  readonly memoryBytes: number
}

/** The resource limits of a container. 0 means unlimited. */
export interface ResourceLimits extends ResourceAmounts {
  readonly pids: number
  /** Swap in addition to the memory limit. Null uses the engine's default; -1 means unlimited. */
  readonly swapBytes: number | null
  readonly swappiness: number | null
}

/** When and how often a slot gets a new task after its task has terminated. */
export interface RestartPolicy {
  readonly condition: 'none' | 'on-failure' | 'any'
  readonly delayMs: number
  /** The spec sets no delay, so `delayMs` is Swarm's default. */
  readonly isDefaultDelay: boolean
  /** The most restarts within the window. 0 means unlimited. */
  readonly maxAttempts: number
  /** Only attempts within this window count. 0 counts all of them. */
  readonly windowMs: number
}

/** A task spec with Swarm's defaults filled in. */
export interface TaskSpecView {
  readonly image: string
  readonly command: readonly string[]
  readonly args: readonly string[]
  readonly env: readonly string[]
  readonly containerLabels: Readonly<Record<string, string>>
  readonly stopSignal: string | null
  readonly stopGraceMs: number
  /**
   * The other options of the container. An absent setting takes its value from the image or the
   * engine.
   */
  readonly settings: ContainerSettings
  readonly logDriver: Driver | null
  /** The value of the `X-Registry-Auth` header. It must not be logged. */
  readonly registryAuth: string | null
  readonly limits: ResourceLimits
  readonly reservations: ResourceAmounts
  /** The number of units to reserve, by kind of generic resource. */
  readonly genericResources: ReadonlyMap<string, number>
  readonly restart: RestartPolicy
  readonly constraints: readonly string[]
  /** The labels of the spread preferences, such as `node.labels.zone`, outermost first. */
  readonly spreadDescriptors: readonly string[]
  /** The most tasks of the service on one node. 0 means unlimited. */
  readonly maxReplicasPerNode: number
  readonly platforms: readonly Platform[]
  readonly hostPorts: readonly HostModePort[]
  /** Overlay and node-local networks. */
  readonly networks: readonly NetworkAttachmentConfig[]
  readonly overlayIds: readonly string[]
}

/** An operating system and CPU architecture. An empty string matches any. */
export interface Platform {
  readonly os: string
  readonly architecture: string
}

const defaultRestartDelayNs = 5e9
/** The time between the stop signal and SIGKILL, unless the spec sets another. */
export const defaultStopGraceMs = 10_000
const defaultStopGraceNs = defaultStopGraceMs * 1e6
const noContainer: ContainerSpec = { Image: '' }

/**
 * Builds the view of a task spec.
 *
 * @param spec - Undefined if a worker's projection omits it.
 * @param ports - Published ports. Only those in host mode are part of the view.
 */
export function taskSpecView(
  spec: TaskSpec | undefined,
  ports: readonly PortConfig[] = [],
): TaskSpecView {
  const container = spec?.ContainerSpec ?? noContainer
  return {
    image: container.Image,
    command: container.Command ?? [],
    args: container.Args ?? [],
    env: (container.Env ?? []).filter((entry) => entry !== ''),
    containerLabels: container.Labels ?? {},
    stopSignal: container.StopSignal || null,
    stopGraceMs: nsToMs(container.StopGracePeriod ?? defaultStopGraceNs),
    settings: container,
    logDriver: logDriverOf(spec?.LogDriver),
    registryAuth: container.PullOptions?.RegistryAuth || null,
    limits: limitsOf(spec?.Resources),
    reservations: amountsOf(spec?.Resources?.Reservations),
    genericResources: genericResourcesOf(spec?.Resources),
    restart: restartPolicyOf(spec?.RestartPolicy),
    ...placementOf(spec?.Placement),
    hostPorts: ports.filter(({ PublishMode }) => PublishMode === 'host').map(toHostModePort),
    networks: spec?.Networks ?? [],
    overlayIds: overlayIdsOf(spec),
  }
}

/** Removes the registry credentials. */
export function withoutAuth(task: TaskSpec): TaskSpec {
  const { PullOptions: _secret, ...container } = task.ContainerSpec
  return { ...task, ContainerSpec: container }
}

/** Fills in the defaults of a port in host mode. */
export const toHostModePort = (port: PortConfig): HostModePort => ({
  protocol: port.Protocol || 'tcp',
  targetPort: port.TargetPort,
  publishedPort: port.PublishedPort ?? 0,
})

/**
 * Returns the log driver that a spec sets, or null if it sets none. Options without a name apply to
 * the engine's default driver.
 */
const logDriverOf = (driver: Driver = {}): Driver | null =>
  driver.Name || Object.keys(driver.Options ?? {}).length > 0 ? driver : null

function placementOf(
  placement: TaskSpec['Placement'],
): Pick<TaskSpecView, 'constraints' | 'spreadDescriptors' | 'maxReplicasPerNode' | 'platforms'> {
  return {
    constraints: placement?.Constraints ?? [],
    spreadDescriptors: (placement?.Preferences ?? []).flatMap(
      ({ Spread: spread }) => spread?.SpreadDescriptor ?? [],
    ),
    maxReplicasPerNode: placement?.MaxReplicas ?? 0,
    platforms: (placement?.Platforms ?? []).map((platform) => ({
      os: platform.OS ?? '',
      architecture: platform.Architecture ?? '',
    })),
  }
}

function genericResourcesOf(resources: TaskSpec['Resources']): Map<string, number> {
  const counts = new Map<string, number>()
  for (const { DiscreteResourceSpec: one } of resources?.Reservations?.GenericResources ?? []) {
    if (one?.Value) counts.set(one.Kind, (counts.get(one.Kind) ?? 0) + one.Value)
  }
  return counts
}

function limitsOf(resources: TaskSpec['Resources']): ResourceLimits {
  return {
    ...amountsOf(resources?.Limits),
    pids: resources?.Limits?.Pids ?? 0,
    swapBytes: resources?.SwapBytes ?? null,
    swappiness: resources?.MemorySwappiness ?? null,
  }
}

function restartPolicyOf(policy: TaskSpec['RestartPolicy']): RestartPolicy {
  return {
    condition: policy?.Condition || 'any',
    delayMs: nsToMs(policy?.Delay ?? defaultRestartDelayNs),
    isDefaultDelay: policy?.Delay === undefined,
    maxAttempts: policy?.MaxAttempts ?? 0,
    windowMs: nsToMs(policy?.Window ?? 0),
  }
}

function amountsOf(resources: NonNullable<TaskSpec['Resources']>['Limits']): ResourceAmounts {
  return { nanoCpus: resources?.NanoCPUs ?? 0, memoryBytes: resources?.MemoryBytes ?? 0 }
}

const nsToMs = (nanoseconds: number): number => nanoseconds / 1e6

/** Fills in the defaults that Swarm applies to a task spec. */
export function withTaskDefaults(task: TaskSpec): TaskSpec {
  const stored = withStoredDefaults(task)
  return {
    ...stored,
    ContainerSpec: { StopGracePeriod: defaultStopGraceNs, DNSConfig: {}, ...stored.ContainerSpec },
    Resources: { ...task.Resources },
    RestartPolicy: {
      Condition: 'any',
      Delay: defaultRestartDelayNs,
      MaxAttempts: 0,
      ...task.RestartPolicy,
    },
    Placement: { ...task.Placement },
  }
}

/** Fills in the defaults that Swarm also stores, and that clients therefore expect to read back. */
export const withStoredDefaults = (task: TaskSpec): TaskSpec => ({
  ...task,
  Runtime: task.Runtime || 'container',
  ContainerSpec: { ...task.ContainerSpec, Isolation: task.ContainerSpec.Isolation || 'default' },
})

const comparisonCache = new WeakMap<TaskSpec, WeakMap<TaskSpec, boolean>>()

/**
 * Whether two task specs produce the same container. Placement, restart policy and registry
 * credentials are ignored, because changing them needs no new container. Results are cached: specs
 * are immutable, and the orchestrator compares every task's spec many times a second.
 */
export function isSameContainer(left: TaskSpec, right: TaskSpec): boolean {
  if (left === right) return true
  return comparisonCache
    .getOrInsertComputed(left, () => new WeakMap())
    .getOrInsertComputed(right, () => isEquivalent(normalize(left), normalize(right)))
}

/**
 * Reduces a task spec to what decides its container, with all defaults filled in. A client may
 * write back the defaults that the API showed it, which is no change.
 */
function normalize(spec: TaskSpec): Json {
  const Privileges = { Seccomp: {}, AppArmor: {}, ...spec.ContainerSpec.Privileges }
  const filled = withTaskDefaults({ ...spec, ContainerSpec: { ...spec.ContainerSpec, Privileges } })
  const { Placement: _placement, RestartPolicy: _policy, ...rest } = inSwarmForm('task', filled)
  const { Image, PullOptions: _credentials, ...container } = rest.ContainerSpec
  // The order of mounts has no effect, and `docker stack` sorts them when it merges two files.
  const Mounts = (container.Mounts ?? []).toSorted((a, b) => (a.Target < b.Target ? -1 : 1))
  return toJson({ ...rest, ContainerSpec: { ...container, Mounts, Image: withDefaultTag(Image) } })
}

/** Adds `:latest` to an image without a tag or digest, as Docker's CLI does, also in an update. */
export function withDefaultTag(image: string): string {
  const isTagged = image.includes('@') || image.lastIndexOf(':') > image.lastIndexOf('/')
  return isTagged ? image : `${image}:latest`
}

/** Fields in which an empty value is significant: maps with user-defined keys, and `Init`. */
const exactFields: ReadonlySet<string> = new Set(['Labels', 'Sysctls', 'Options', 'Init'])

/**
 * Compares two JSON values deeply. A zero value equals an absent field, because Go clients may send
 * either.
 */
function isEquivalent(left: Json | undefined, right: Json | undefined): boolean {
  if (isZeroValue(left) && isZeroValue(right)) return true
  if (!isJsonObject(left) || !isJsonObject(right)) return areItemsEquivalent(left, right)
  const names = new Set([...Object.keys(left), ...Object.keys(right)])
  return [...names].every((name) =>
    exactFields.has(name)
      ? jsonEqual(left[name] ?? {}, right[name] ?? {})
      : isEquivalent(left[name], right[name]),
  )
}

function areItemsEquivalent(left: Json | undefined, right: Json | undefined): boolean {
  if (!Array.isArray(left) || !Array.isArray(right)) return jsonEqual(left, right)
  return left.length === right.length && left.every((item, at) => isEquivalent(item, right[at]))
}

function isZeroValue(value: Json | undefined): boolean {
  if (value === undefined || value === null || value === '') return true
  if (value === 0 || value === false) return true
  if (Array.isArray(value)) return value.length === 0
  if (!isJsonObject(value)) return false
  return Object.entries(value).every(([name, inner]) =>
    exactFields.has(name) ? jsonEqual(inner, {}) : isZeroValue(inner),
  )
}

/** Swarm's defaults for the `UpdateConfig` and the `RollbackConfig` of a service. */
export const defaultUpdateConfig: UpdateConfig = {
  Parallelism: 1,
  FailureAction: 'pause',
  Monitor: 5e9,
  MaxFailureRatio: 0,
  Order: 'stop-first',
}
