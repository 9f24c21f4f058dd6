// One release gives one notification.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { submitStack } from '#test/support/released-cluster.ts'
import { NotifiedCluster } from './notified-cluster.ts'

type StackFile = Parameters<typeof submitStack>[2]

function newCluster(): NotifiedCluster {
  const cluster = new NotifiedCluster()
  cluster.failingImages.add('bad')
  return cluster
}

/** Deploys, and returns the titles of the events of the next quarter of an hour. */
async function eventsOf(cluster: NotifiedCluster, file: StackFile): Promise<string[]> {
  submitStack(cluster, 'shop', file)
  await cluster.run(900, 30)
  return cluster.take().flat()
}

const migration = (Image: string) => ({
  Mode: { ReplicatedJob: {} },
  TaskTemplate: { ContainerSpec: { Image }, RestartPolicy: { Condition: 'none' as const } },
})

test('a release that crashes sends one notification, and the next good one resolves it', async () => {
  const cluster = newCluster()
  assert.deepEqual(await eventsOf(cluster, { web: 'v1', worker: 'v1', mail: 'v1' }), [])
  assert.deepEqual(await eventsOf(cluster, { web: 'bad', worker: 'bad', mail: 'v2' }), [
    'Release 2 of stack shop went back',
  ])
  assert.deepEqual(await eventsOf(cluster, { web: 'bad' }), ['Release 3 of stack shop went back'])
  assert.deepEqual(await eventsOf(cluster, { mail: 'v3' }), [
    'Resolved: Release 3 of stack shop went back',
  ])
})

test('a failed migration sends one notification', async () => {
  const cluster = newCluster()
  await eventsOf(cluster, { web: 'v1' })
  assert.deepEqual(await eventsOf(cluster, { web: 'v2', migrate: migration('bad') }), [
    'Release 2 of stack shop went back',
  ])
})

test('a first release that fails sends one notification, although its services stay broken', async () => {
  const file = { web: 'bad', worker: 'bad', migrate: migration('bad') }
  assert.deepEqual(await eventsOf(newCluster(), file), ['Release 1 of stack shop has failed'])
})

test('a failed release hides no later crash of a service that has worked', async () => {
  const cluster = newCluster()
  const TaskTemplate = {
    ContainerSpec: { Image: 'v1' },
    Placement: { Constraints: ['node.labels.disk==ssd'] },
  }
  assert.deepEqual(await eventsOf(cluster, { web: { TaskTemplate } }), [
    'Release 1 of stack shop has failed',
  ])

  cluster.setLabels('n1', { disk: 'ssd' })
  await cluster.run(600, 60)
  cluster.failingImages.add('v1')
  for (const task of cluster.running) cluster.report(task, 'failed')
  await cluster.run(300, 10)
  assert.deepEqual(cluster.take().flat(), ['Service shop_web keeps crashing'])
})

test('an update by hand after a release has its own notification', async () => {
  const cluster = newCluster()
  await eventsOf(cluster, { web: 'v1' })
  await eventsOf(cluster, { web: 'bad' })
  cluster.setImage('shop_web', 'bad')
  await cluster.run(120)
  assert.deepEqual(cluster.take().flat(), [
    'The update of service shop_web failed, and was rolled back',
  ])
})
