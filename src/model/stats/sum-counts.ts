// Field-by-field arithmetic on series of counters, whatever their fields are.

/** A set of counters and gauges: an id plus fields that are numbers or arrays of numbers. */
export type Series = { readonly id: string }

/**
 * The largest value that is accepted for a figure from another process. No sum or product of a few
 * such figures is infinite.
 */
export const maxFigure: number = 2 ** 64

/** Whether all numbers of a series are from 0 to `maxFigure`. A `deltaOf` is not if a counter fell. */
export const isInRange = (count: Series): boolean => Object.values(count).every(isFigure)

const isFigure = (value: unknown): boolean =>
  Array.isArray(value)
    ? value.every(isFigure)
    : typeof value !== 'number' || (value >= 0 && value <= maxFigure)

/**
 * Adds two series of the same shape, field by field and element by element. It keeps the left id.
 */
export function addCounts<Count extends Series>(left: Count, right: Count): Count {
  return mapFields(left, (name, value) => add(value, right[name]))
}

/** Returns the series with its gauges set to zero, for a source whose connections are gone. */
export function zeroGauges<Count extends Series>(count: Count): Count {
  return mapFields(count, (name, value) => (isGauge(name) ? 0 : value))
}

/** Returns the increase of each counter since `previous`. Gauges keep their current value. */
export function deltaOf<Count extends Series>(current: Count, previous: Count | undefined): Count {
  if (previous === undefined) return current
  return mapFields(current, (name, value) =>
    isGauge(name) ? value : add(value, negate(previous[name])),
  )
}

/** Merges the series that have the same id. */
export function sumById<Count extends Series>(counts: readonly Count[]): Count[] {
  const byId = Map.groupBy(counts, (count) => count.id)
  return [...byId.values()].map((series) => series.reduce(addCounts))
}

/**
 * Whether a field is a gauge. Gauges go up and down. All other fields are counters, which only
 * increase.
 */
const isGauge = (name: PropertyKey): boolean => name === 'open' || name === 'inFlight'

/** Whether a gauge of the series is above zero. */
export const hasOpenWork = (count: Series & { open?: number; inFlight?: number }): boolean =>
  (count.open ?? 0) + (count.inFlight ?? 0) > 0

function mapFields<Count extends Series>(
  count: Count,
  map: (name: keyof Count, value: unknown) => unknown,
): Count {
  const fields = Object.entries(count).map(([name, value]) => [
    name,
    map(name as keyof Count, value),
  ])
  return Object.fromEntries(fields) as Count
}

function add(left: unknown, right: unknown): unknown {
  if (typeof left === 'number' && typeof right === 'number') return left + right
  if (!Array.isArray(left) || !Array.isArray(right)) return left
  return left.map((value: number, at) => value + Number(right[at] ?? 0))
}

function negate(value: unknown): unknown {
  if (typeof value === 'number') return -value
  return Array.isArray(value) ? value.map((each: number) => -each) : value
}
