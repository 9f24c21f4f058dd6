// Converts a service to a ServiceSpec: what 'docker stack deploy' sends, and the keys beyond Swarm.
import { resolvePath } from '#model/formats/posix-path.ts'
import type { Privileges } from '#model/container-spec.ts'
import type {
  NetworkAttachmentConfig,
  PortConfig,
  ServiceMode,
  ServiceSpec,
  TaskSpec,
} from '#model/docker.ts'
import type { DeviceRequest } from '#model/labels/container-options.ts'
import { addressLabels, containerLabels, splitSecurityOptions } from '#model/labels/write-labels.ts'
import { predefinedNetworks } from '#model/network.ts'
import { imageLabel } from '#model/service.ts'
import { networkKeysOf, type ComposeProject } from '../project.ts'
import { readTextFile, type ReadFile } from '../read-file.ts'
import type { ComposeService } from '../schema/compose-file.ts'
import { entryOf, positionOf } from '../schema/shape.ts'
import { portsInRange } from '../schema/short-forms.ts'
import { reject, type Diagnostics } from '../syntax/diagnostics.ts'
import { compact, plainMap, sortedBy, toContainerSpec, withNamespace } from './container-spec.ts'
import { meshLabelsOf } from './mesh-labels.ts'
import { routeLabelsOf } from './route-labels.ts'
import { clusterName, serviceName } from './swarm-limits.ts'
import { withUpdateConfigs } from './update-config.ts'

/** What the conversion of a project needs. */
export interface ConversionContext {
  readonly project: ComposeProject
  readonly diagnostics: Diagnostics
  readonly readFile: ReadFile
}

/**
 * Builds the spec of a service. Networks are given by name.
 *
 * @param isAwaited - Another service waits for this one to complete, which makes it a job.
 * @throws InvalidValueError if the keys cannot be converted. The API validates the spec itself.
 */
export function toServiceSpec(
  key: string,
  written: ComposeService,
  isAwaited: boolean,
  context: ConversionContext,
): ServiceSpec {
  const { project, diagnostics } = context
  const service = project.isSwarmCompatible ? withoutExtraKeys(written, diagnostics) : written
  const { deploy = {}, image } = service
  if (!image) {
    const remedy = service.build ? '; deploy with --build, or add the key image' : ''
    reject(positionOf(service), `needs an image that the nodes can pull${remedy}`)
  }

  const Mode = toMode(service, isAwaited)
  const isJob = Mode.ReplicatedJob !== undefined || Mode.GlobalJob !== undefined
  if (isJob && deploy.update_config !== undefined) {
    diagnostics.warn(positionOf(deploy, 'update_config'), 'ignored: a job has no rolling updates')
  }

  const ports = toPorts(service, context.project.isSwarmCompatible)
  const { privileges, labels } = toContainerOptions(service, context)
  const spec = compact<ServiceSpec>({
    Name: serviceName(project, key),
    Labels: withNamespace(project, {
      ...labels,
      ...ports.labels,
      ...routeLabelsOf(service, project.isSwarmCompatible, diagnostics),
      ...meshLabelsOf(service, project, diagnostics),
      ...deploy.labels,
      [imageLabel]: image,
    }),
    TaskTemplate: compact<TaskSpec>({
      ContainerSpec: {
        ...toContainerSpec(service, project, diagnostics),
        ...(privileges && { Privileges: privileges }),
      },
      Resources: toResources(service),
      RestartPolicy: toRestartPolicy(service, isAwaited, context),
      Placement: toPlacement(service),
      Networks: toAttachments(key, service, project),
      LogDriver:
        service.logging &&
        compact({ Name: service.logging.driver, Options: plainMap(service.logging.options) }),
    }),
    Mode,
    EndpointSpec: compact({ Mode: deploy.endpoint_mode || undefined, Ports: ports.configs }),
  })

  return withUpdateConfigs(spec, service, project)
}

/**
 * The service keys that meshd honours, while `docker stack` accepts and drops them.
 * See `test/findings/docker-stack-oom-score-adj.sh`.
 */
const extraKeys = [
  'container_name',
  'devices',
  'oom_score_adj',
  'privileged',
  'security_opt',
  'shm_size',
  'tmpfs',
] as const

function withoutExtraKeys(service: ComposeService, diagnostics: Diagnostics): ComposeService {
  const rest = { ...service }
  for (const key of extraKeys) {
    if (rest[key]) diagnostics.warn(positionOf(service, key), 'ignored, as by docker stack')
    delete rest[key]
  }
  return rest
}

