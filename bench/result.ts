/** One result of a benchmark. */
export interface Result {
  readonly name: string
  readonly value: number
  readonly unit: string
  /** The run fails if the value misses this target. Without a target, the value is only printed. */
  readonly target?: { readonly atMost: number } | { readonly atLeast: number }
  /** The distribution of the samples, and other context. */
  readonly spread?: string
}

export function isMissed({ value, target }: Result): boolean {
  if (target === undefined) return false
  return 'atMost' in target ? !(value <= target.atMost) : !(value >= target.atLeast)
}

export function formatResult(result: Result): string {
  const { name, value, unit, target, spread } = result
  const parts = [`${name}: ${formatNumber(value)} ${unit}`]
  if (target !== undefined) {
    parts.push(`target ${formatTarget(target)}: ${isMissed(result) ? 'MISSED' : 'met'}`)
  }
  if (spread !== undefined) parts.push(spread)
  return parts.join('; ')
}

export const formatTarget = (target: NonNullable<Result['target']>): string =>
  'atMost' in target ? `≤ ${target.atMost}` : `≥ ${target.atLeast}`

/** Adds up the failed requests of meshd's proxies, and names each proxy that had any. */
export function failuresOf(counts: readonly (readonly [proxy: string, failed: number])[]): Result {
  const failures = counts.filter(([, failed]) => failed !== 0)
  const ours = failures.filter(([proxy]) => proxy.startsWith('meshd'))
  return {
    name: 'failed by meshd',
    value: ours.reduce((sum, [, failed]) => sum + failed, 0),
    unit: 'requests',
    target: { atMost: 0 },
    ...(failures.length > 0 && { spread: failures.map((each) => each.join(' ')).join(', ') }),
  }
}

/** Returns the smallest sample that at least `fraction` of the samples do not exceed. */
export function quantile(samples: readonly number[], fraction: number): number {
  const sorted = samples.toSorted((a, b) => a - b)
  const at = Math.max(0, Math.ceil(fraction * sorted.length) - 1)
  return sorted[at] ?? Number.NaN
}

/** Returns one ratio per round. The two samples of a round were taken within seconds. */
export const ratiosOf = (ours: readonly number[], theirs: readonly number[]): number[] =>
  ours.map((each, round) => each / (theirs[round] ?? Number.NaN))

export function formatSpread(samples: readonly number[]): string {
  const [low, mid, high] = [0, 0.5, 1].map((fraction) => formatNumber(quantile(samples, fraction)))
  return `${samples.length} samples, ${low} … ${mid} … ${high}`
}

export function formatNumber(value: number): string {
  const digits = Math.abs(value) >= 100 ? 0 : Math.abs(value) >= 10 ? 1 : 2
  return value.toFixed(digits)
}
