import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import type { Reachability } from '#manager/health/check.ts'
import { volumesCheck } from '#manager/health/volume-rules.ts'
import type { Examination } from '#model/diagnosis/observations.ts'
import { transfersOf } from '#model/volumes/transfer-groups.ts'
import { HomeCluster, volumeMount } from '../homes/home-cluster.ts'

const mounts = [volumeMount('data-{{.Task.Slot}}')]

/** A cluster in which `db` has a member on each of these nodes, by slot. */
function withMembers(...homes: string[]): HomeCluster {
  const cluster = new HomeCluster()
  for (const [at, home] of homes.entries()) {
    cluster.setRecord(home, `data-${at + 1}`, { exists: true, hasData: true })
  }
  cluster.deploy('db', { mounts, replicas: homes.length })
  assert.deepEqual(cluster.placesOf('db'), homes)
  cluster.wait(6000)
  return cluster
}

/** Drains nodes in one pass, and returns the destinations of the moves that begin. */
function drain(cluster: HomeCluster, ...nodes: string[]): string[] {
  for (const node of nodes) cluster.setAvailability(node, 'drain')
  cluster.converge()
  return transfersOf(cluster.catalog).map(({ transfer }) => cluster.nameOf(transfer.To))
}

const hintsOf = ({ view, nowMs }: HomeCluster): string[] =>
  volumesCheck.findings({ view, nowMs } as Examination, {} as Reachability).map(({ hint }) => hint)

describe('replicas with their own volumes', () => {
  test('are on three nodes after each node was drained in turn, and after an update', () => {
    const cluster = withMembers('a', 'b', 'c')
    for (const node of ['a', 'b', 'c']) {
      assert.deepEqual(drain(cluster, node), [])
      assert.match(cluster.placeOf('db'), /db: replicas with their own volumes stay on different/)
      assert.equal(cluster.running.length, 2)
      cluster.setAvailability(node, 'active')
      cluster.wait(6000)
      cluster.wait(6000)
    }
    cluster.redeploy('db')
    assert.deepEqual(cluster.placesOf('db'), ['a', 'b', 'c'])
  })

  test('move to a node without a member, even if it is the busiest', () => {
    const cluster = withMembers('a', 'b')
    cluster.burden('c')
    assert.deepEqual(drain(cluster, 'a'), ['c'])
  })

  test('do not both move to the only free node', () => {
    assert.deepEqual(drain(withMembers('a', 'b'), 'a', 'b'), ['c'])
  })

  test('stay apart while their service is stopped', () => {
    const cluster = withMembers('a', 'b', 'c')
    cluster.scale('db', 0)
    assert.deepEqual(drain(cluster, 'a'), [])
  })

  test('are not held back by the volumes that a scale-down has left', () => {
    const cluster = withMembers('a', 'b', 'c')
    cluster.scale('db', 2)
    assert.deepEqual(drain(cluster, 'a'), ['c'])
  })

  test('avoid the home of a member that has no task yet', () => {
    const cluster = new HomeCluster()
    cluster.deploy('seed', { on: 'a', mounts: [volumeMount('data-2')] })
    cluster.removeService('seed')
    cluster.setRecord('a', 'data-2', { exists: false, hasData: false })
    cluster.burden('b')
    cluster.burden('c')
    cluster.deploy('db', { mounts, replicas: 2 })
    assert.match(cluster.homes.join(), /^data-1@[bc],data-2@a$/)
  })

  test('share nodes if they outnumber them, without a warning', () => {
    const cluster = withMembers('a', 'b', 'c')
    cluster.scale('db', 4)
    cluster.converge()
    assert.equal(cluster.running.length, 4)
    assert.deepEqual(hintsOf(cluster), [])
  })

  test('get a warning if they share a node while another node could take one', () => {
    const cluster = withMembers('a', 'a', 'b')
    assert.deepEqual(hintsOf(cluster), ['meshctl volume move data-1 c'])
    drain(cluster, 'c')
    assert.deepEqual(hintsOf(cluster), [])
  })
})
