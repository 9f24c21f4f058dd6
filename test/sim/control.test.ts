import assert from 'node:assert/strict'
import { test } from 'node:test'
import { failedSeeds, firstSeed, recordFailedSeed } from '../support/failed-seeds.ts'
import { ControlSearch, trafficFaultsMs, TrafficSearch } from './control/control-search.ts'
import { simulateControl } from './control/simulation.ts'

const seeds = Number(process.env['MESH_SIM_CONTROL_SEEDS'] ?? 3)

test('leaders, agents and engines keep the invariants under faults, and converge', async () => {
  const search = new ControlSearch({ firstSeed, seeds, cpuSeconds: Infinity, failuresWanted: 1 })
  await search.run()
  const [failed] = search.failed
  if (failed !== undefined) recordFailedSeed('control', failed.seed)
  assert.deepEqual(
    failed?.violations ?? [],
    [],
    `replay with: npm run sim -- --control --only --seed ${failed?.seed}`,
  )
  assert.equal(search.seeds, seeds)
  assert.ok(search.passes > seeds * 100, `${search.passes} passes`)
  assert.ok(search.starts > seeds * 30, `${search.starts} containers`)
  assert.ok(search.handovers > 0, `${search.handovers} starts on earlier data`)
  assert.ok(search.backups > 0, `${search.backups} backups of stopped volumes`)
  assert.ok(search.elections > seeds * 3, `${search.elections} elections`)
  assert.ok(search.faults.total > seeds * 50, `${search.faults.total} faults`)
})

for (const seed of failedSeeds('control')) {
  test(`seed ${seed}, which once failed, passes`, async () => {
    assert.deepEqual((await simulateControl(seed)).violations, [])
  })
}

test('canaries, sleep and autoscaling keep their invariants under faults and new leaders', async () => {
  const count = Math.ceil(seeds / 3)
  const kinds = [
    'canary-promoted',
    'canary-failed',
    'sleep',
    'wake',
    'scale-up',
    'scale-down',
  ] as const
  let undecided = [...kinds]

  // Any change of timing gives a seed another course, in which a kind of decision may not come up.
  for (let round = 0; round < 4 && undecided.length > 0; round++) {
    const search = new TrafficSearch({
      firstSeed: firstSeed + round * count,
      seeds: count,
      cpuSeconds: Infinity,
      failuresWanted: 1,
    })
    await search.run()
    const [failed] = search.failed
    if (failed !== undefined) recordFailedSeed('traffic', failed.seed)
    assert.deepEqual(
      failed?.violations ?? [],
      [],
      `replay with: npm run sim -- --traffic --only --seed ${failed?.seed}`,
    )
    assert.ok(search.elections > count * 3, `${search.elections} elections`)
    undecided = undecided.filter((kind) => !search.decisions.has(kind))
  }
  assert.deepEqual(undecided, [], 'these decisions were never made')
})

for (const seed of failedSeeds('traffic')) {
  test(`seed ${seed} with traffic, which once failed, passes`, async () => {
    assert.deepEqual((await simulateControl(seed, trafficFaultsMs, 'traffic')).violations, [])
  })
}

test('a run is determined by its seed', async () => {
  const shortMs = 40_000
  const once = await simulateControl(7, shortMs)
  const again = await simulateControl(7, shortMs)
  const other = await simulateControl(8, shortMs)
  assert.equal(once.trace, again.trace)
  assert.deepEqual(once.faults.entries(), again.faults.entries())
  assert.notEqual(once.trace, other.trace)
})
