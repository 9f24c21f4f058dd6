import assert from 'node:assert/strict'
import { test } from 'node:test'
import { failedSeeds, firstSeed, recordFailedSeed } from '../support/failed-seeds.ts'
import { RegisterChecker } from './raft/register-checker.ts'
import { RaftSearch, simulateRaft } from './raft/simulation.ts'

const seeds = Number(process.env['MESH_SIM_RAFT_SEEDS'] ?? 5)

test('simulated clusters keep all invariants under faults, and recover afterwards', async () => {
  const search = new RaftSearch({ firstSeed, seeds, cpuSeconds: Infinity, failuresWanted: 1 })
  await search.run()
  const [failed] = search.failed
  const seed = failed?.seed ?? 0
  if (failed !== undefined) recordFailedSeed('raft', seed)
  assert.deepEqual(
    failed?.violations ?? [],
    [],
    `replay with: npm run sim -- --only --seed ${seed}`,
  )
  assert.ok(search.elections > search.seeds * 10, `${search.elections} elections`)
  assert.ok(search.faults.total > search.seeds * 200, `${search.faults.total} faults`)
  assert.ok(search.operations > search.seeds * 100, `${search.operations} operations`)
})

for (const seed of failedSeeds('raft')) {
  test(`seed ${seed}, which once failed, passes`, async () => {
    assert.deepEqual((await simulateRaft(seed)).violations, [])
  })
}

test('a seed is deterministic, and different seeds differ', async () => {
  const shortMs = 40_000
  const once = await simulateRaft(7, shortMs)
  const again = await simulateRaft(7, shortMs)
  const other = await simulateRaft(8, shortMs)
  assert.equal(once.trace, again.trace)
  assert.deepEqual(once.faults.entries(), again.faults.entries())
  assert.notEqual(once.trace, other.trace)
})

test('the register checker detects a stale read, a reordered write and two values of one version', () => {
  const valid = violatedRules((checker) => {
    const early = checker.begin('k')
    checker.onWrite(checker.begin('k'), 5, 'x')
    // This read began before the write ended, so either value is valid.
    checker.onRead(early, 3, 'w')
    checker.onRead(checker.begin('k'), 5, 'x')
  })
  assert.deepEqual(valid, [])
  const stale = violatedRules((checker) => {
    checker.onWrite(checker.begin('k'), 5, 'x')
    checker.onRead(checker.begin('k'), 3, 'w')
  })
  assert.deepEqual(stale, ['linearizable reads'])
  const early = violatedRules((checker) => {
    checker.onRead(checker.begin('k'), 5, 'x')
    checker.onWrite(checker.begin('k'), 4, 'y')
  })
  assert.deepEqual(early, ['linearizable writes'])
  const twice = violatedRules((checker) => {
    checker.onWrite(checker.begin('k'), 5, 'x')
    checker.onRead(checker.begin('k'), 5, 'y')
  })
  assert.deepEqual(twice, ['one value per version'])
})

/** Returns the rules that a history violates. */
function violatedRules(playHistory: (checker: RegisterChecker) => void): string[] {
  const rules: string[] = []
  playHistory(new RegisterChecker((rule) => rules.push(rule)))
  return rules
}
