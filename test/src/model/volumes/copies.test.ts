// The list of a volume's copies, and the hints and decisions that follow from it.
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { describeVolumes } from '#api/volumes/volume-status.ts'
import { toJson } from '#model/catalog-object.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import { nodeById } from '#model/node.ts'
import { listCopies } from '#model/volumes/copies.ts'
import { setAsideAtMs } from '#model/volumes/folders.ts'
import { adoptedVolume } from '#model/volumes/volume.ts'
import { HomeCluster } from '#test/src/manager/homes/home-cluster.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { generateMarkerSecret } from '#wire/marker-proof.ts'
import { decodeVolumeRecord } from '#wire/records.ts'

const secret = generateMarkerSecret()
const empty = { exists: true, hasData: false }
const old = 'old-2020-01-05T000000.000Z'
const onDay = (day: number): number => Date.UTC(2020, 0, day)

/** A cluster in which `db` has its volume on b, whose marker has `secret`. */
function withHome(): HomeCluster {
  const cluster = new HomeCluster()
  cluster.setRecord('b', 'data', { exists: true, hasData: true })
  cluster.deploy('db')
  cluster.showMarker('b', secret)
  cluster.converge()
  return cluster
}

function addBackup(cluster: HomeCluster, day: number): void {
  const Volume = { ID: cluster.volume.id, Name: 'data' }
  const Backups = [{ ID: `0000000${day}`, AtMs: onDay(day) }]
  const body = toJson({ Target: `t${day}`, Name: 'r', Volume, Backups, Outcomes: {} })
  const object = { kind: 'backup-repository', id: `t${day}/r`, claims: [], body }
  cluster.apply([{ kind: 'create', object }])
}

function lose(cluster: HomeCluster, node: string): void {
  cluster.setMember(node, 'dead')
  cluster.wait(60_000)
}

/** Adds the node `again` with the host name b, as after `swarm leave` and a join. */
function rejoin(cluster: HomeCluster): void {
  cluster.addNode('again')
  const { id, body } = nodeById(cluster.catalog, idOf('again')) ?? assert.fail()
  const description = { ...body.Description, Hostname: 'b' }
  cluster.nodeRecords.set(id, { ...(cluster.nodeRecords.get(id) ?? assert.fail()), description })
  cluster.patchNode('again', (node) => ({ ...node, Description: description }))
}

const forceNewCluster = (cluster: HomeCluster) =>
  cluster.apply(meshPolicy.forceNewCluster(cluster.catalog, { node: idOf('a'), raftId: 2 }))

const listOf = ({ view, volume }: HomeCluster): string[] =>
  listCopies(view, volume).map(({ Kind, ID }) => `${Kind} ${ID}`)

const problemsOf = ({ view }: HomeCluster): string =>
  describeVolumes(view)
    .flatMap(({ Problems }) => Problems.map(({ Problem, Remedy }) => `${Problem} (${Remedy})`))
    .join('\n')

test('copies are ordered by their last write, and not by when they were set aside', () => {
  const cluster = withHome()
  cluster.setVolume(adoptedVolume(cluster.volume, idOf('b'), 'as-is'))
  cluster.converge()
  addBackup(cluster, 3)
  const marker = { id: cluster.volume.id, epoch: 1 }
  cluster.setRecord('c', 'data', {
    ...empty,
    hasData: true,
    marker,
    writtenAtMs: { _data: onDay(4) },
  })
  cluster.setRecord('a', 'data', { ...empty, folders: [old], writtenAtMs: { [old]: onDay(2) } })
  assert.deepEqual(listOf(cluster), ['live b', 'former c', 'backup 00000003', `set-aside a/${old}`])
  assert.doesNotMatch(problemsOf(cluster), /volume rm/)
  addBackup(cluster, 6)
  assert.match(problemsOf(cluster), /has data on c .*--as NAME.* then meshctl volume rm data@c/)
})

test('the hint for a lost home names the newest copy first, and an empty start only without any', () => {
  const cluster = withHome()
  lose(cluster, 'b')
  assert.match(
    problemsOf(cluster),
    /start b again, which loses nothing; if it is lost, switch it off, and then: meshctl volume restore data --empty/,
  )
  addBackup(cluster, 3)
  assert.match(problemsOf(cluster), /lost, switch it off and run meshctl volume restore node\/b\)$/)
  cluster.setRecord('a', 'data', { ...empty, folders: [old] })
  assert.match(problemsOf(cluster), /lost, [^;]*--from a\/old-[^;]*; otherwise .*--from 00000003/)
  lose(cluster, 'a')
  assert.match(problemsOf(cluster), /the newest is the copy on a .* but a is down/)
})

