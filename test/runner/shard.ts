import { needsHost, type Job } from './plan.ts'
import { recordedSeconds } from './times.ts'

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

/** The time that is assumed for a job without a recorded time. Most jobs that need no host are unit tests. */
const defaultSeconds = { onHost: 120, other: 5 }
const secondsOf = ({ name }: Job): number =>
  recordedSeconds[name] ?? (needsHost(name) ? defaultSeconds.onHost : defaultSeconds.other)

/**
 * Returns the jobs of one shard. Each job goes, the slowest first, to the shard with the least time so
 * far, so every machine computes the same shards and they take about equally long.
 */
export function jobsOfShard(jobs: readonly Job[], { index, count }: TestShard): Set<Job> {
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
