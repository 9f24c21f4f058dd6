// The labels with which the orchestrator acts on a service's traffic.
import { parseGoDuration } from '../formats/units.ts'

/** One step of `mesh.canary`. */
export interface CanaryStep {
  /** The share of the traffic that the new version gets, from 0 to 100. */
  readonly percent: number
  /** Null if the step lasts until `meshctl service promote`. */
  readonly durationMs: number | null
}

const canaryChecks = ['errors,latency', 'errors', 'none'] as const

/** What `mesh.canary` and its options select. */
export interface CanarySettings {
  /** At least one. The shares never fall. */
  readonly steps: readonly CanaryStep[]
  readonly checks: (typeof canaryChecks)[number]
}

/** What `mesh.sleep` and its options select. */
export interface SleepSettings {
  /** The time without traffic after which the tasks are removed. */
  readonly idleMs: number
  /** How long a client is held while there is no task. */
  readonly timeoutMs: number
  /** Names of services, with or without the prefix of this service's stack. */
  readonly needs: readonly string[]
  /** A path that ends in `*` is a prefix. */
  readonly ignoredPaths: readonly string[]
}

/** The kinds of load that a service can scale on. */
export const scaleMetrics = ['requests', 'concurrency', 'connections', 'cpu'] as const

export type ScaleMetric = (typeof scaleMetrics)[number]

/** What `mesh.scale` and its options select. */
export interface ScaleSettings {
  readonly min: number
  readonly max: number
  /** The load that one task should have. There is at least one. */
  readonly targets: Readonly<Partial<Record<ScaleMetric, number>>>
  /** The target of `cpu` is a share of the CPU limit, and not a number of cores. */
  readonly isCpuRelative: boolean
}

/** What the labels select. A feature that is off is null. */
export interface TrafficSettings {
  readonly canary: CanarySettings | null
  readonly sleep: SleepSettings | null
  readonly scale: ScaleSettings | null
  /** Null follows the cluster's setting. */
  readonly rebalances: boolean | null
}

export const canaryLabel = 'mesh.canary'
export const canaryCheckLabel = 'mesh.canary.check'
export const sleepLabel = 'mesh.sleep'
export const sleepIgnoreLabel = 'mesh.sleep.ignore'
const sleepNeedsLabel = 'mesh.sleep.needs'
const sleepTimeoutLabel = 'mesh.sleep.timeout'
export const scaleLabel = 'mesh.scale'
/** A label of services, and of the cluster as their default. */
export const rebalanceLabel = 'mesh.rebalance'

/** Returns the label with the target of a metric. */
export const scaleTargetLabel = (metric: ScaleMetric): string => `${scaleLabel}.${metric}`

const periodValues = 'a duration of at least 1s, such as 90s or 15m'
const scaleTarget = { values: 'a number above 0', parse: parseAmount, parent: scaleLabel }

const maxReplicas = 10_000
const defaultHoldMs = 60_000
const defaultCpuShare = 0.7

interface TrafficLabelSpec {
  /** For the reference of labels. */
  readonly description: string
  /** Completes the error message "must be …". */
  readonly values: string
  /** Returns null for a malformed value. */
  readonly parse: (value: string) => unknown
  /** The label without which it has no effect. */
  readonly parent?: string
}

/** All labels of this file. */
export const trafficLabels: ReadonlyMap<string, TrafficLabelSpec> = new Map(
  Object.entries<TrafficLabelSpec>({
    [canaryLabel]: {
      description:
        'Updates go through these steps, such as 10%:2m,50%:2m (also written auto). A step without a time waits for meshctl service promote.',
      values: 'auto, or up to 20 steps with rising shares, such as 10%:2m,50%:2m or 0%,100%:5m',
      parse: parseSteps,
    },
    [canaryCheckLabel]: {
      description: 'What rolls a canary back: errors,latency (default), errors or none.',
      values: 'errors,latency, errors or none',
      parse: parseChecks,
      parent: canaryLabel,
    },
    [sleepLabel]: {
      description:
        'Removes the tasks after this time without traffic, such as 15m. The next client wakes the service.',
      values: periodValues,
      parse: parsePeriod,
    },
    [sleepNeedsLabel]: {
      description:
        'Services that wake with this one and stay awake while it is, separated by commas.',
      values: 'names of services separated by commas',
      parse: parseNames,
      parent: sleepLabel,
    },
    [sleepIgnoreLabel]: {
      description:
        'Paths that are not traffic, separated by commas; a final * matches any rest. While the service sleeps, they get 200.',
      values: 'paths separated by commas, such as /health,/status/*',
      parse: parsePaths,
      parent: sleepLabel,
    },
    [sleepTimeoutLabel]: {
      description: 'How long a client is held while the service wakes. Default: 60s.',
      values: periodValues,
      parse: parsePeriod,
      parent: sleepLabel,
    },
    [scaleLabel]: {
      description: 'The range of replicas in which the service follows its load, such as 2-10.',
      values: `a range within 1-${maxReplicas}, such as 2-10; ${sleepLabel} scales to zero`,
      parse: parseRange,
    },
    [scaleTargetLabel('requests')]: {
      ...scaleTarget,
      description: 'The requests per second that one task should get.',
    },
    [scaleTargetLabel('concurrency')]: {
      ...scaleTarget,
      description: 'The requests that one task should have in flight.',
    },
    [scaleTargetLabel('connections')]: {
      ...scaleTarget,
      description: 'The connections that one task should have open.',
    },
    [scaleTargetLabel('cpu')]: {
      description:
        'The cores that one task should use, or a percentage of its limit or else of one core. Default without any target: 70%.',
      values: 'a number of cores such as 0.5, or a percentage such as 70%',
      parse: parseCpu,
      parent: scaleLabel,
    },
    [rebalanceLabel]: {
      description:
        "With true, tasks move to emptier nodes by themselves. Default: the cluster's --rebalance, which is off.",
      values: 'true or false',
      parse: parseSwitch,
    },
  }),
)

