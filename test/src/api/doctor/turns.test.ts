import assert from 'node:assert/strict'
import { test } from 'node:test'
import { askInTurns, orderTurns } from '#api/doctor/turns.ts'
import { sleep } from '#mesh/base/clock.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

const names = Array.from({ length: 100 }, (_, at) => `n${at + 1}x`)
const ids = names.map((name) => idOf(name))

/** Asks 100 nodes, and returns how many had a turn, and the most that probed at a time. */
async function askAll(durationMsOf: (at: number) => number) {
  const clock = new FakeClock()
  let probing = 0
  let mostProbing = 0
  const outcomes = askInTurns(ids, clock, async (id) => {
    mostProbing = Math.max(mostProbing, ++probing)
    await sleep(clock, durationMsOf(ids.indexOf(id)))
    probing--
  })
  await clock.run(110_000)
  assert.equal(probing, 0)
  return { asked: (await outcomes).size, mostProbing }
}

test('eight of 100 nodes probe at a time, and a hung node holds up no other', async () => {
  assert.deepEqual(await askAll((at) => (at === 3 ? 30_000 : 5000)), { asked: 100, mostProbing: 8 })
})

test('an overloaded cluster gets fewer probes, and the report comes in time', async () => {
  assert.deepEqual(await askAll(() => 30_000), { asked: 24, mostProbing: 8 })
})

test('this node and an absent node go first, and the others change their order', () => {
  const cluster = new FakeCluster()
  for (const name of names) cluster.addNode(name)
  cluster.setMember('n70x', 'dead')
  const random = new SeededRandom(1)
  const order = () => orderTurns(cluster.view, idOf('n50x'), random)

  assert.deepEqual(order().slice(0, 2), [idOf('n50x'), idOf('n70x')])
  assert.notDeepEqual(order(), order())
  assert.deepEqual(order().sort(), ids.toSorted())
})
