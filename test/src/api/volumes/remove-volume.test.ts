import assert from 'node:assert/strict'
import { test } from 'node:test'
import { restorePointsOf, storeRestorePoint } from '#model/volumes/restore-point.ts'
import { volumesOf } from '#model/volumes/volume.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { waitFor } from '#test/support/eventually.ts'
import { succeeded } from '#test/support/meshctl.ts'
import { VolumeCluster } from './volume-cluster.ts'

const old = 'old-2020-01-05T000000.000Z'
const kept = 'kept-2020-01-04T000000.000Z'

test('both CLIs remove the data and end the home, but not while a service needs it', async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(0, 'v1', ['db'])
  cluster.addHome(2, 'v2')
  await succeeded(cluster.createService('db', 'v1'))
  assert.match((await cluster.meshctl('volume', 'rm', 'v1')).err, /in use[^]*mounted by db/)
  assert.equal((await cluster.api.call('DELETE', '/v1.41/volumes/v1?force=1')).status, 409)
  assert.deepEqual(cluster.names, [['v1'], [], ['v2']])

  await succeeded(cluster.meshctl('service', 'scale', '--detach', 'db=0'))
  assert.equal((await cluster.api.call('DELETE', '/v1.41/volumes/v1')).status, 204)
  assert.equal((await succeeded(cluster.meshctl('volume', 'rm', 'v2'))).out, 'v2\n')
  assert.deepEqual([cluster.names.flat(), cluster.bodies], [[], []])
  assert.equal((await cluster.meshctl('volume', 'rm', 'other')).code, 3)
  await succeeded(cluster.meshctl('volume', 'rm', '--force', 'other'))
})

test('a container keeps the volume and its home, unless it belongs to a task that has ended', async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(1, 'v1')
  const containers = cluster.engines[1]?.containers ?? new Map()
  const Labels = { 'mesh.task': 'gone' }
  containers.set('task', { volume: 'v1', State: 'exited', Labels })
  containers.set('by-hand', { volume: 'v1', State: 'exited' })
  const refused = await cluster.meshctl('volume', 'rm', 'v1')
  assert.match(refused.err, /not removed from n2[^]*by-hand/)
  assert.deepEqual([refused.code, containers.size, cluster.bodies.length], [4, 2, 1])
  containers.delete('by-hand')
  await succeeded(cluster.meshctl('volume', 'rm', 'v1'))
  assert.deepEqual([cluster.names.flat(), cluster.bodies], [[], []])
})

test('a removal waits until the home learns that the task of a removed service must stop', async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(0, 'v1')
  const { mesh } = cluster.api
  const ref = { kind: 'task', id: 'stale' }
  const body = { ServiceID: 'removed', DesiredState: 'running', Status: { State: 'running' } }
  mesh.apply([{ kind: 'create', object: { ...ref, claims: [], body } }])
  const engine = cluster.engines[0] ?? assert.fail()
  const Labels = { 'mesh.task': ref.id }
  engine.containers.set('task', { volume: 'v1', State: 'running', Labels })
  const removal = cluster.meshctl('volume', 'rm', 'v1')
  const attempts = () => engine.requests.filter((route) => route === 'DELETE /volumes/v1').length
  await waitFor('the removal is repeated', () => attempts() > 1)
  mesh.apply([{ kind: 'delete', ref, ifVersion: null }])
  engine.containers.clear()
  await succeeded(removal)
  assert.deepEqual([cluster.names.flat(), cluster.bodies], [[], []])
})

test('data that was never a copy of the volume stays, and the next service does not start on it', async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(0, 'v1')
  cluster.addCopy(1, 'v1', { hasData: false, folders: [old] })
  cluster.addCopy(2, 'v1')
  const { err } = await succeeded(cluster.meshctl('volume', 'rm', 'v1'))
  assert.match(err, /^warning: n3 still has data .* `meshctl volume rm v1@n3`\n$/)
  assert.deepEqual(cluster.names, [[], [], ['v1']])
  assert.partialDeepStrictEqual(cluster.bodies, [{ Home: null, Setup: 'empty' }])
  for (const at of [0, 1]) cluster.api.mesh.volumes.delete(cluster.id(at))
  await succeeded(cluster.meshctl('volume', 'rm', 'v1@n3'))
  assert.deepEqual([cluster.names.flat(), cluster.bodies], [[], []])
})

