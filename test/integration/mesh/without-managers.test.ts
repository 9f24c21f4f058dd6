import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Json } from '#mesh/base/json.ts'
import type { Member } from '#mesh/membership/types.ts'
import { waitFor } from '#test/support/eventually.ts'
import { RealNodes, type RealNode } from '#test/mesh/node/real-nodes.ts'

/** Returns live maps of the member states and records that the node sees. */
function observe({ node }: RealNode) {
  const members = new Map<string, Member['state']>()
  const records = new Map<string, Json>()
  node.watchMembers((changed) => {
    for (const { id, state } of changed) members.set(id, state)
  })
  node.watchRecords((changed) => {
    for (const { node: by, key, value } of changed) records.set(`${by} ${key}`, value)
  })
  return { members, records }
}

test('a worker that restarts without any manager has its catalog and receives gossip', async () => {
  await using nodes = new RealNodes()
  const manager = await nodes.bootstrap()
  const second = await nodes.join(2, 'worker')
  const third = await nodes.join(3, 'worker')
  await waitFor('node 2 knows all nodes', () => second.view.list('node').length === 3)
  assert.ok(second.node.isCurrent)
  const known = second.view.index
  await second.stop()
  await manager.stop()

  const restarted = await nodes.start(2)
  assert.equal(restarted.view.list('node').length, 3)
  assert.ok(restarted.view.index <= known && restarted.view.index > 0)
  assert.ok(!restarted.node.isCurrent, 'the catalog was loaded from disk')
  assert.equal(restarted.node.role, 'worker')
  const { members, records } = observe(restarted)
  third.node.publish('task/x', { state: 'running' })
  await waitFor('the record of node 3 arrives', () => records.has(`${third.node.self} task/x`))
  await waitFor('the manager is no longer alive', () => {
    return members.get(manager.node.self) !== 'alive' && members.get(third.node.self) === 'alive'
  })
  third.node.publish('task/x', null)
  await waitFor('the deletion arrives', () => {
    return records.get(`${third.node.self} task/x`) === null
  })

  // The worker resumes its feed when a manager returns.
  await nodes.start(1)
  await waitFor('the catalog is current', () => restarted.node.isCurrent)
})

test('a manager that restarts without a quorum has its catalog and receives gossip', async () => {
  await using nodes = new RealNodes()
  const first = await nodes.bootstrap()
  const second = await nodes.join(2, 'manager')
  const third = await nodes.join(3, 'manager')
  const worker = await nodes.join(4, 'worker')
  await waitFor('every node lists all nodes', () =>
    [first, second, third, worker].every(({ view }) => view.list('node').length === 4),
  )
  await third.stop()
  await second.stop()
  await first.stop()

  const restarted = await nodes.start(1)
  assert.equal(restarted.view.list('node').length, 4)
  const { members, records } = observe(restarted)
  worker.node.publish('task/x', { state: 'running' })
  await waitFor('the record of the worker arrives', () => records.has(`${worker.node.self} task/x`))
  assert.equal(restarted.node.leader().leader, null)
  assert.ok(!restarted.node.isCurrent)
  await worker.stop()
  await waitFor('the stopped worker is no longer alive', () => {
    return members.get(worker.node.self) !== 'alive'
  })
})
