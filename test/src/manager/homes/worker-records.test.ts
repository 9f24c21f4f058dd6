// What the record of a worker decides about a volume, and what it does not.
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { initialLeaderState } from '#manager/orchestrator/lost-nodes.ts'
import { planSurvivors } from '#model/volumes/survivors.ts'
import { findImmovable, groupOf, startTransfer } from '#model/volumes/transfer-groups.ts'
import { adoptedVolume } from '#model/volumes/volume.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { generateMarkerSecret } from '#wire/marker-proof.ts'
import { HomeCluster, statefulSpec, volumeMount, type StatefulOptions } from './home-cluster.ts'

const filled = { exists: true, hasData: true }
const secret = generateMarkerSecret()

/** A cluster in which `db` has its volume on b, whose marker has `secret`. */
function withHome(options: StatefulOptions = {}): HomeCluster {
  const cluster = new HomeCluster()
  cluster.setLabels('b', { secure: 'yes' })
  cluster.setRecord('b', 'data', filled)
  cluster.deploy('db', options)
  cluster.showMarker('b', secret)
  cluster.converge()
  return cluster
}

function removeNode(cluster: HomeCluster, name: string): void {
  cluster.remove('node', idOf(name))
  cluster.wait(60_000)
}

/** Whether the leader, and a recovery, would give the volume to a node. */
function isTaken(cluster: HomeCluster): boolean {
  const isRecovered = planSurvivors(cluster.view).length > 0
  cluster.wait(60_000)
  assert.equal(cluster.homes[0] !== 'data@none', isRecovered)
  return isRecovered
}

describe('a volume whose home was removed', () => {
  test('does not go to a worker with its id and epoch, another secret, or a replayed proof', () => {
    const cluster = withHome()
    const seen = cluster.showMarker('b', secret)
    removeNode(cluster, 'b')
    const { proof: _proof, ...bare } = seen
    const other = cluster.showMarker('c', generateMarkerSecret())
    const mixed = { key: seen.proof?.key ?? '', signature: other.proof?.signature ?? '' }
    const later = cluster.showMarker('c', generateMarkerSecret(), 9)
    for (const record of [bare, seen, other, { ...seen, proof: mixed }, later]) {
      cluster.setRecord('c', 'data', record)
      assert.equal(isTaken(cluster), false)
    }
    assert.match(
      cluster.placeOf('db'),
      /c reports a copy, but cannot prove.*volume restore data --from c/,
    )
    cluster.addNode('d')
    cluster.showMarker('d', secret)
    assert.equal(isTaken(cluster), true)
    assert.equal(cluster.placeOf('db'), 'd')
  })

  test('does not go to an earlier home, even before the last one has reported its key', () => {
    const cluster = withHome()
    cluster.setVolume({ ...cluster.volume.body, Home: idOf('a'), Epoch: 2 })
    cluster.showMarker('b', secret, 2)
    removeNode(cluster, 'a')
    assert.equal(isTaken(cluster), false)
  })

  test('does not go to the older copy of a manager, which needs no secret', () => {
    const cluster = withHome()
    cluster.addNode('m', { role: 'manager' })
    cluster.setRecord('m', 'data', filled)
    cluster.setVolume(adoptedVolume(cluster.volume, idOf('m'), 'as-is'))
    cluster.converge()
    cluster.showMarker('m', generateMarkerSecret())
    cluster.converge()

    // An operator returns to the copy on b, which is removed before it reports its new key.
    cluster.setVolume(adoptedVolume(cluster.volume, idOf('b'), 'as-is'))
    removeNode(cluster, 'b')
    assert.equal(isTaken(cluster), false)
  })

  test('does not go to the home that a snapshot knows while another node reports a later epoch', () => {
    const cluster = withHome()
    removeNode(cluster, 'b')
    cluster.setVolume({ ...cluster.volume.body, IsRestored: true })
    cluster.showMarker('a', secret)
    cluster.showMarker('c', generateMarkerSecret(), 2)
    assert.equal(isTaken(cluster), false)
    cluster.setRecord('c', 'data', filled)
    assert.equal(isTaken(cluster), true)
    assert.deepEqual([cluster.homes, cluster.volume.body.IsRestored], [['data@a'], undefined])
  })

  test('returns to its machine only once the constraints admit it', () => {
    const { TaskTemplate = assert.fail() } = statefulSpec()
    const Placement = { Constraints: ['node.labels.secure==yes'] }
    const cluster = withHome({ TaskTemplate: { ...TaskTemplate, Placement } })
    cluster.setLabels('a', { secure: 'yes' })
    removeNode(cluster, 'b')
    cluster.addNode('d')
    cluster.showMarker('d', secret)
    assert.equal(isTaken(cluster), false)
    assert.match(cluster.placeOf('db'), /d has its data, but the constraints exclude it/)
    cluster.setLabels('d', { secure: 'yes' })
    assert.equal(isTaken(cluster), true)
  })

  test('returns to a manager without a secret only if the catalog knows none', () => {
    const cluster = withHome()
    removeNode(cluster, 'b')
    const record = { ...filled, marker: { id: cluster.volume.id, epoch: 1 } }
    cluster.addNode('m', { role: 'manager' })
    for (const node of ['c', 'm']) cluster.setRecord(node, 'data', record)
    assert.equal(isTaken(cluster), false)
    const { MarkerKey: _key, ...ofEarlierVersion } = cluster.volume.body
    cluster.setVolume(ofEarlierVersion)
    assert.equal(isTaken(cluster), true)
    assert.deepEqual(cluster.homes, ['data@m'])
  })
})

