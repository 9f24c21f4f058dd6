import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LocalMeshNode } from '#mesh/node/local-mesh-node.ts'
import { waitFor } from '#test/support/eventually.ts'
import { RealNodes } from '#test/mesh/node/real-nodes.ts'

function aliveCount(node: LocalMeshNode): number {
  let alive = 0
  node.watchMembers((members) => {
    alive = members.filter(({ state }) => state === 'alive').length
  })()
  return alive
}

function serviceIds(node: LocalMeshNode): string[] {
  let found: string[] = []
  node.watchCatalog((delta) => {
    found = delta.upserts.filter(({ kind }) => kind === 'service').map(({ id }) => id)
  })()
  return found
}

test('nodes bootstrap, join, replicate and restart as one cluster', async () => {
  await using cluster = new RealNodes()
  const { node: first } = await cluster.bootstrap()
  const { node: second } = await cluster.join(2, 'manager')
  const { node: third } = await cluster.join(3, 'manager')
  const { node: worker } = await cluster.join(4, 'worker')
  assert.deepEqual(
    [first, second, third, worker].map(({ role }) => role),
    ['manager', 'manager', 'manager', 'worker'],
  )
  for (const node of [first, second, third, worker]) {
    await waitFor('the node sees four alive members', () => aliveCount(node) === 4)
  }

  await waitFor('a follower knows the leader', () => second.leader().leader !== null)
  const result = await second.propose([
    {
      kind: 'create',
      object: {
        kind: 'service',
        id: 'web',
        claims: [],
        body: {
          Spec: { Name: 'web', TaskTemplate: { ContainerSpec: { Image: 'web' } } },
          Endpoint: {},
          SpecVersion: { Index: 1 },
        },
      },
    },
  ])
  assert.equal(result.kind, 'applied')
  for (const node of [first, second, third, worker]) {
    await waitFor('the node has the service', () => serviceIds(node).includes('web'))
  }
  await assert.rejects(worker.propose([]), /raft\/not-a-manager/)

  const keys: string[] = []
  worker.watchRecords((records) => keys.push(...records.map(({ key }) => key)))
  first.publish('task/1', { state: 'running' })
  await waitFor('a record reaches the worker', () => keys.includes('task/1'))

  await cluster.get(2).stop()
  const { node: back } = await cluster.start(2)
  assert.equal(back.self, second.self)
  await waitFor(
    'node 2 has rejoined',
    () => serviceIds(back).includes('web') && aliveCount(first) === 4,
  )
})
