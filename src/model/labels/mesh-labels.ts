// Parses and validates the `mesh.*` labels of a service.
import { parseMeshRoutes, routeLabel } from '../edge/mesh-route.ts'
import { separatorsLabel, shareLabel } from '../edge/ownership.ts'
import { closestMatch } from '../formats/did-you-mean.ts'
import { parseGoDuration } from '../formats/units.ts'
import type { PortConfig } from '../docker.ts'
import { parseSchedule, scheduleLabels, type Schedule } from '../jobs/schedule.ts'
import { toHostModePort } from '../task-spec.ts'
import { backupLabels, checkBackupLabel } from './backup-labels.ts'
import {
  containerLabelPrefix,
  containerOptions,
  isSameHostPort,
  type ContainerOptions,
} from './container-options.ts'
import {
  defaultIngressOptions,
  ingressOptions,
  udpOptions,
  type IngressOptions,
} from './ingress-options.ts'
import { trafficLabels, trafficSettingsOf, type TrafficSettings } from './traffic-labels.ts'

/** The settings that the `mesh.*` labels of a service select. */
export interface MeshLabels {
  /** Options by published port. A port without labels has no entry and uses the defaults. */
  readonly ingress: ReadonlyMap<number, IngressOptions>
  /** `mesh.drain`, or null for the default. */
  readonly drainMs: number | null
  /**
   * `mesh.update.deadline`, the time that a new task has to start running, or null for the default.
   */
  readonly updateDeadlineMs: number | null
  /** `mesh.reschedule`: `Infinity` for `never`, or null for the cluster's default. */
  readonly rescheduleMs: number | null
  readonly container: ContainerOptions
  readonly schedule: Schedule | null
  /** `mesh.job.timeout`, or null for no limit. */
  readonly jobTimeoutMs: number | null
  /** `mesh.stopped`: the service keeps its spec and its ports, and has no tasks. */
  readonly isStopped: boolean
  /** `mesh.discovery=started`: DNS lists a task before its first health check passes. */
  readonly listsUnhealthyTasks: boolean
  /** `mesh.prefer=local`: a node sends traffic to its own ready tasks, if it has any. */
  readonly prefersLocal: boolean
  readonly traffic: TrafficSettings
  /** The API rejects a spec that has any. */
  readonly problems: readonly LabelProblem[]
}

/** An invalid label. */
export interface LabelProblem {
  /** `no-effect`: the option does not apply to the port's protocol. */
  readonly kind: 'no-effect' | 'unknown' | 'malformed'
  readonly label: string
  /**
   * The error message. It is built on access, because finding the closest valid label is costly.
   */
  readonly text: string
}

/** Default of `mesh.update.deadline`, as `progressDeadlineSeconds` in Kubernetes. */
export const defaultUpdateDeadlineMs = 600_000

/** `meshctl import` and `service stop` set this label, and `service start` removes it. */
export const stoppedLabel = 'mesh.stopped'

/** The label that limits the time of a job's run. */
export const jobTimeoutLabel = 'mesh.job.timeout'

/** Whether a service with these labels is stopped. */
export const isStopped = (labels: Readonly<Record<string, string>> = {}): boolean =>
  labels[stoppedLabel] === 'true'

/** With `stay`, a drain does not move the volumes of a service. */
export const onDrainLabel = 'mesh.volume.on-drain'

const cacheLabel = 'mesh.volume.cache'

/** The mount targets whose data may be lost, without trailing slashes. */
export function cachedTargetsOf(
  labels: Readonly<Record<string, string>> = {},
): 'all' | readonly string[] {
  const value = labels[cacheLabel]
  if (value === 'all') return value
  return value?.split(',').map((target) => target.trim().replace(/(?<=.)\/$/, '')) ?? []
}

const prefix = 'mesh.'
const drainLabel = 'mesh.drain'
const deadlineLabel = 'mesh.update.deadline'
const rescheduleLabel = 'mesh.reschedule'
const discoveryLabel = 'mesh.discovery'
const preferLabel = 'mesh.prefer'
const publishLabel = `${containerLabelPrefix}publish`

interface ServiceLabelSpec {
  /** For the reference of labels. */
  readonly description: string
  readonly parse: (label: string, value: string) => ParsedLabel
}