type Labels = Readonly<Record<string, string>>

/** Reads the labels. A malformed one, which the API rejects, counts as absent. */
export function trafficSettingsOf(labels: Labels): TrafficSettings {
  const read = <Value>(label: string, parse: (value: string) => Value | null): Value | null => {
    const value = labels[label]
    return value === undefined ? null : parse(value)
  }
  const steps = read(canaryLabel, parseSteps)
  const idleMs = read(sleepLabel, parsePeriod)
  const range = read(scaleLabel, parseRange)
  return {
    canary: steps && { steps, checks: read(canaryCheckLabel, parseChecks) ?? 'errors,latency' },
    sleep:
      idleMs === null
        ? null
        : {
            idleMs,
            timeoutMs: read(sleepTimeoutLabel, parsePeriod) ?? defaultHoldMs,
            needs: read(sleepNeedsLabel, parseNames) ?? [],
            ignoredPaths: read(sleepIgnoreLabel, parsePaths) ?? [],
          },
    scale: range && { ...range, ...scaleTargetsOf(labels) },
    rebalances: read(rebalanceLabel, parseSwitch),
  }
}

function scaleTargetsOf(labels: Labels): Pick<ScaleSettings, 'targets' | 'isCpuRelative'> {
  const targets: Partial<Record<ScaleMetric, number>> = {}
  for (const metric of scaleMetrics) {
    const target = (metric === 'cpu' ? parseCpu : parseAmount)(
      labels[scaleTargetLabel(metric)] ?? '',
    )
    if (target !== null) targets[metric] = target
  }
  if (Object.keys(targets).length === 0)
    return { targets: { cpu: defaultCpuShare }, isCpuRelative: true }
  return { targets, isCpuRelative: labels[scaleTargetLabel('cpu')]?.endsWith('%') === true }
}

/** Whether any of the features is on. */
export const hasTrafficLabel = (settings: TrafficSettings): boolean =>
  Object.values(settings).some(Boolean)

const maxSteps = 20

function parseSteps(value: string): CanaryStep[] | null {
  const steps: CanaryStep[] = []
  for (const part of (value === 'auto' ? '10%:2m,50%:2m' : value).split(',')) {
    const [, digits, time] = /^(\d{1,3})%(?::(\S+))?$/.exec(part.trim()) ?? []
    const percent = Number(digits)
    const durationMs = time === undefined ? null : parsePeriod(time)
    const isInOrder = percent >= (steps.at(-1)?.percent ?? 0) && percent <= 100
    if (!isInOrder || (time !== undefined && durationMs === null)) return null
    if (steps.push({ percent, durationMs }) > maxSteps) return null
  }
  return steps
}

function parseChecks(value: string): CanarySettings['checks'] | null {
  const sorted = value.replaceAll(' ', '').split(',').sort().join(',')
  return canaryChecks.find((checks) => checks === sorted) ?? null
}

/** A duration of at least a second, in milliseconds. */
function parsePeriod(value: string): number | null {
  const durationMs = parseGoDuration(value, { allowDays: true })
  return durationMs !== null && durationMs >= 1000 && Number.isFinite(durationMs)
    ? durationMs
    : null
}

function parseRange(value: string): Pick<ScaleSettings, 'min' | 'max'> | null {
  const [, min = 0, max = 0] = /^(\d+)-(\d+)$/.exec(value)?.map(Number) ?? []
  return min >= 1 && min <= max && max <= maxReplicas ? { min, max } : null
}

function parseAmount(value: string): number | null {
  return /^\d{1,9}(?:\.\d+)?$/.test(value) && Number(value) > 0 ? Number(value) : null
}

/** Returns cores, or for a percentage a share. */
function parseCpu(value: string): number | null {
  if (!value.endsWith('%')) return parseAmount(value)
  const percent = parseAmount(value.slice(0, -1))
  return percent !== null && percent <= 100 ? percent / 100 : null
}

function parseSwitch(value: string): boolean | null {
  return value === 'true' || value === 'false' ? value === 'true' : null
}

function parseNames(value: string): string[] | null {
  return parseList(value, /^\w[\w-]*$/)
}

function parsePaths(value: string): string[] | null {
  return parseList(value, /^\/[!-~]*$/)
}

const maxListItems = 32

function parseList(value: string, pattern: RegExp): string[] | null {
  const items = value.split(',').map((item) => item.trim())
  return items.length <= maxListItems && items.every((item) => pattern.test(item)) ? items : null
}
