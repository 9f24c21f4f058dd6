// The labels with which the orchestrator acts on a service's traffic.
import { parseDuration, parseList, readerOf, trueOrFalse } from './label-row.ts'
import type { LabelRows, LabelValues } from './label-row.ts'

/** One step of `mesh.canary`. */
export interface CanaryStep {
  /** The share of the traffic that the new version gets, from 0 to 100. */
  readonly percent: number
  /** How long the step lasts, or null if it lasts until `meshctl service promote`. */
  readonly durationMs: number | null
}

const canaryChecks = ['errors,latency', 'errors', 'none'] as const

/** What `mesh.canary` and its options select. */
export interface CanarySettings {
  /** The canary's steps, of which there is at least one. Their shares never fall. */
  readonly steps: readonly CanaryStep[]
  readonly checks: (typeof canaryChecks)[number]
}

/** What `mesh.sleep` and its options select. */
export interface SleepSettings extends IgnoredRequests {
  /** The time without traffic after which the tasks are removed. */
  readonly idleMs: number
  /** How long a client is held while there is no task. */
  readonly timeoutMs: number
  /**
   * The services that wake with this service and stay awake with it. A name may lack the prefix of
   * this service's stack.
   */
  readonly needs: readonly string[]
}

/** The requests that do not count as traffic for a sleeping service, from `mesh.sleep.ignore`. */
export interface IgnoredRequests {
  /**
   * The paths whose requests neither wake the service nor keep it awake. A path that ends in `*` is
   * a prefix.
   */
  readonly ignoredPaths: readonly string[]
  /** Parts of the `User-Agent` of uptime monitors and of crawlers, in lower case. Absent if there are none. */
  readonly monitors?: readonly string[]
  readonly crawlers?: readonly string[]
}

/** The kinds of load that a service can scale on. */
export const scaleMetrics = ['requests', 'concurrency', 'connections', 'cpu'] as const

export type ScaleMetric = (typeof scaleMetrics)[number]

/** What `mesh.scale` and its options select. */
export interface ScaleSettings {
  readonly min: number
  readonly max: number
  /** The load that one task should have, by metric. At least one metric is set. */
  readonly targets: Readonly<Partial<Record<ScaleMetric, number>>>
  /** The target of `cpu` is a share of the CPU limit, and not a number of cores. */
  readonly isCpuRelative: boolean
}

/**
 * A service's settings for canaries, sleep, autoscaling and rebalancing. A feature that is off is
 * null.
 */
export interface TrafficSettings {
  readonly canary: CanarySettings | null
  readonly sleep: SleepSettings | null
  readonly scale: ScaleSettings | null
  /** Whether tasks move to emptier nodes by themselves. Null follows the cluster's setting. */
  readonly rebalances: boolean | null
}

export const canaryLabel = 'mesh.canary'
export const canaryCheckLabel = 'mesh.canary.check'
export const sleepLabel = 'mesh.sleep'
export const sleepIgnoreLabel = 'mesh.sleep.ignore'
const sleepNeedsLabel = 'mesh.sleep.needs'
const sleepTimeoutLabel = 'mesh.sleep.timeout'
export const scaleLabel = 'mesh.scale'
/**
 * The label that lets a service's tasks move to emptier nodes. On the cluster, it sets the default
 * for all services.
 */
export const rebalanceLabel = 'mesh.rebalance'

/** Returns the label with the target of a metric. */
export const scaleTargetLabel = <Metric extends ScaleMetric>(
  metric: Metric,
): `mesh.scale.${Metric}` => `${scaleLabel}.${metric}`

const section = 'Traffic'
const period = { values: 'a duration of at least 1s, such as 90s or 15m', parse: parsePeriod }
const scaleTarget = { values: 'a number above 0', parse: parseAmount, parent: scaleLabel }

const maxListItems = 32
const maxReplicas = 10_000
const defaultHoldMs = 60_000
const defaultCpuShare = 0.7

const rows = {
  [canaryLabel]: {
    section,
    description:
      'Shifts traffic to a new version in steps. For example, 10%:2m,50%:2m (or auto) gives it 10 % for two minutes, then 50 % for two more. A step without a time waits for meshctl service promote.',
    values: 'auto, or up to 20 steps with rising shares, such as 10%:2m,50%:2m or 0%,100%:5m',
    parse: parseSteps,
  },
  [canaryCheckLabel]: {
    section,
    description:
      'What meshd compares between the old and the new version. If the new version does worse, it is rolled back. Default: errors,latency.',
    values: 'errors,latency, errors or none',
    parse(text) {
      const sorted = text.replaceAll(' ', '').split(',').sort().join(',')
      return canaryChecks.find((checks) => checks === sorted) ?? null
    },
    parent: canaryLabel,
  },
  [sleepLabel]: {
    section,
    description:
      'Stops the tasks after this time without traffic, such as 15m. The next client wakes the service.',
    ...period,
  },
  [sleepNeedsLabel]: {
    section,
    description:
      'Other services, such as a database, that wake together with this service and stay awake as long as it does.',
    values: 'names of services separated by commas',
    parse: (text) => parseList(text, /^\w[\w-]*$/, maxListItems),
    parent: sleepLabel,
  },
  [sleepIgnoreLabel]: {
    section,
    description:
      'Requests that neither wake the service nor keep it awake, such as those of an uptime monitor.',
    values:
      'paths and user agents separated by commas, such as /health,/status/*,monitor:Uptime-Kuma,crawler:Googlebot',
    parse: parseIgnored,
    parent: sleepLabel,
  },
  [sleepTimeoutLabel]: {
    section,
    description: 'How long a client may have to wait while the service wakes. Default: 60s.',
    ...period,
    parent: sleepLabel,
  },
  [scaleLabel]: {
    section,
    description:
      'Turns on autoscaling. With 2-10, meshd runs between 2 and 10 replicas, depending on the load.',
    values: `a range within 1-${maxReplicas}, such as 2-10; ${sleepLabel} scales to zero`,
    parse(text) {
      const [, min = 0, max = 0] = /^(\d+)-(\d+)$/.exec(text)?.map(Number) ?? []
      return min >= 1 && min <= max && max <= maxReplicas ? { min, max } : null
    },
  },
  'mesh.scale.requests': {
    section,
    ...scaleTarget,
    description: 'The requests per second that one task should get.',
  },
  'mesh.scale.concurrency': {
    section,
    ...scaleTarget,
    description: 'The requests that one task should have in flight.',
  },
  'mesh.scale.connections': {
    section,
    ...scaleTarget,
    description: 'The connections that one task should have open.',
  },
  'mesh.scale.cpu': {
    section,
    description:
      "The CPU that one task should use. A percentage refers to the task's CPU limit, or to one core if it has no limit. Default, if you set no other goal: 70%.",
    values: 'a number of cores such as 0.5, or a percentage such as 70%',
    parse: parseCpu,
    parent: scaleLabel,
  },
  [rebalanceLabel]: {
    section,
    description:
      "With true, meshd moves the service's tasks to emptier nodes automatically. Default: the value of meshctl cluster update --rebalance, which is false in a new cluster.",
    ...trueOrFalse,
  },
} satisfies LabelRows

