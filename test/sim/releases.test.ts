import assert from 'node:assert/strict'
import { test } from 'node:test'
import { failedSeeds, firstSeed, recordFailedSeed } from '../support/failed-seeds.ts'
import { ReleaseSearch, simulateReleases } from './releases/simulation.ts'

const seeds = Number(process.env['MESH_SIM_RELEASE_SEEDS'] ?? 5)

test('a stack is one set of one release after deploys, rollbacks, changes by hand and faults', async () => {
  const search = new ReleaseSearch({ firstSeed, seeds, cpuSeconds: Infinity, failuresWanted: 1 })
  await search.run()
  const [failed] = search.failed
  if (failed !== undefined) recordFailedSeed('releases', failed.seed)
  assert.deepEqual(
    failed?.violations ?? [],
    [],
    `replay with: npm run sim -- --releases --only --seed ${failed?.seed}`,
  )

  const ends = new Map(search.ends.entries())
  for (const end of [
    'deploy succeeded',
    'deploy went back',
    'deploy replaced',
    'rollback succeeded',
  ]) {
    assert.ok(ends.has(end), `no ${end}`)
  }
  assert.ok(new Map(search.faults.entries()).has('large release'), 'no large release')
  assert.ok(search.elections > seeds * 2, `${search.elections} elections`)
})

for (const seed of failedSeeds('releases')) {
  test(`seed ${seed}, which once failed, passes`, async () => {
    assert.deepEqual((await simulateReleases(seed)).violations, [])
  })
}

test('a run is determined by its seed', async () => {
  const shortMs = 20_000
  const once = await simulateReleases(7, shortMs)
  const again = await simulateReleases(7, shortMs)
  assert.equal(once.trace, again.trace)
  assert.deepEqual(once.faults.entries(), again.faults.entries())
})