test("only the home's record sets the key of a volume", () => {
  const cluster = withHome()
  const { MarkerKey = assert.fail() } = cluster.volume.body
  cluster.showMarker('c', generateMarkerSecret())
  cluster.converge()
  assert.deepEqual(cluster.volume.body.MarkerKey, MarkerKey)
})

test('a volume that has had a home is not drawn to the data that a worker reports', () => {
  const cluster = withHome()
  cluster.removeService('db')
  cluster.burden('c')
  cluster.setRecord('b', 'data', { exists: false, hasData: false })
  cluster.setRecord('c', 'data', filled)
  cluster.addService('db', statefulSpec())
  cluster.setVolume({ ...cluster.volume.body, Home: null, Epoch: 2 })
  cluster.converge()
  assert.match(cluster.placeOf('db'), /^[ab]$/)
})

test('a new survey of a volume passes over a worker that has never reported a volume', () => {
  const cluster = withHome()
  cluster.removeService('db')
  cluster.addNode('d')
  cluster.setVolume({ ...cluster.volume.body, Home: null, Epoch: 2 })
  cluster.deploy('db')
  assert.equal(cluster.placeOf('db'), 'b')
})

/** Deploys `db` while c reports a shared volume, and returns the node of its task. */
const placeAfter = (prepare: (cluster: HomeCluster) => void, options = {}): string => {
  const cluster = new HomeCluster()
  cluster.burden('c')
  cluster.setRecord('c', 'data', { ...filled, isShared: true })
  prepare(cluster)
  cluster.deploy('db', options)
  return `${cluster.placeOf('db')}${cluster.volume.body.IsShared ? ' shared' : ''}`
}

describe('the first survey', () => {
  test('lets one worker with a shared volume have the task, but not keep it from others', () => {
    assert.equal(
      placeAfter(() => {}),
      'c',
    )
    assert.equal(
      placeAfter(() => {}, { on: 'a' }),
      'a',
    )
    assert.match(
      placeAfter((cluster) => cluster.setAvailability('c', 'pause')),
      /^[ab]$/,
    )
    assert.equal(
      placeAfter((cluster) => cluster.setRecord('b', 'data', filled)),
      'b',
    )
  })

  test('keeps the only worker with a shared volume as its home, also after a drain', () => {
    const cluster = new HomeCluster()
    cluster.setRecord('c', 'data', { ...filled, isShared: true })
    cluster.deploy('db')
    assert.deepEqual([cluster.running.length, cluster.volume.body.Setup], [1, undefined])
    cluster.setRecord('b', 'data', filled)
    cluster.setAvailability('c', 'drain')
    cluster.wait(60_000)
    assert.deepEqual([cluster.homes, cluster.running], [['data@c'], []])
  })

  test('waits 30 s for a worker that has not reported the volume, and as long again after an election', () => {
    const cluster = new HomeCluster()
    cluster.slow.add('c')
    cluster.burden('c')
    cluster.deploy('db')
    assert.equal(cluster.pass().requeueAtMs, cluster.nowMs + 30_000)
    cluster.wait(29_000)
    cluster.leaderState = initialLeaderState
    cluster.wait(29_000)
    assert.match(cluster.placeOf('db'), /looking for existing data.*answer of c/)
    cluster.wait(1000)
    assert.match(cluster.placeOf('db'), /^[ab]$/)
    assert.equal(cluster.volume.body.SilentNodes, undefined)
  })

  test('waits for a manager without a limit', () => {
    const cluster = new HomeCluster()
    cluster.addNode('m', { role: 'manager' })
    cluster.slow.add('m')
    cluster.deploy('db')
    cluster.wait(3_600_000)
    assert.match(cluster.placeOf('db'), /looking for existing data.*answer of m/)
  })
})

/** The paths that a failover to a would give that node. */
function pathsOfFailover({ catalog, volume }: HomeCluster): unknown[] {
  const fields = { Id: 't', To: idOf('a'), Cause: 'failover', StartedAt: '' } as const
  const [[, body] = assert.fail()] = startTransfer(groupOf(catalog, volume), fields)
  return [body.Device, body.Transfer?.Device]
}

describe('the device of a volume', () => {
  test("is not taken from a worker's record, which only ties the volume to that worker", () => {
    const cluster = new HomeCluster()
    cluster.setRecord('b', 'data', { ...filled, device: '/srv/chosen' })
    cluster.deploy('db')
    assert.deepEqual([cluster.homes, cluster.volume.body.Device], [['data@b'], undefined])
    assert.match(
      findImmovable(cluster.view.observed, cluster.volume) ?? '',
      /tied to \/srv\/chosen/,
    )
  })

  test('follows an update of the service', () => {
    const cluster = withHome()
    const DriverConfig = { Options: { type: 'none', o: 'bind', device: '/srv/db' } }
    const mounts = [volumeMount('data', { VolumeOptions: { DriverConfig } })]
    cluster.patchSpec('db', statefulSpec({ mounts }))
    cluster.converge()
    assert.equal(cluster.volume.body.Device, '/srv/db')
  })

  test('comes from the spec, whatever the home reports', () => {
    const DriverConfig = { Options: { type: 'none', o: 'bind', device: '/srv/db' } }
    const cluster = withHome({ mounts: [volumeMount('data', { VolumeOptions: { DriverConfig } })] })
    cluster.setVolume({ ...cluster.volume.body, Device: '/srv/chosen' })
    assert.deepEqual(pathsOfFailover(cluster), ['/srv/db', '/srv/db'])
  })
})