/** The definitions of the labels for canaries, sleep, autoscaling and rebalancing. */
export const trafficLabels: LabelRows = rows
const read = readerOf(rows)

/**
 * Reads the labels for canaries, sleep, autoscaling and rebalancing. A malformed label, which the
 * API rejects, counts as absent.
 */
export function trafficSettingsOf(labels: LabelValues): TrafficSettings {
  const steps = read(labels, canaryLabel)
  const idleMs = read(labels, sleepLabel)
  const range = read(labels, scaleLabel)
  return {
    canary: steps && { steps, checks: read(labels, canaryCheckLabel) ?? 'errors,latency' },
    sleep:
      idleMs === null
        ? null
        : {
            idleMs,
            timeoutMs: read(labels, sleepTimeoutLabel) ?? defaultHoldMs,
            needs: read(labels, sleepNeedsLabel) ?? [],
            ...(read(labels, sleepIgnoreLabel) ?? { ignoredPaths: [] }),
          },
    scale: range && { ...range, ...scaleTargetsOf(labels) },
    rebalances: read(labels, rebalanceLabel),
  }
}

function scaleTargetsOf(labels: LabelValues): Pick<ScaleSettings, 'targets' | 'isCpuRelative'> {
  const targets: Partial<Record<ScaleMetric, number>> = {}
  for (const metric of scaleMetrics) {
    const target = read(labels, scaleTargetLabel(metric))
    if (target !== null) targets[metric] = target
  }
  if (Object.keys(targets).length === 0) {
    return { targets: { cpu: defaultCpuShare }, isCpuRelative: true }
  }
  return { targets, isCpuRelative: labels[scaleTargetLabel('cpu')]?.endsWith('%') === true }
}

/** Whether a service's labels turn on a canary, sleep, autoscaling or rebalancing. */
export const hasTrafficLabel = (settings: TrafficSettings): boolean =>
  Object.values(settings).some(Boolean)

const maxSteps = 20

function parseSteps(value: string): CanaryStep[] | null {
  const steps: CanaryStep[] = []
  const written = value === 'auto' ? '10%:2m,50%:2m' : value
  for (const part of written.split(',')) {
    const [, digits, time] = /^(\d{1,3})%(?::(\S+))?$/.exec(part.trim()) ?? []
    const percent = Number(digits)
    const durationMs = time === undefined ? null : parsePeriod(time)
    const isInOrder = percent >= (steps.at(-1)?.percent ?? 0) && percent <= 100
    if (!isInOrder || (time !== undefined && durationMs === null)) return null
    if (steps.push({ percent, durationMs }) > maxSteps) return null
  }
  return steps
}

function parseIgnored(value: string): IgnoredRequests | null {
  const items = parseList(value, /^(?:\/[!-~]*|(?:monitor|crawler):[ -~]+)$/, maxListItems)
  if (items === null) return null
  const agentsOf = (prefix: string): string[] =>
    items.flatMap((it) =>
      it.startsWith(prefix) ? it.slice(prefix.length).trim().toLowerCase() : [],
    )
  const monitors = agentsOf('monitor:')
  const crawlers = agentsOf('crawler:')
  return {
    ignoredPaths: items.filter((item) => item.startsWith('/')),
    ...(monitors.length > 0 && { monitors }),
    ...(crawlers.length > 0 && { crawlers }),
  }
}

/** Parses a duration of at least a second, and returns milliseconds. */
function parsePeriod(value: string): number | null {
  return parseDuration(value, 1000)
}

function parseAmount(value: string): number | null {
  return /^\d{1,9}(?:\.\d+)?$/.test(value) && Number(value) > 0 ? Number(value) : null
}

/** Parses a CPU target: a number of cores, or a percentage, which becomes a share of at most 1. */
function parseCpu(value: string): number | null {
  if (!value.endsWith('%')) return parseAmount(value)
  const percent = parseAmount(value.slice(0, -1))
  return percent !== null && percent <= 100 ? percent / 100 : null
}