const oneOf =
  (...allowed: readonly string[]): ServiceLabelSpec['parse'] =>
  (label, value) =>
    allowed.includes(value) ? { kind: 'valid' } : malformedLabel(label, value, allowed)

/** The labels that belong to no port, container or schedule. */
export const serviceLabels: ReadonlyMap<string, ServiceLabelSpec> = new Map(
  Object.entries<ServiceLabelSpec>({
    [drainLabel]: {
      description: 'How long open connections may continue before a task is stopped. Default: 10s.',
      parse: parseDurationLabel,
    },
    [deadlineLabel]: {
      description: 'How long a new task may take to start in an update. Default: 10m.',
      parse: parseDurationLabel,
    },
    [jobTimeoutLabel]: {
      description: 'How long a run of a job may take, with its retries. Default: no limit.',
      parse: parseDurationLabel,
    },
    [rescheduleLabel]: {
      description:
        'How long a node must be silent before its tasks are replaced, or never. Default: 15s, three periods of --dispatcher-heartbeat.',
      parse: parseRescheduleLabel,
    },
    [discoveryLabel]: {
      description:
        'With started, tasks.NAME and task names also list tasks that are not yet healthy. Default: healthy.',
      parse: oneOf('healthy', 'started'),
    },
    [preferLabel]: {
      description:
        "With local, virtual IPs, published ports and routes use a ready task on the caller's node if there is one. Default: any.",
      parse: oneOf('any', 'local'),
    },
    [routeLabel]: {
      description:
        'Publishes a site over HTTPS: HOST[/PREFIX]:PORT, or several separated by commas.',
      parse: checkRouteLabel,
    },
    [shareLabel]: {
      description:
        'Stacks or services whose routes may take the requests, or use the tasks, of this service: names separated by commas, or *.',
      parse: (label, value) =>
        value.split(',').every((name) => /^(?:\*|\w[\w.-]*)$/.test(name.trim()))
          ? { kind: 'valid' }
          : malformedLabel(label, value, 'names of stacks or services separated by commas, or *'),
    },
    [separatorsLabel]: {
      description:
        'With allow, its routes get paths with %2F and %5C on a host with a guarded path rule too. Default: refuse.',
      parse: oneOf('allow', 'refuse'),
    },
    [cacheLabel]: {
      description:
        'Mounts whose data may be lost, so that they get no home: targets separated by commas, or all.',
      parse: (label, value) =>
        value === 'all' || value.split(',').every((target) => target.trim().startsWith('/'))
          ? { kind: 'valid' }
          : malformedLabel(label, value, 'all, or mount targets such as /cache,/tmp/build'),
    },
    [onDrainLabel]: {
      description:
        'With stay, a drain stops the task and leaves its volumes where they are. Default: move.',
      parse: oneOf('move', 'stay'),
    },
    [stoppedLabel]: {
      description: 'With true, the service has no tasks. meshctl import and service stop set it.',
      parse: oneOf('true', 'false'),
    },
  }),
)

const ingressPattern = /^mesh\.ingress\.([1-9]\d{0,4})\.([a-z-]+)$/
/**
 * A number that could be a port. A longer one is not, and would be copied into every suggestion.
 */
const portDigits = /(?<!\d)\d{1,5}(?!\d)/

/** Parses the labels that start with `mesh.`. It never throws; invalid labels become `problems`. */
export function parseMeshLabels(labels: Readonly<Record<string, string>>): MeshLabels {
  const ingress = new Map<number, IngressOptions>()
  const problems: LabelProblem[] = []
  const durations = new Map<string, number>()
  let container: ContainerOptions = {}
  for (const [label, value] of Object.entries(labels)) {
    if (!label.startsWith(prefix) || scheduleLabels.has(label)) continue
    const parsed = parseLabel(label, value)
    if (parsed.kind === 'container') container = { ...container, ...parsed.options }
    if (parsed.kind === 'problem') problems.push(parsed.problem)
    if (parsed.kind === 'duration') durations.set(label, parsed.durationMs)
    if (parsed.kind === 'option') {
      const options = ingress.get(parsed.port) ?? defaultIngressOptions
      ingress.set(parsed.port, { ...options, ...parsed.options })
    }
  }
  problems.push(...findProtocolMismatches(labels, ingress))
  const { schedule, problem: invalid } = parseSchedule(labels)
  if (invalid !== null) problems.push({ kind: 'malformed', ...invalid })
  const drainMs = durations.get(drainLabel) ?? null
  const updateDeadlineMs = durations.get(deadlineLabel) ?? null
  return {
    ingress,
    drainMs,
    updateDeadlineMs,
    rescheduleMs: durations.get(rescheduleLabel) ?? null,
    container,
    schedule,
    jobTimeoutMs: durations.get(jobTimeoutLabel) || null,
    isStopped: isStopped(labels),
    listsUnhealthyTasks: labels[discoveryLabel] === 'started',
    prefersLocal: labels[preferLabel] === 'local',
    traffic: trafficSettingsOf(labels),
    problems,
  }
}

