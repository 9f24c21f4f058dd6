// The seconds that each test file takes on two cores. They order the jobs, and size the shards.
// Times are kept by file and not by job, because a new file changes the members of a batch.
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

const path = join(import.meta.dirname, 'times.json')

/** Seconds by the path of a test file, followed by the variant of its run. */
export type TestTimes = Readonly<Record<string, number>>

/** The fields of a job that identify its times. */
interface TimedJob {
  readonly files: readonly string[]
  readonly variant: string
}

interface MeasuredJob {
  readonly job: TimedJob
  readonly seconds: number
  readonly rootSeconds: Readonly<Record<string, number>>
}

export const recordedSeconds = JSON.parse(readFileSync(path, 'utf8')) as TestTimes

/** Returns the time of a job: the sum over its files, with `defaultSeconds` for a file without a time. */
export const secondsOfJob = (
  { files, variant }: TimedJob,
  times: TestTimes,
  defaultSeconds = 0,
): number => files.reduce((sum, file) => sum + (times[file + variant] ?? defaultSeconds), 0)

/** Divides the time of a job among its files. Each gets its own suite's time, and an equal share of the start-up. */
export function secondsByFile({ job, seconds, rootSeconds }: MeasuredJob): [string, number][] {
  const ownSeconds = (file: string): number => rootSeconds[file] ?? 0
  const sharedSeconds = job.files.reduce((rest, file) => rest - ownSeconds(file), seconds)
  const share = sharedSeconds / job.files.length
  return job.files.map((file) => [file + job.variant, ownSeconds(file) + share])
}

/** Whether two runs of unchanged tests could differ by this much. */
const isNoise = (recorded: number, measured: number): boolean =>
  Math.abs(measured - recorded) <= Math.max(0.5, recorded / 4)

const roundUp = (seconds: number): number =>
  seconds < 10 ? Math.ceil(seconds * 10) / 10 : Math.ceil(seconds)

/** Returns `recorded` with the times that are new or have really changed, and only with the times of `testFiles`. */
export function mergeTimes(
  recorded: TestTimes,
  measured: TestTimes,
  testFiles: readonly string[],
): TestTimes {
  const merged = { ...recorded }
  for (const [name, seconds] of Object.entries(measured)) {
    const before = recorded[name]
    if (before === undefined || !isNoise(before, seconds)) merged[name] = roundUp(seconds)
  }

  const exists = (name: string): boolean => testFiles.includes(name.replace(/ .*/, ''))
  const entries = Object.entries(merged).filter(([name]) => exists(name))
  return Object.fromEntries(entries.toSorted(([a], [b]) => (a < b ? -1 : 1)))
}

/** Updates `times.json` with the times of these jobs, for `--record-times`. */
export function recordSeconds(jobs: readonly MeasuredJob[], testFiles: readonly string[]): void {
  const measured = Object.fromEntries(jobs.flatMap(secondsByFile))
  const merged = mergeTimes(recordedSeconds, measured, testFiles)
  writeFileSync(path, `${JSON.stringify(merged, null, 2)}\n`)
}
