import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import type { MemberState } from '#mesh/membership/types.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import { waitFor } from '#test/support/eventually.ts'
import { RealNodes } from '#test/mesh/node/real-nodes.ts'

test('rotates the gossip key in three steps without rejecting a packet', async () => {
  await using nodes = new RealNodes()
  const manager = await nodes.bootstrap()
  const worker = await nodes.join(2, 'worker')
  const away = await nodes.join(3, 'worker')
  const all = [manager, worker]
  const ringOf = (number: number): readonly string[] => {
    const file = readFileSync(join(nodes.dir, String(number), 'members.json'), 'utf8')
    return (JSON.parse(file) as { gossipKeys: string[] }).gossipKeys
  }
  const [old] = ringOf(1)
  assert.ok(old !== undefined)
  await waitFor('the worker has the catalog', () => worker.view.list('node').length === 3)
  await away.stop()

  const states = new Set<MemberState>()
  for (const { node } of all) {
    node.watchMembers((members) => {
      for (const { id, state } of members) if (id !== away.node.self) states.add(state)
    })
  }
  const refusedBefore = all.map(({ node }) => node.packetCounters.refused)
  assert.equal((await manager.node.rotateGossipKey()).kind, 'applied')
  const rings: number[] = []
  for (const length of [2, 2, 1]) {
    await waitFor(`all nodes have the keyring of step ${rings.length + 1}`, () => {
      const known = all.map(({ view }) => meshPolicy.gossipKeys(view)?.join())
      const isNext = meshPolicy.gossipKeys(worker.view)?.length === length
      const isSaved = known[0] === known[1] && ringOf(1).join() === known[0]
      const isFresh = rings.length !== 1 || ringOf(2)[0] !== old
      return isNext && isSaved && isFresh && ringOf(2).join() === known[0]
    })
    rings.push(length)
    const receivedBefore = worker.node.packetCounters.received
    await waitFor(
      'gossip continues',
      () => worker.node.packetCounters.received > receivedBefore + 4,
    )
    // Advances the wall clock, so that the next step is due.
    nodes.offsetMs += 20_000
  }
  assert.ok(ringOf(1).length === 1 && ringOf(1)[0] !== old)
  const refused = all.map(({ node }, at) => node.packetCounters.refused - (refusedBefore[at] ?? 0))
  assert.deepEqual(refused, [0, 0])
  assert.deepEqual([...states], ['alive'])

  // A node that missed the whole rotation connects over TCP and receives the new key.
  assert.deepEqual(ringOf(3), [old])
  const returned = await nodes.start(3)
  await waitFor('node 3 has the new key', () => ringOf(3).join() === ringOf(1).join())
  const receivedBefore = returned.node.packetCounters.received
  await waitFor(
    'node 3 receives gossip',
    () => returned.node.packetCounters.received > receivedBefore + 4,
  )
})