test('removing a stray copy leaves the home alone', async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(1, 'v1')
  for (const at of [0, 2]) cluster.addCopy(at, 'v1')
  await succeeded(cluster.meshctl('volume', 'rm', 'v1@n1', 'v1@n3'))
  assert.deepEqual([cluster.names, cluster.bodies.length], [[[], ['v1'], []], 1])
})

test('docker volume rm removes nothing on another node than the home, and names the commands', async () => {
  await using cluster = await VolumeCluster.start()
  for (const name of ['moved', 'stray', 'absent']) cluster.addHome(1, name)
  cluster.addCopy(0, 'moved', { hasData: false })
  cluster.addCopy(0, 'stray')
  const before = cluster.names
  for (const name of ['moved', 'stray', 'absent']) {
    const { status, text } = await cluster.api.call('DELETE', `/volumes/${name}?force=1`)
    assert.equal(status, 409)
    assert.match(text, new RegExp(`home is n2.*\`meshctl volume rm ${name}\``))
    assert.equal(text.includes(`${name}@n1`), name !== 'absent')
  }
  assert.deepEqual([cluster.names, cluster.bodies.length], [before, 3])
})

test('a worker refuses to remove a kept volume, whose home it could not end', async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(0, 'v1')
  cluster.api.mesh.role = 'worker'
  assert.match((await cluster.api.call('DELETE', '/volumes/v1')).text, /on a manager/)
  assert.deepEqual(cluster.names[0], ['v1'])
})

test('a home that is down ends only with --force, and its data is not used again', async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(1, 'v1')
  cluster.api.mesh.setMember(cluster.id(1), 'dead')
  assert.match((await cluster.meshctl('volume', 'rm', 'v1')).err, /the node is down[^]*--force/)
  assert.equal(cluster.bodies[0]?.Home, cluster.id(1))
  assert.match((await succeeded(cluster.meshctl('volume', 'rm', '-f', 'v1'))).err, /n2 still has/)
  assert.partialDeepStrictEqual(cluster.bodies, [{ Home: null, Setup: 'empty' }])
})

test('one name never removes different data by accident', async () => {
  await using cluster = await VolumeCluster.start()
  for (const at of [1, 2]) cluster.addHome(at, 'homes')
  for (const at of [1, 2]) cluster.addCopy(at, 'copies')
  assert.match((await cluster.meshctl('volume', 'rm', 'homes')).err, /homes@n2 or homes@n3/)
  assert.equal((await cluster.api.call('DELETE', '/volumes/homes')).status, 409)
  assert.match((await cluster.meshctl('volume', 'rm', 'copies')).err, /different data on n2 and n3/)
  assert.equal(cluster.names.flat().length, 4)
  await succeeded(cluster.meshctl('volume', 'rm', '--force', 'homes@n3', 'copies'))
  assert.deepEqual(cluster.names, [[], ['homes'], []])
  assert.deepEqual(
    cluster.bodies.map(({ Home }) => Home),
    [cluster.id(1)],
  )
})

test('without a quorum, only a volume without a home can be removed', async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(0, 'kept')
  cluster.addCopy(0, 'plain')
  cluster.api.mesh.fault = new MeshError({ code: 'raft/no-leader', unreachable: [] })
  assert.equal((await cluster.api.call('DELETE', '/volumes/kept')).status, 503)
  assert.equal((await cluster.api.call('DELETE', '/volumes/plain')).status, 204)
  assert.deepEqual(cluster.names[0], ['kept'])
})

test('a prune spares every copy of a kept volume, and otherwise follows the engine', async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(0, 'home')
  cluster.addHome(1, 'stray')
  cluster.addCopy(0, 'stray')
  cluster.addCopy(0, 'marked', { marker: { id: 'of another cluster', epoch: 1 } })
  const volumes = cluster.engines[0]?.volumes ?? new Map()
  volumes.set('plain', {}).set('labelled', { Labels: { a: 'b' } })
  volumes.set('nfs', { Options: { type: 'nfs' } })
  const prune = async (version: string, filters: object): Promise<unknown> => {
    const query = encodeURIComponent(JSON.stringify(filters))
    return (await cluster.api.call('POST', `/v${version}/volumes/prune?filters=${query}`)).json
  }
  assert.deepEqual(await prune('1.42', {}), { VolumesDeleted: ['by the engine'] })
  assert.deepEqual(await prune('1.41', { 'label!': ['a=b'] }), {
    VolumesDeleted: ['plain'],
    SpaceReclaimed: 100,
  })
  assert.partialDeepStrictEqual(await prune('1.44', { all: ['true'] }), {
    VolumesDeleted: ['labelled'],
  })
  assert.deepEqual(cluster.names[0], ['home', 'stray', 'marked', 'nfs'])
})