test('a record names no folder outside the directory of its volume', () => {
  for (const folder of ['..', `${old}/../../other`, 'incoming', 'old-2020-13-45T000000.000Z']) {
    assert.equal(setAsideAtMs(folder), null)
    assert.equal(decodeVolumeRecord({ ...empty, folders: [folder] }), null)
  }
  assert.ok(decodeVolumeRecord({ ...empty, folders: [old, 'replaced-1700000000000'] }))
})

describe('a home that is down', () => {
  test('returns under its new id, although its former entry remains', () => {
    const cluster = withHome()
    lose(cluster, 'b')
    rejoin(cluster)
    cluster.showMarker('again', secret)
    cluster.wait(60_000)
    assert.deepEqual(
      cluster.running.map(({ node }) => node),
      [idOf('again')],
    )
    assert.equal(problemsOf(cluster), '')
  })

  test('is not replaced by a node of its name without the secret, whose copy is not called unused', () => {
    const cluster = withHome()
    lose(cluster, 'b')
    rejoin(cluster)
    cluster.showMarker('again', generateMarkerSecret())
    cluster.wait(60_000)
    assert.equal(cluster.volume.home, idOf('b'))
    assert.deepEqual(listOf(cluster), [`live ${idOf('b')}`, 'current b'])
    assert.match(problemsOf(cluster), /cannot prove.*volume restore data --from b only if/)
    assert.doesNotMatch(problemsOf(cluster), /volume rm|no task uses|start b again|--empty/)
  })

  test('is not replaced by another machine that has a copy of its disk', () => {
    const cluster = withHome()
    cluster.showMarker('c', secret)
    lose(cluster, 'b')
    assert.deepEqual(cluster.homes, ['data@b'])
    assert.match(
      problemsOf(cluster),
      /start b again, which loses nothing; if it is lost, switch it off, and then: c has its data/,
    )
  })
})

describe('after --force-new-cluster', () => {
  test('a task does not start on the home that the catalog names while a node has a later epoch', () => {
    const cluster = withHome()
    cluster.removeService('db')
    cluster.showMarker('c', generateMarkerSecret(), 2)
    assert.equal(listOf(cluster)[0], 'live b', 'otherwise any worker could stop a volume')
    forceNewCluster(cluster)
    cluster.deploy('db')
    cluster.wait(8 * 86_400_000)
    assert.deepEqual(listOf(cluster), ['current c', 'live b'])
    assert.match(cluster.placeOf('db'), /later data on c.*--from c .*--from b continues on b/)
    cluster.setVolume(adoptedVolume(cluster.volume, idOf('c'), 'as-is'))
    cluster.converge()
    assert.deepEqual([cluster.placeOf('db'), cluster.volume.body.ForcedRecovery], ['c', undefined])
  })

  test('a transfer is not repeated, and the task waits for the word of its destination', () => {
    const cluster = withHome()
    cluster.removeService('db')
    const fields = {
      Id: 't',
      To: idOf('c'),
      Cause: 'move',
      Phase: 'stopping',
      StartedAt: '',
    } as const
    cluster.setVolume({ ...cluster.volume.body, Transfer: { ...fields, Source: { Kind: 'node' } } })
    cluster.volumes.delete(idOf('c'))
    forceNewCluster(cluster)
    cluster.deploy('db')
    assert.equal(cluster.volume.body.Transfer, undefined)
    assert.match(cluster.placeOf('db'), /was being copied to c .*start c/)
    cluster.setRecord('c', 'data', { exists: false, hasData: false })
    cluster.wait(60_000)
    assert.equal(cluster.placeOf('db'), 'b')
    cluster.wait(8 * 86_400_000)
    assert.equal(cluster.volume.body.ForcedRecovery, undefined)
  })
})

test('no removal is advised for a node that has other folders too', () => {
  const cluster = withHome()
  addBackup(cluster, 6)
  cluster.setRecord('c', 'data', { ...empty, hasData: true, folders: ['replaced-1700000000000'] })
  assert.match(problemsOf(cluster), /has data on c/)
  assert.doesNotMatch(problemsOf(cluster), /volume rm/)
})

test('data that a restore has discarded ranks below the later state of its node', () => {
  const cluster = withHome()
  const later = 'old-2020-01-06T000000.000Z'
  const writtenAtMs = { [old]: onDay(4), [later]: onDay(2) }
  cluster.setRecord('a', 'data', { ...empty, folders: [later, old], writtenAtMs })
  assert.deepEqual(listOf(cluster), ['live b', `set-aside a/${later}`, `set-aside a/${old}`])
})

test('an empty start that the home has not carried out is reported, with the way to keep the data', () => {
  const cluster = withHome()
  cluster.setVolume(adoptedVolume(cluster.volume, idOf('b'), 'empty'))
  assert.match(problemsOf(cluster), /has not set its data aside.*--from b keeps the data/)
})