/**
 * Returns the first malformed label of a published port; null if there is none. The API rejects such
 * labels, but the catalog may hold one from an older version or from a snapshot.
 */
export function malformedLabelOf({ problems }: MeshLabels, port: number): LabelProblem | null {
  const portPrefix = `mesh.ingress.${port}.`
  return (
    problems.find(({ kind, label }) => kind === 'malformed' && label.startsWith(portPrefix)) ?? null
  )
}

/**
 * Finds a well-formed label that would have no effect on these ports, or a harmful one.
 *
 * @returns An error message, or null if there is no such label.
 */
export function findIneffectiveLabel(
  labels: Readonly<Record<string, string>>,
  ports: readonly PortConfig[],
): string | null {
  for (const label of Object.keys(labels)) {
    const [, digits, option = ''] = ingressPattern.exec(label) ?? []
    if (digits === undefined) continue
    const matching = ports.filter((port) => port.PublishedPort === Number(digits))
    if (matching.length === 0) {
      const published = ports.flatMap((port) => port.PublishedPort || [])
      const known = published.length === 0 ? 'no port' : `port ${published.join(', ')}`
      return `mesh.ingress.${digits}.… has no effect: the service publishes ${known}`
    }
    const proxied = matching.filter((port) => port.PublishMode !== 'host')
    if (proxied.length === 0) {
      const hint =
        option === 'listen' ? `; ${publishLabel} or meshd up --publish-addr sets its address` : ''
      return `${label} has no effect: port ${digits} is published in mode host and bypasses the ingress${hint}`
    }
    const protocols = proxied.map((port) => port.Protocol || 'tcp')
    const appliesToUdp = protocols.includes('udp') && udpOptions.includes(option)
    if (!protocols.includes('tcp') && !appliesToUdp) {
      return `${label} has no effect on port ${digits}/${protocols[0]}`
    }
    const hasNoIdleTimeout =
      parseGoDuration(labels[`mesh.ingress.${digits}.idle-timeout`] ?? '') === 0
    if (appliesToUdp && hasNoIdleTimeout && option.startsWith('max-connections')) {
      return `${label} would block port ${digits}/udp permanently: with idle-timeout=0 its flows never end`
    }
  }
  return findIneffectiveBinding(labels, ports)
}

function findIneffectiveBinding(
  labels: Readonly<Record<string, string>>,
  ports: readonly PortConfig[],
): string | null {
  const hostPorts = ports.filter(({ PublishMode }) => PublishMode === 'host').map(toHostModePort)
  const unused = parseMeshLabels(labels).container.bindings?.find(
    (binding) => !hostPorts.some((port) => isSameHostPort(port, binding)),
  )
  if (unused === undefined) return null
  const port = `${unused.publishedPort || ''}:${unused.targetPort}/${unused.protocol}`
  return `${publishLabel} has no effect: the service does not publish ${port} in mode host`
}

type ParsedLabel =
  /** The value is read elsewhere. */
  | { readonly kind: 'valid' }
  | { readonly kind: 'container'; readonly options: ContainerOptions }
  | { readonly kind: 'duration'; readonly durationMs: number }
  | { readonly kind: 'option'; readonly port: number; readonly options: Partial<IngressOptions> }
  | { readonly kind: 'problem'; readonly problem: LabelProblem }

