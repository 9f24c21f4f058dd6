import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import type { NodeId } from '#mesh/base/ids.ts'
import { findVolumeProblem } from '#manager/homes/locate.ts'
import { initialLeaderState } from '#manager/orchestrator/lost-nodes.ts'
import type { ClusterView, TransferRecord } from '#model/observed.ts'
import { reportVolumes } from '#model/volumes/report.ts'
import { transfersOf } from '#model/volumes/transfer-groups.ts'
import { adoptedVolume, updateVolume, volumesNamed } from '#model/volumes/volume.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { HomeCluster, volumeMount, type StatefulOptions } from '../homes/home-cluster.ts'

const mounts = [volumeMount('data-{{.Task.Slot}}')]
const TaskTemplate = {
  ContainerSpec: { Image: 'db', Mounts: mounts },
  Placement: { MaxReplicas: 1 },
}

/** A cluster in which `db` has had members on a, b and c for a minute. */
class Database extends HomeCluster {
  readonly transfers = new Map<NodeId, Map<string, TransferRecord>>()

  constructor(options: StatefulOptions = {}) {
    super()
    for (const [at, home] of ['a', 'b', 'c'].entries()) {
      this.setRecord(home, `data-${at + 1}`, { exists: true, hasData: true })
    }
    this.deploy('db', { TaskTemplate, replicas: 3, ...options })
    this.wait(60_000)
  }

  override get view(): ClusterView {
    const { catalog, observed } = super.view
    return { catalog, observed: { ...observed, transfers: this.transfers } }
  }

  /** Drains nodes at once, and waits for longer than a drain waits for any successor. */
  drain(...nodes: string[]): void {
    for (const node of nodes) this.setAvailability(node, 'drain')
    for (let round = 0; round < 3; round++) this.wait(70_000)
  }

  runsOn(node: string): boolean {
    return this.running.some((task) => task.node === idOf(node))
  }

  /** All that `volume ls` and `doctor` say about the volumes whose drain waits. */
  get waits(): string[] {
    return reportVolumes(this.view, findVolumeProblem).flatMap(({ DrainWait, Problems }) =>
      DrainWait ? Problems.map(({ Problem, Remedy }) => `${Problem}: ${Remedy}`) : [],
    )
  }
}

/** The ways in which the member on b can be away. */
const absences: Record<string, (cluster: Database) => void> = {
  'its node is drained': (cluster) => cluster.drain('b'),
  'its node is down': (cluster) => cluster.setMember('b', 'dead'),
  'its node was removed': (cluster) => cluster.remove('node', idOf('b')),
  'its volume was deleted'(cluster) {
    cluster.setRecord('b', 'data-2', { exists: false, hasData: false })
    cluster.report(cluster.tasksOf('db')[1] ?? assert.fail(), 'failed')
  },
  'it keeps failing'(cluster) {
    cluster.failingImages.add('db')
    cluster.report(cluster.tasksOf('db')[1] ?? assert.fail(), 'failed')
  },
  'it was emptied and has no node'(cluster) {
    cluster.remove('node', idOf('b'))
    const [volume = assert.fail()] = volumesNamed(cluster.catalog, 'data-2')
    cluster.apply([updateVolume(volume, adoptedVolume(volume, null, 'empty'))])
  },
}

