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

/** What the labels select. A feature that is off is null. */
export interface TrafficSettings {
  readonly canary: CanarySettings | null
}

export const canaryLabel = 'mesh.canary'
export const canaryCheckLabel = 'mesh.canary.check'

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
  return {
    canary: steps && { steps, checks: read(canaryCheckLabel, parseChecks) ?? 'errors,latency' },
  }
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
