// Field-by-field arithmetic on series of counters, whatever their fields are.

/** An id plus fields that are numbers or arrays of numbers. */
export type Series = { readonly id: string }

/**
 * Adds two series of the same shape, field by field and element by element. It keeps the left id.
 */
export function addCounts<Count extends Series>(left: Count, right: Count): Count {
  const rightFields = new Map<string, unknown>(Object.entries(right))
  const sums = Object.entries(left).map(([name, value]) => [
    name,
    add(value, rightFields.get(name)),
  ])
  return Object.fromEntries(sums) as Count
}

/** Returns the series with its gauges set to zero, for a source whose connections are gone. */
export function zeroGauges<Count extends Series>(count: Count): Count {
  const closed = Object.entries(count).map(([name, value]) => [name, isGauge(name) ? 0 : value])
  return Object.fromEntries(closed) as Count
}

/** Returns the increase of each counter since `previous`. Gauges keep their current value. */
export function deltaOf<Count extends Series>(current: Count, previous: Count | undefined): Count {
  if (previous === undefined) return current
  const previousFields = new Map<string, unknown>(Object.entries(previous))
  const delta = Object.entries(current).map(([name, value]) => [
    name,
    isGauge(name) ? value : add(value, negate(previousFields.get(name))),
  ])
  return Object.fromEntries(delta) as Count
}

/** Merges the series that have the same id. */
export function sumById<Count extends Series>(counts: readonly Count[]): Count[] {
  const byId = Map.groupBy(counts, (count) => count.id)
  return [...byId.values()].map((series) => series.reduce(addCounts))
}

/** Gauges go up and down. All other fields are counters, which only increase. */
const isGauge = (name: string): boolean => name === 'open' || name === 'inFlight'

function add(left: unknown, right: unknown): unknown {
  if (typeof left === 'number' && typeof right === 'number') return left + right
  if (!Array.isArray(left) || !Array.isArray(right)) return left
  return left.map((value: number, at) => value + Number(right[at] ?? 0))
}

function negate(value: unknown): unknown {
  if (typeof value === 'number') return -value
  return Array.isArray(value) ? value.map((each: number) => -each) : value
}
