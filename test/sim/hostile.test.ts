import assert from 'node:assert/strict'
import { test } from 'node:test'
import { firstSeed } from '../support/failed-seeds.ts'
import { fakeRecordSigner } from '../support/fakes/record-signer.ts'
import { HostileSearch, simulateHostileWorker } from './hostile/simulation.ts'

/** From seed 1 on, the clusters have two, three, four and five nodes in turn. */
const seeds = Number(process.env['MESH_SIM_HOSTILE_SEEDS'] ?? 2)

test("a worker's messages change no other node's address, state, tasks, routes, volumes or backups", async () => {
  const search = new HostileSearch({ firstSeed, seeds, cpuSeconds: Infinity, failuresWanted: 1 })
  await search.run()
  const [failed] = search.failed
  assert.deepEqual(failed?.violations ?? [], [], `seed ${failed?.seed}`)
  assert.ok(search.messages > seeds * 1000, `${search.messages} messages`)
})

// `test/long/planted-bugs.test.ts` plants more in the source.
test('the simulation finds a node that accepts any signature', async () => {
  const rules = new Set<string>()
  // A run ends in the second of its first violation, which may not show both.
  const hasBoth = (): boolean => rules.has('address') && rules.has('state')
  for (let seed = 2; seed < 20 && !hasBoth(); seed++) {
    const { violations } = await simulateHostileWorker(seed, (self, managers) => ({
      ...fakeRecordSigner(self, managers),
      isSignedBy: () => true,
    }))
    for (const { rule } of violations) rules.add(rule)
  }
  assert.ok(hasBoth(), [...rules].join())
})
