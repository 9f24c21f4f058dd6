import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { NodeDescription } from '#model/docker.ts'
import { nodeById } from '#model/node.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

const gigabyte = 2 ** 30

/** Two tasks of 2 GiB each on `big`, and capacity for one of them on `other`. */
function createFullNode(): FakeCluster {
  const cluster = new FakeCluster()
  cluster.addNode('big', { memoryBytes: 4 * gigabyte })
  cluster.addService('db', {
    TaskTemplate: {
      ContainerSpec: { Image: 'db' },
      Resources: { Reservations: { MemoryBytes: 2 * gigabyte } },
      RestartPolicy: { Delay: 60e9 },
    },
    Mode: { Replicated: { Replicas: 2 } },
  })
  cluster.converge()
  cluster.addNode('other', { memoryBytes: 2 * gigabyte })
  cluster.converge()
  return cluster
}

/** Changes the record that the node `big` publishes. */
function publishRecord(
  cluster: FakeCluster,
  engineReady: boolean,
  change: Partial<NodeDescription>,
): void {
  const id = idOf('big')
  const record = cluster.nodeRecords.get(id)
  assert.ok(record !== undefined)
  const description = { ...record.description, ...change }
  cluster.nodeRecords.set(id, { ...record, engineReady, description })
}

const shrink = (cluster: FakeCluster): void =>
  publishRecord(cluster, true, { Resources: { NanoCPUs: 4e9, MemoryBytes: 3 * gigabyte } })

const runningNodes = (cluster: FakeCluster): string[] =>
  cluster.running.map(({ node }) => (node === idOf('big') ? 'big' : 'other')).toSorted()

test('keeps the oldest tasks that fit on a node that shrank, and reschedules the rest at once', () => {
  const cluster = createFullNode()
  const [oldest, newest] = cluster.tasks
  shrink(cluster)
  cluster.converge()
  assert.deepEqual(runningNodes(cluster), ['big', 'other'])
  assert.equal(cluster.task(oldest?.id ?? '')?.state, 'running')
  const { stopCause, body } = cluster.task(newest?.id ?? '') ?? {}
  assert.equal(stopCause, 'not-eligible')
  assert.equal(body?.Status.State, 'rejected')
  assert.equal(body?.Status.Err, 'assigned node no longer meets constraints')
})

test('does not enforce constraints on a paused node until it is active again', () => {
  const cluster = createFullNode()
  cluster.setAvailability('big', 'pause')
  shrink(cluster)
  cluster.converge()
  assert.deepEqual(runningNodes(cluster), ['big', 'big'])
  cluster.setAvailability('big', 'active')
  cluster.converge()
  assert.deepEqual(runningNodes(cluster), ['big', 'other'])
})

test('ignores the empty description of a node whose engine has not responded yet', () => {
  const cluster = createFullNode()
  const before = nodeById(cluster.catalog, idOf('big'))?.body.Description
  publishRecord(cluster, false, {
    Platform: { Architecture: '', OS: '' },
    Resources: { NanoCPUs: 0, MemoryBytes: 0 },
    Engine: { EngineVersion: '' },
    ApiAddress: '10.0.0.9:2377',
  })
  cluster.converge()
  assert.deepEqual(runningNodes(cluster), ['big', 'big'])
  const after = nodeById(cluster.catalog, idOf('big'))?.body.Description
  assert.deepEqual(after, { ...before, ApiAddress: '10.0.0.9:2377' })
})
