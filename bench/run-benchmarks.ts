// Runs benchmarks in sequence, prints their results, and decides the exit code.
import { fork } from 'node:child_process'
import { on } from 'node:events'
import { loadavg } from 'node:os'
import { formatResult, isMissed, type Result } from './result.ts'

/** A benchmark that measures its rows one after another yields each result as soon as it is known. */
export type BenchRun = () => Promise<readonly Result[]> | AsyncIterable<Result>

/** What a benchmark has measured. It is not whole if the benchmark failed, or had no result. */
export interface BenchOutcome {
  readonly results: readonly Result[]
  readonly isWhole: boolean
}

export const exitCodes = { met: 0, missed: 1, notRun: 2 } as const

/**
 * Runs the benchmarks, unless the machine lacks something that any of them needs. One that fails
 * keeps the results that it had, and the next still runs.
 *
 * @param missing - The lines of `explainMissing`.
 * @param onEnd - Called after each benchmark.
 * @returns The exit code. It is 0 only if every benchmark is whole, and none misses its target.
 */
export async function runBenchmarks(
  benchmarks: ReadonlyMap<string, BenchRun>,
  missing: readonly string[],
  print: (line: string) => void,
  onEnd?: (name: string, outcome: BenchOutcome) => void,
): Promise<number> {
  const printList = (title: string, lines: readonly string[]): void => {
    if (lines.length > 0) print([title, ...lines].join('\n  '))
  }
  printList('no benchmark was run:', missing)
  if (missing.length > 0) return exitCodes.notRun
  const missed: Result[] = []
  const unmeasured: string[] = []
  for (const [name, measure] of benchmarks) {
    const load = loadavg().map((each) => each.toFixed(1))
    print(`${name} (load average before: ${load.join(' ')})`)
    const outcome = await runOne(measure, print)
    missed.push(...outcome.results.filter(isMissed))
    if (!outcome.isWhole) unmeasured.push(name)
    onEnd?.(name, outcome)
  }
  printList('missed:', missed.map(formatResult))
  printList('not measured:', unmeasured)
  if (unmeasured.length > 0) return exitCodes.notRun
  return missed.length > 0 ? exitCodes.missed : exitCodes.met
}

async function runOne(measure: BenchRun, print: (line: string) => void): Promise<BenchOutcome> {
  const startedMs = performance.now()
  const results: Result[] = []
  try {
    for await (const result of await measure()) {
      print(`  ${formatResult(result)}`)
      results.push(result)
    }
    if (results.length === 0) throw new Error('it has no result; see --rows')
  } catch (error) {
    print(`  failed: ${error instanceof Error ? error.message : String(error)}`)
    return { results, isWhole: false }
  }
  print(`  took ${Math.round((performance.now() - startedMs) / 1000)} s`)
  return { results, isWhole: true }
}

/**
 * Runs a script that sends its results to its parent, and yields them. A crash of the script ends only its
 * own benchmark, and its heap does not disturb the next.
 *
 * @throws Error unless the script exits with 0.
 */
export async function* resultsOfProcess(
  script: string,
  args: readonly string[],
): AsyncIterable<Result> {
  // JSON would turn NaN into null, which meets every upper limit.
  const child = fork(script, args, { serialization: 'advanced' })
  for await (const [result] of on(child, 'message', { close: ['close'] })) yield result as Result
  if (child.exitCode !== 0) throw new Error(`it ended with ${child.signalCode ?? child.exitCode}`)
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
