import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import type { VolumeRecord } from '#model/observed.ts'
import { namespaceLabel } from '#model/docker.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { HomeCluster, volumeMount } from './home-cluster.ts'

const Labels = { [namespaceLabel]: 'shop' }

describe('the first home', () => {
  test('is the same for volumes that a later service of the stack mounts together', () => {
    const cluster = new HomeCluster()
    const data = volumeMount('data')
    const files = volumeMount('files')
    for (const [name, mounts] of Object.entries({
      db: [data],
      app: [files],
      dump: [data, files],
    })) {
      cluster.deploy(name, { Labels, mounts, command: name })
      cluster.wait(2000)
    }
    assert.equal(cluster.pass().requeueAtMs, cluster.nowMs + 1000)
    cluster.wait(1000)
    assert.equal(cluster.running.length, 3)
  })

  test('suits the constraints of a later service of the stack', () => {
    const cluster = new HomeCluster()
    cluster.burden('c')
    cluster.deploy('app', { Labels })
    cluster.wait(2000)
    cluster.deploy('proxy', { Labels, on: 'c', command: 'proxy' })
    cluster.wait(3000)
    assert.deepEqual([cluster.placeOf('app'), cluster.placeOf('proxy')], ['c', 'c'])
  })

  test('suits the services of another volume that must be on the same node', () => {
    const cluster = new HomeCluster()
    for (const node of ['b', 'c']) cluster.burden(node)
    const data = volumeMount('data')
    const files = volumeMount('files')
    const Placement = { Constraints: ['node.hostname!=a'] }
    for (const [name, options] of Object.entries({
      app: { mounts: [data] },
      web: { TaskTemplate: { ContainerSpec: { Image: 'web', Mounts: [files] }, Placement } },
      dump: { mounts: [data, files] },
    })) {
      cluster.deploy(name, { Labels, command: name, ...options })
      cluster.wait(1000)
    }
    cluster.wait(3000)
    assert.match(cluster.placeOf('dump'), /^[bc]$/)
  })

  test('does not wait for the rest of the stack if only one node fits', () => {
    const cluster = new HomeCluster()
    cluster.deploy('db', { Labels, on: 'b' })
    assert.equal(cluster.placeOf('db'), 'b')
  })

  test('is not given again to a service without constraints if the node was removed', () => {
    const cluster = new HomeCluster()
    cluster.deploy('db', { on: 'b' })
    cluster.remove('node', idOf('b'))
    cluster.deploy('tool')
    assert.match(cluster.placeOf('tool'), /volume data is on a node that was removed/)
  })
})

/** Lets the first node of `db` reject every task, and returns whether one ran elsewhere. */
function leavesRejectingNode(record: Partial<VolumeRecord>): boolean {
  const cluster = new HomeCluster()
  cluster.addNode('m', { role: 'manager' })
  cluster.setAvailability('m', 'drain')
  const report = cluster.report.bind(cluster)
  let first: string | null = null
  cluster.report = (task, state) => {
    first ??= task.node
    if (task.node !== first) return report(task, state)
    const marker = { id: cluster.volume.id, epoch: cluster.volume.epoch }
    const found = { exists: true, hasData: false, marker, ...record }
    if (!task.hasEnded) cluster.setRecord(cluster.nameOf(first), 'data', found)
    return cluster.volume.body.Setup === undefined && report(task, 'rejected')
  }
  cluster.deploy('db')
  for (let round = 0; round < 20; round++) cluster.wait(5000)
  const hasLeft = cluster.running.length === 1
  assert.equal(cluster.volume.epoch > 1, hasLeft)
  return hasLeft
}

describe('a home that rejects its tasks', () => {
  test('ends if the volume is empty', () => {
    assert.equal(leavesRejectingNode({}), true)
  })

  test('stays if the volume is a directory of the host, whose disk may not be mounted', () => {
    assert.equal(leavesRejectingNode({ device: '/srv/db' }), false)
  })

  test('stays if the volume has data or is not the marked one', () => {
    assert.equal(leavesRejectingNode({ hasData: true }), false)
    assert.equal(leavesRejectingNode({ marker: { id: 'other', epoch: 1 } }), false)
  })
})