/** Returns the value of a setting that has a key of its own and one under `deploy`. */
function either(
  service: ComposeService,
  key: 'scale' | 'cpus' | 'mem_limit' | 'mem_reservation' | 'pids_limit',
  inDeploy: number | undefined,
): number | undefined {
  const own = service[key]
  if (own !== undefined && inDeploy !== undefined && own !== inDeploy) {
    reject(positionOf(service, key), 'differs from the same setting under deploy; remove one')
  }
  return inDeploy ?? own
}

function toMode(service: ComposeService, isAwaited: boolean): ServiceMode {
  const { deploy = {} } = service
  const mode = deploy.mode || 'replicated'
  const replicas = either(service, 'scale', deploy.replicas)
  const isJob = isAwaited || mode.endsWith('-job')
  if (mode.startsWith('global')) {
    if (replicas !== undefined) {
      reject(positionOf(deploy, 'replicas'), `a ${mode} service has one task on each node`)
    }
    return isJob ? { GlobalJob: {} } : { Global: {} }
  }
  const count = replicas ?? 1
  return isJob
    ? { ReplicatedJob: { MaxConcurrent: count, TotalCompletions: count } }
    : { Replicated: { Replicas: count } }
}

const toNanoCpus = (cpus: number | undefined) => (cpus ? Math.round(cpus * 1e9) : undefined)
const positive = (value: number | undefined) =>
  value !== undefined && value > 0 ? value : undefined

function toResources(service: ComposeService): TaskSpec['Resources'] {
  const { limits = {}, reservations = {} } = service.deploy?.resources ?? {}
  const memory = positive(either(service, 'mem_limit', limits.memory))
  const total =
    (memory === undefined ? positive(service.memswap_limit) : service.memswap_limit) || undefined
  if (total !== undefined) {
    const coversMemory = memory !== undefined && (total === -1 || total >= memory)
    if (!coversMemory) {
      reject(positionOf(service, 'memswap_limit'), 'needs a memory limit that is not larger')
    }
  }

  return compact({
    Limits: compact({
      NanoCPUs: toNanoCpus(either(service, 'cpus', limits.cpus)),
      MemoryBytes: memory,
      Pids: positive(either(service, 'pids_limit', limits.pids)),
    }),
    Reservations: compact({
      NanoCPUs: toNanoCpus(reservations.cpus),
      MemoryBytes: positive(either(service, 'mem_reservation', reservations.memory)),
      GenericResources: reservations.generic_resources?.map(({ discrete_resource_spec: each }) => ({
        DiscreteResourceSpec: { Kind: each?.kind ?? '', Value: each?.value ?? 0 },
      })),
    }),
    SwapBytes: total === undefined || total === -1 ? total : total - (memory ?? 0),
    MemorySwappiness: service.mem_swappiness,
  })
}

function toRestartPolicy(
  service: ComposeService,
  isAwaited: boolean,
  { project, diagnostics }: ConversionContext,
): TaskSpec['RestartPolicy'] {
  const policy = service.deploy?.restart_policy
  if (policy !== undefined) {
    return compact({
      Condition: policy.condition || undefined,
      Delay: policy.delay,
      MaxAttempts: policy.max_attempts,
      Window: policy.window,
    })
  }

  // As in Compose, a failure then ends the deployment instead of being retried without limit.
  if (!service.restart) return isAwaited ? { Condition: 'none' } : undefined
  const at = positionOf(service, 'restart')
  const [, name, attempts] =
    /^(no|always|unless-stopped|on-failure)(?::(\d{1,9}))?$/.exec(service.restart) ??
    reject(at, 'must be no, always, unless-stopped, on-failure or on-failure:ATTEMPTS')
  if (name !== 'no') {
    const Condition = name === 'on-failure' ? name : ('any' as const)
    return compact<NonNullable<TaskSpec['RestartPolicy']>>({
      Condition,
      MaxAttempts: Number(attempts) || undefined,
    })
  }

  if (isAwaited) return { Condition: 'none' }
  if (project.isSwarmCompatible) return undefined
  diagnostics.warnOfDifference(at, 'docker stack restarts the tasks in spite of this')
  return { Condition: 'none' }
}

