import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

/** Seeds that once made a randomized test fail, by the name of the test. */
type FailedSeeds = Readonly<Record<string, readonly number[]>>

const path = join(import.meta.dirname, '../failed-seeds.json')
const read = (): FailedSeeds => JSON.parse(readFileSync(path, 'utf8')) as FailedSeeds

/** The first seed of this run: 1, or the new one that `npm run test:long` picked. */
export const firstSeed: number = Number(process.env['MESH_SEED'] ?? '1')

/** The seeds that every run of the test `name` replays. */
export const failedSeeds = (name: string): readonly number[] => read()[name] ?? []

/** Adds a new seed to `test/failed-seeds.json`. Commit that file together with the fix. */
export function recordFailedSeed(name: string, seed: number): void {
  // Every run repeats the default seeds anyway.
  if (firstSeed === 1) return
  const seeds = [...new Set([...failedSeeds(name), seed])]
  writeFileSync(path, `${JSON.stringify({ ...read(), [name]: seeds }, null, 2)}\n`)
}