test('node rm refuses a home without --force', async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(2, 'v1')
  await succeeded(cluster.meshctl('node', 'demote', 'n3'))
  cluster.api.mesh.setMember(cluster.id(2), 'dead')
  const refused = await cluster.meshctl('node', 'rm', 'n3')
  assert.match(refused.err, /n3 is the home of volume v1[^]*--force/)
  await succeeded(cluster.meshctl('node', 'rm', '--force', 'n3'))
  await succeeded(cluster.meshctl('volume', 'rm', 'v1'))
  assert.deepEqual(cluster.bodies, [])
})

test('a volume takes along what a move has left, but no copy that may have other writes', async () => {
  await using cluster = await VolumeCluster.start()
  const id = cluster.addHome(0, 'v1')
  cluster.addCopy(1, 'v1', { marker: { id, epoch: 0 } })
  cluster.addCopy(2, 'v1', { hasData: false, folders: [old, kept] })
  assert.equal((await cluster.api.call('DELETE', '/volumes/v1')).status, 204)
  assert.deepEqual(cluster.names, [[], ['v1'], ['v1']])
  assert.partialDeepStrictEqual(cluster.bodies, [{ Home: null, Setup: 'empty' }])
})

test('while the home is down, the newest copy goes only with --force and by its name', async () => {
  await using cluster = await VolumeCluster.start()
  for (const name of ['v1', 'v2']) {
    cluster.addHome(1, name)
    cluster.addCopy(0, name, { hasData: false, folders: [old] })
  }
  cluster.api.mesh.setMember(cluster.id(1), 'dead')
  const { text } = await cluster.api.call('DELETE', '/volumes/v1')
  assert.match(text, /restore v1 --from n1\/old-/)
  assert.doesNotMatch(text, /volume rm/)
  for (const reference of ['v1@n1', `v1@n1/${old}`]) {
    assert.match((await cluster.meshctl('volume', 'rm', reference)).err, /newest[^]*--force/)
  }
  const { err } = await succeeded(cluster.meshctl('volume', 'rm', '--force', 'v1'))
  assert.match(err, /n1 still has data in a volume v1 \(n1\/old-/)
  assert.match((await cluster.meshctl('volume', 'rm', '--force', 'v1')).err, /the node is down/)
  await succeeded(cluster.meshctl('volume', 'rm', '--force', 'v2@n1'))
  assert.deepEqual(cluster.names[0], ['v1'])
})

test('the name of a node takes neither the live copy nor folders with different data', async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(0, 'v1')
  cluster.addCopy(1, 'v1', { folders: [kept] })
  assert.match((await cluster.meshctl('volume', 'rm', '-f', 'v1@n1')).err, /is the live copy/)
  assert.match((await cluster.meshctl('volume', 'rm', 'v1@n2')).err, /different data[^]*n2\/kept-/)
  for (const folder of [old, '_data', '../other']) {
    assert.equal((await cluster.meshctl('volume', 'rm', `v1@n2/${folder}`)).code, 3)
  }
  assert.deepEqual(cluster.names, [['v1'], ['v1'], []])
})

test('a restore point is removed by the name under which a volume lists it', async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(0, 'v1')
  cluster.addHome(0, 'v2')
  const { mesh } = cluster.api
  const Volumes = volumesOf(mesh.view().catalog).map(({ id: ID, name: Name, epoch: Epoch }) => ({
    ID,
    Name,
    Epoch,
    Home: cluster.id(0),
  }))
  const point = {
    Id: 'abc',
    Stack: 's',
    Index: 1,
    Specs: {},
    Volumes,
    Omitted: [],
    Step: 1,
    StepAtMs: 0,
  }
  const store = (Phase: 'ready' | 'checking') =>
    mesh.apply([storeRestorePoint(mesh.view().catalog, 's', { ...point, Phase }) ?? assert.fail()])
  const remove = (id: string) => cluster.meshctl('volume', 'rm', `v1@n1/restore-point/${id}`)

  store('checking')
  assert.equal((await remove('abc')).code, 4)
  store('ready')
  assert.equal((await remove('other')).code, 3)
  assert.match((await succeeded(remove('abc'))).err, /also gone for v2/)
  assert.deepEqual([restorePointsOf(mesh.view().catalog), cluster.names[0]], [[], ['v1', 'v2']])
})