function toPlacement({ deploy, platform }: ComposeService): TaskSpec['Placement'] {
  const { constraints, preferences, max_replicas_per_node } = deploy?.placement ?? {}
  const [OS = '', Architecture = ''] = platform?.split('/') ?? []
  return compact({
    Constraints: constraints,
    Preferences: preferences?.map(({ spread = '' }) => ({ Spread: { SpreadDescriptor: spread } })),
    MaxReplicas: max_replicas_per_node || undefined,
    Platforms: platform ? [{ Architecture, OS }] : undefined,
  })
}

function toAttachments(
  key: string,
  service: ComposeService,
  project: ComposeProject,
): NetworkAttachmentConfig[] {
  if (service.network_mode) return [{ Target: service.network_mode }]
  const names = new Set([key, service.container_name || key])
  const attachments = networkKeysOf(service).map((network) => {
    const { aliases = [], driver_opts } = entryOf(service.networks, network) ?? {}
    const Target = clusterName(entryOf(project.networks, network)?.name ?? network)
    const Aliases = predefinedNetworks.includes(Target) ? aliases : [...aliases, ...names]
    return compact<NetworkAttachmentConfig>({ Target, Aliases, DriverOpts: plainMap(driver_opts) })
  })
  return sortedBy(attachments, ({ Target }) => Target)
}

function toPorts(
  service: ComposeService,
  isSwarmCompatible: boolean,
): {
  readonly configs: readonly PortConfig[]
  readonly labels: Readonly<Record<string, string>>
} {
  const entries = (service.ports ?? []).flatMap((entry) => {
    const at = positionOf(entry)
    return (entry.published ? portsInRange(entry.published, at) : [0]).map((published) => {
      const port = compact<PortConfig>({
        Name: entry.name,
        Protocol: entry.protocol || 'tcp',
        TargetPort: entry.target,
        PublishedPort: published || undefined,
        PublishMode: entry.mode || 'ingress',
      })
      // Swarm's ports listen on every address of both families.
      const isDropped = isSwarmCompatible && ['0.0.0.0', '::'].includes(entry.host_ip ?? '')
      return { port, address: isDropped ? undefined : entry.host_ip, at }
    })
  })

  // A port that is published on several addresses is one port. Labels carry the addresses.
  const unique = new Map<string, PortConfig>()
  for (const { port, at } of entries) {
    const id = `${port.PublishedPort ?? `:${port.TargetPort}`}/${port.Protocol}`
    if (unique.getOrInsert(id, port).TargetPort !== port.TargetPort) {
      reject(
        at,
        `port ${id} is published twice; to replace the ports of an earlier file, write "ports: !override"`,
      )
    }
    if (port.PublishMode === 'ingress' && service.deploy?.endpoint_mode === 'dnsrr') {
      reject(at, 'with endpoint_mode dnsrr, a port needs mode: host')
    }
  }

  const result = addressLabels(entries)
  if (result.kind === 'refused') {
    reject(entries.find((each) => each === result.port)?.at ?? positionOf(service), result.problem)
  }

  const configs = [...unique.values()].sort(
    (a, b) => (a.PublishedPort ?? 0) - (b.PublishedPort ?? 0),
  )
  return { configs, labels: result.labels }
}

function toContainerOptions(
  service: ComposeService,
  { project, readFile }: ConversionContext,
): { readonly privileges: Privileges | undefined; readonly labels: Record<string, string> } {
  const options = (service.security_opt ?? []).map((option) => {
    const [, file] = /^seccomp[=:](?!unconfined$|builtin$|\{)(.*)$/.exec(option) ?? []
    if (file === undefined) return option
    const path = resolvePath(file, { directory: project.directory, home: '/' })
    return `seccomp=${readTextFile(readFile, path, positionOf(service, 'security_opt'))}`
  })
  const { privileges, rest } = splitSecurityOptions(options)

  const requests = [
    ...(service.gpus ?? []),
    ...(service.deploy?.resources?.reservations?.devices ?? []),
  ]
  const labels = containerLabels({
    shmSizeBytes: service.shm_size,
    securityOptions: rest,
    devices: service.devices?.map(({ source = '', target = source, permissions = 'rwm' }) =>
      source.startsWith('/') ? `${source}:${target}:${permissions}` : source,
    ),
    gpus: requests.map(({ driver, count, device_ids: ids, capabilities = ['gpu'], options }) =>
      compact<DeviceRequest>({
        Driver: driver,
        Count: count ?? (ids?.length ? undefined : -1),
        DeviceIDs: ids,
        Capabilities: [capabilities],
        Options: plainMap(options),
      }),
    ),
    isPrivileged: service.privileged,
    hasHostPids: service.pid === 'host',
  })
  return { privileges, labels }
}
