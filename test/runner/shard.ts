import { needsHost, type Job } from './plan.ts'
import { recordedSeconds, secondsOfJob, type TestTimes } from './times.ts'

/** Part `index` of `count`, from 1. */
export interface TestShard {
  readonly index: number
  readonly count: number
}

/** Parses `I/N`. Returns null unless 1 ≤ I ≤ N ≤ 99. */
export function parseShard(text: string): TestShard | null {
  const [, index = 0, count = 0] = /^(\d\d?)\/(\d\d?)$/.exec(text)?.map(Number) ?? []
  return index >= 1 && index <= count ? { index, count } : null
}

/** The time that is assumed for a file without a recorded time. Most files that need no host are unit tests. */
const defaultSeconds = ({ name }: Job): number => (needsHost(name) ? 120 : 1)

/**
 * Returns the jobs of one shard. Each job goes, the slowest first, to the shard with the least time so
 * far, so every machine computes the same shards and they take about equally long.
 */
export function jobsOfShard(
  jobs: readonly Job[],
  { index, count }: TestShard,
  times: TestTimes = recordedSeconds,
): Set<Job> {
  const secondsOf = (job: Job): number => secondsOfJob(job, times, defaultSeconds(job))
  const totals = Array<number>(count).fill(0)
  const chosen = new Set<Job>()
  for (const job of jobs.toSorted((a, b) => secondsOf(b) - secondsOf(a))) {
    const least = Math.min(...totals)
    const at = totals.indexOf(least)
    totals[at] = least + secondsOf(job)
    if (at === index - 1) chosen.add(job)
  }
  return chosen
}