function parseLabel(label: string, value: string): ParsedLabel {
  const serviceLabel = serviceLabels.get(label)
  if (serviceLabel !== undefined) return serviceLabel.parse(label, value)
  if (backupLabels.has(label)) return parseBackupLabel(label, value)
  const traffic = trafficLabels.get(label)
  if (traffic !== undefined) {
    const isValid = traffic.parse(value) !== null
    return isValid ? { kind: 'valid' } : malformedLabel(label, value, traffic.values)
  }
  const spec = containerOptions.get(label)
  if (spec === undefined) return parseIngressLabel(label, value)
  const options = spec.parse(value)
  if (options === null) return malformedLabel(label, value, spec.values)
  return { kind: 'container', options }
}

function parseBackupLabel(label: string, value: string): ParsedLabel {
  const reason = checkBackupLabel(label, value)
  if (reason === null) return { kind: 'valid' }
  return problem('malformed', label, () => `${label}=${value}: ${reason}`)
}

function checkRouteLabel(label: string, value: string): ParsedLabel {
  const parsed = parseMeshRoutes(value)
  if (parsed.kind === 'routes') return { kind: 'valid' }
  return problem('malformed', label, () => `${label}: ${parsed.problem}`)
}

function parseDurationLabel(label: string, value: string): ParsedLabel {
  const durationMs = parseGoDuration(value)
  if (durationMs !== null && durationMs >= 0) return { kind: 'duration', durationMs }
  const text = `${label}=${value}: must be a duration such as 10s or 1m30s`
  return problem('malformed', label, () => text)
}

function parseRescheduleLabel(label: string, value: string): ParsedLabel {
  const durationMs = value === 'never' ? Infinity : parseGoDuration(value)
  if (durationMs !== null && durationMs >= 0) return { kind: 'duration', durationMs }
  return malformedLabel(label, value, 'never, or a duration such as 5s or 10m')
}

function parseIngressLabel(label: string, value: string): ParsedLabel {
  const match = ingressPattern.exec(label)
  const port = Number(match?.[1])
  const option = match?.[2] ?? ''
  if (match === null || port > 65_535) return unknownLabel(label)
  const spec = Object.hasOwn(ingressOptions, option) ? ingressOptions[option] : undefined
  if (spec === undefined) return unknownLabel(label)
  const options = spec.parse(value)
  return options === null
    ? malformedLabel(label, value, spec.values)
    : { kind: 'option', port, options }
}

/** Finds options that require another `protocol` than their port has. */
function findProtocolMismatches(
  labels: Readonly<Record<string, string>>,
  ingress: ReadonlyMap<number, IngressOptions>,
): LabelProblem[] {
  const problems: LabelProblem[] = []
  for (const [label, value] of Object.entries(labels)) {
    const [, port, option = ''] = ingressPattern.exec(label) ?? []
    const required = Object.hasOwn(ingressOptions, option) ? ingressOptions[option]?.protocol : null
    const options = ingress.get(Number(port))
    if (!required || options === undefined || options.protocol === required) continue
    const text = `${label}=${value}: has no effect without mesh.ingress.${port}.protocol=${required}`
    problems.push({ kind: 'no-effect', label, text })
  }
  return problems
}

function unknownLabel(label: string): ParsedLabel {
  return problem('unknown', label, () => {
    const port = portDigits.exec(label)?.[0] ?? '<published port>'
    const portLabels = Object.keys(ingressOptions).map((option) => `mesh.ingress.${port}.${option}`)
    const valid = label.startsWith('mesh.ingress.')
      ? portLabels
      : [
          ...serviceLabels.keys(),
          ...containerOptions.keys(),
          ...scheduleLabels.keys(),
          ...backupLabels.keys(),
          ...trafficLabels.keys(),
          ...portLabels,
        ]
    return `${label}: unknown; did you mean ${closestMatch(label, valid)}?`
  })
}

function malformedLabel(
  label: string,
  value: string,
  values: readonly string[] | string,
): ParsedLabel {
  if (typeof values === 'string') {
    return problem('malformed', label, () => `${label}=${value}: must be ${values}`)
  }
  const text = (): string =>
    `${label}=${value}: must be ${values.join(' or ')}; did you mean ${label}=${closestMatch(value, values)}?`
  return problem('malformed', label, text)
}

const problem = (
  kind: LabelProblem['kind'],
  label: string,
  describe: () => string,
): ParsedLabel => ({
  kind: 'problem',
  problem: {
    kind,
    label,
    get text() {
      return describe()
    },
  },
})
