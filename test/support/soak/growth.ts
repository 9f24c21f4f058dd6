// The soak test's check that memory stays level.

/** The figures of one minute, by names such as `heapBytes of n1 meshd-main.js 4711, thread main`. */
export interface UsageSample {
  readonly minute: number
  readonly figures: Readonly<Record<string, number>>
}

const maxRatio = 1.1
/** An action raises a figure for a while and a leak for good, so the least values of this many minutes are compared. */
const windowMinutes = 10

/**
 * Compares each figure at the end of a run with its value after a third of the run. A figure that
 * is in at most half of a window's samples is that of a short-lived process, and is left out.
 *
 * @returns A line for each figure, and whether it stayed level. One that has vanished did not.
 */
export function compareUsage(
  samples: readonly UsageSample[],
): { line: string; isLevel: boolean }[] {
  const lastMinute = samples.at(-1)?.minute ?? 0
  const early = samples.filter(
    ({ minute }) => Math.abs(minute - lastMinute / 3) <= windowMinutes / 2,
  )
  const late = samples.filter(({ minute }) => minute >= lastMinute - windowMinutes)
  if (early.length === 0) return [{ line: 'nothing was measured', isLevel: false }]

  const names = new Set(early.flatMap(({ figures }) => Object.keys(figures)))
  return [...names].flatMap((name) => {
    const before = leastOf(early, name)
    const after = leastOf(late, name)
    if (before === undefined) return []
    const isLevel = after !== undefined && after <= before * maxRatio
    return { line: `${name}: ${before} → ${after ?? 'gone'}`, isLevel }
  })
}

function leastOf(samples: readonly UsageSample[], name: string): number | undefined {
  const values = samples.flatMap(({ figures }) => figures[name] ?? [])
  return values.length > samples.length / 2 ? Math.min(...values) : undefined
}
