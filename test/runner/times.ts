// The seconds that the slower test files take on two cores. They order the jobs, and size the shards.
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

const path = join(import.meta.dirname, 'times.json')

/** By the name of a job. */
export const recordedSeconds = JSON.parse(readFileSync(path, 'utf8')) as Readonly<
  Record<string, number>
>

/** Adds or replaces times, for `--record-times`. */
export function recordSeconds(measured: Readonly<Record<string, number>>): void {
  const entries = Object.entries({ ...recordedSeconds, ...measured })
  const sorted = entries.toSorted(([a], [b]) => (a < b ? -1 : 1))
  writeFileSync(path, `${JSON.stringify(Object.fromEntries(sorted), null, 2)}\n`)
}
