// Runs benchmarks in sequence, prints their results, and decides the exit code.
import { loadavg } from 'node:os'
import { formatResult, isMissed, type Result } from './result.ts'

/** A benchmark that measures its rows one after another yields each result as soon as it is known. */
export type BenchRun = () => Promise<readonly Result[]> | AsyncIterable<Result>

export const exitCodes = { met: 0, missed: 1, notRun: 2 } as const

/**
 * Runs the benchmarks, unless the machine lacks something that any of them needs.
 *
 * @param missing - The lines of `explainMissing`.
 * @returns The exit code. It is 0 only if every benchmark has results, and none misses its target.
 */
export async function runBenchmarks(
  benchmarks: ReadonlyMap<string, BenchRun>,
  missing: readonly string[],
  print: (line: string) => void,
): Promise<number> {
  const printList = (title: string, lines: readonly string[]): void => {
    if (lines.length > 0) print([title, ...lines].join('\n  '))
  }
  printList('no benchmark was run:', missing)
  if (missing.length > 0) return exitCodes.notRun
  const missed: Result[] = []
  const empty = new Set(benchmarks.keys())
  for (const [name, measure] of benchmarks) {
    const load = loadavg().map((each) => each.toFixed(1))
    print(`${name} (load average before: ${load.join(' ')})`)
    for await (const result of await measure()) {
      print(`  ${formatResult(result)}`)
      empty.delete(name)
      if (isMissed(result)) missed.push(result)
    }
  }
  printList('missed:', missed.map(formatResult))
  printList('without a result; see --rows:', [...empty])
  if (empty.size > 0) return exitCodes.notRun
  return missed.length > 0 ? exitCodes.missed : exitCodes.met
}

/** Says what a benchmark does next. It goes to standard error, so that standard output has only results. */
export function printProgress(text: string): void {
  console.error(`  [${Math.round(process.uptime())} s] ${text}`)
}

/** @param round - Counts from 1. Round 0 is a warm-up. */
export function printRound(round: number, rounds: number, row?: string): void {
  const step = round === 0 ? 'warm-up' : `round ${round} of ${rounds}`
  printProgress(row === undefined ? step : `${row}: ${step}`)
}