describe('a drain keeps a member running while another member is away', () => {
  for (const [cause, takeAway] of Object.entries(absences)) {
    test(`because ${cause}`, () => {
      const cluster = new Database()
      takeAway(cluster)
      cluster.converge()
      cluster.drain('c')
      assert.ok(cluster.runsOn('a') && cluster.runsOn('c'))
      assert.match(cluster.waits.join(), /^the drain of c waits until db\.2 .* service stop db$/)
    })
  }

  test('also under a new leader, and while the drained node is down for a moment', () => {
    const cluster = new Database()
    cluster.drain('b')
    cluster.drain('c')
    cluster.leaderState = initialLeaderState
    cluster.setMember('c', 'dead')
    cluster.wait(5000)
    assert.deepEqual(cluster.waits, [])
    cluster.setMember('c', 'alive')
    cluster.wait(70_000)
    assert.ok(cluster.runsOn('c'))
  })

  test('if all nodes are drained at once, whatever the parallelism', () => {
    const cluster = new Database({ UpdateConfig: { Parallelism: 0 } })
    cluster.drain('a', 'b', 'c')
    assert.equal(cluster.running.length, 2)
  })

  test('until that member has run for the delay of an update', () => {
    const cluster = new Database({ UpdateConfig: { Parallelism: 1, Delay: 30e9 } })
    cluster.drain('b')
    cluster.drain('c')
    assert.match(cluster.waits.join(), /db\.2 on b is back.*--availability active b;/)

    cluster.setAvailability('b', 'active')
    cluster.wait(29_000)
    assert.ok(cluster.runsOn('b') && cluster.runsOn('c'))
    assert.equal(cluster.pass().requeueAtMs, cluster.nowMs + 1000)
    cluster.wait(1000)
    assert.deepEqual([cluster.runsOn('c'), cluster.waits], [false, []])
  })

  test('until that member is back, also if an update has begun meanwhile', () => {
    const cluster = new Database()
    cluster.drain('b')
    cluster.drain('c')
    cluster.patchSpec('db', { TaskTemplate: { ...TaskTemplate, ForceUpdate: 1 } })
    cluster.wait(70_000)
    assert.ok(cluster.runsOn('a') && cluster.runsOn('c'))

    cluster.setAvailability('b', 'active')
    for (let round = 0; round < 20; round++) {
      cluster.wait(3000)
      assert.ok(cluster.running.length >= 2, 'two members run at all times')
    }
    assert.deepEqual([cluster.runsOn('c'), cluster.waits], [false, []])
  })

  test('until the service is stopped', () => {
    const cluster = new Database()
    cluster.drain('b', 'c')
    cluster.scale('db', 0)
    cluster.converge()
    assert.deepEqual([cluster.running, cluster.waits], [[], []])
  })

  test('although a free node could take its volume', () => {
    const cluster = new Database()
    cluster.addNode('d')
    cluster.setMember('b', 'dead')
    cluster.drain('c')
    assert.deepEqual([transfersOf(cluster.catalog), cluster.runsOn('c')], [[], true])

    cluster.setMember('b', 'alive')
    cluster.converge()
    assert.equal(transfersOf(cluster.catalog)[0]?.transfer.To, idOf('d'))
    assert.deepEqual(cluster.waits, [])
  })

  test('if that member went away during the copy', () => {
    const cluster = new Database()
    cluster.addNode('d')
    cluster.drain('c')
    const { Id, To } = transfersOf(cluster.catalog)[0]?.transfer ?? assert.fail()
    cluster.setMember('b', 'dead')
    const copied = { stage: 'copied', copiedBytes: 1, totalBytes: 1, error: '' } as const
    cluster.transfers.set(To, new Map([[Id, copied]]))
    cluster.converge()
    assert.ok(cluster.runsOn('c'))
    assert.match(cluster.waits.join(), /waits until db\.2 on b is back/)
  })
})

test('a drain does not wait for a replica that has never had a node', () => {
  const cluster = new Database()
  cluster.scale('db', 4)
  cluster.converge()
  cluster.drain('c')
  assert.deepEqual([cluster.runsOn('c'), cluster.waits], [false, []])
})

test('a drain does not wait for a replica that a scale-down has removed', () => {
  const cluster = new Database({ Labels: { 'mesh.volume.on-drain': 'stay' } })
  cluster.scale('db', 2)
  cluster.converge()
  cluster.drain('a')
  assert.deepEqual([cluster.runsOn('a'), cluster.waits], [false, []])
})
