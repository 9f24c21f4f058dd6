import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { withDeployNotes } from '#model/deploy-notes.ts'
import { namespaceLabel, type ServiceSpec } from '#model/docker.ts'
import { transfersOf } from '#model/volumes/transfer-groups.ts'
import { HomeCluster, statefulSpec, volumeMount, type StatefulOptions } from './home-cluster.ts'

const Labels = { [namespaceLabel]: 'shop' }

/** Adds services to the stack `shop`, by default each with a volume of its name. */
function deploy(cluster: HomeCluster, services: Record<string, StatefulOptions>): void {
  for (const [name, options] of Object.entries(services)) {
    const mounts = [volumeMount(`shop_${name}`)]
    cluster.addService(name, statefulSpec({ Labels, mounts, ...options }))
  }
  cluster.wait(3000)
}

const nodesOf = (cluster: HomeCluster, ...services: string[]): string[] => [
  ...new Set(services.map((name) => cluster.placeOf(name))),
]

const reserving = (name: string, gibibytes: number): StatefulOptions => ({
  TaskTemplate: {
    ContainerSpec: { Image: name, Mounts: [volumeMount(`shop_${name}`)] },
    Resources: { Reservations: { MemoryBytes: gibibytes * 2 ** 30 } },
  },
})

describe("a stack's data", () => {
  test('goes to one node, also that of a later service', () => {
    for (const seed of [1, 2, 3]) {
      const cluster = new HomeCluster(seed)
      deploy(cluster, { db: {}, queue: {} })
      deploy(cluster, { web: {} })
      assert.match(nodesOf(cluster, 'db', 'queue', 'web').join(), /^[abc]$/)
    }
  })

  test('does not draw other stacks, or services without data', () => {
    const cluster = new HomeCluster()
    deploy(cluster, { db: {} })
    deploy(cluster, { web: { mounts: [] } })
    deploy(cluster, { blog: { Labels: { [namespaceLabel]: 'blog' } } })
    assert.deepEqual(nodesOf(cluster, 'db', 'web', 'blog').toSorted(), ['a', 'b', 'c'])
  })

  test('goes to the node that the constraint of one service names', () => {
    const cluster = new HomeCluster()
    cluster.burden('c')
    deploy(cluster, { queue: {}, db: { on: 'c' } })
    assert.deepEqual(nodesOf(cluster, 'db', 'queue'), ['c'])
  })

  test('goes to the node that a deploy has noted for a service which is yet to come', () => {
    const cluster = new HomeCluster()
    cluster.burden('c')
    const notes = { choices: [], homeConstraints: ['node.hostname!=a', 'node.hostname!=b'] }
    const spec = statefulSpec({ Labels, mounts: [volumeMount('shop_db')] }) as ServiceSpec
    cluster.addService('db', withDeployNotes(spec, notes))
    cluster.wait(3000)
    assert.equal(cluster.placeOf('db'), 'c')
  })

  test('goes to a node that has room for all reservations', () => {
    const cluster = new HomeCluster()
    cluster.addNode('d', { memoryBytes: 16 * 2 ** 30 })
    cluster.burden('d')
    deploy(cluster, { db: reserving('db', 5), queue: reserving('queue', 5) })
    assert.deepEqual(nodesOf(cluster, 'db', 'queue'), ['d'])
  })

  test('is split by constraints, by reservations and by a full disk', () => {
    const constrained = new HomeCluster()
    deploy(constrained, { db: { on: 'a' }, queue: { on: 'b' } })
    const reserved = new HomeCluster()
    deploy(reserved, { db: reserving('db', 5), queue: reserving('queue', 5) })
    const full = new HomeCluster()
    deploy(full, { db: { on: 'a' } })
    full.setDiskPressure('a', 'critical')
    deploy(full, { queue: {} })

    for (const cluster of [constrained, reserved, full]) {
      assert.match(nodesOf(cluster, 'db', 'queue').join(), /^[abc],[abc]$/)
    }
  })

  test('joins the data that Compose has left for a service which is yet to come', () => {
    const cluster = new HomeCluster()
    cluster.burden('b')
    cluster.setRecord('b', 'shop_web', { exists: true, hasData: true })
    deploy(cluster, { queue: {} })
    deploy(cluster, { web: {} })
    assert.deepEqual(nodesOf(cluster, 'queue', 'web'), ['b'])
  })

  test('gets the first volume of a service that ran elsewhere', () => {
    const cluster = new HomeCluster()
    deploy(cluster, { db: { on: 'a' }, web: { mounts: [] } })
    assert.notEqual(cluster.placeOf('web'), 'a')
    cluster.patchSpec('web', statefulSpec({ Labels, mounts: [volumeMount('shop_web')] }))
    cluster.wait(6000)
    assert.equal(cluster.placeOf('web'), 'a')
  })

  test('stays where it is', () => {
    const cluster = new HomeCluster()
    cluster.setRecord('a', 'shop_db', { exists: true, hasData: true })
    cluster.setRecord('b', 'shop_queue', { exists: true, hasData: true })
    deploy(cluster, { db: {}, queue: {} })
    cluster.redeploy('queue')
    assert.deepEqual(nodesOf(cluster, 'db', 'queue'), ['a', 'b'])
  })

  test('leaves replicas with their own volumes apart', () => {
    const cluster = new HomeCluster()
    deploy(cluster, { web: {} })
    deploy(cluster, { db: { replicas: 3, mounts: [volumeMount('shop_db-{{.Task.Slot}}')] } })
    assert.deepEqual(cluster.placesOf('db').toSorted(), ['a', 'b', 'c'])
  })

  test('moves to one node in a drain', () => {
    const cluster = new HomeCluster()
    deploy(cluster, { db: {}, queue: {}, web: {} })
    cluster.wait(6000)
    cluster.setAvailability(cluster.placeOf('db'), 'drain')
    cluster.converge()
    const sizes = transfersOf(cluster.catalog).map(({ volumes }) => volumes.length)
    assert.deepEqual(sizes, [3])
  })
})
