import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { encodeSnapshot, takeSnapshot } from '#api/cluster/snapshot-file.ts'
import { obstacleOf } from '#manager/backup/planning/runs.ts'
import { createImageSet } from '#model/backup/image-sets.ts'
import { backupSubjectsOf } from '#model/backup/planning/coverage.ts'
import { repositoriesOf, updateRepository } from '#model/backup/repository.ts'
import { mountRepositoryName, volumeOfMount } from '#model/backup/planning/included-mounts.ts'
import { backupTargetsOf } from '#model/backup/target.ts'
import { deleteChange } from '#model/catalog-object.ts'
import { clusterOf } from '#model/cluster/cluster.ts'
import { presetLabelsOf } from '#model/cluster/node-preset.ts'
import { nodeById } from '#model/node.ts'
import type { RecoveryPlan } from '#model/responses/recovery.ts'
import { dataByName } from '#model/secrets/data-object.ts'
import { servicesOf } from '#model/service.ts'
import { completeTransfer } from '#model/volumes/transfer-groups.ts'
import { updateVolume, volumesOf } from '#model/volumes/volume.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { password, snapshotOf, startCluster, toBackup } from './backed-up-cluster.ts'

const Address = 's3:moved/offsite'
const request = { Address, Password: password, Confirmed: 'aaaaaaaa' }

/** Backs up a cluster with a database on n2, and returns a new one with the nodes n2 and spare. */
async function loseCluster(
  more?: (lost: Awaited<ReturnType<typeof startCluster>>) => Promise<void>,
) {
  await using lost = await startCluster()
  await lost.api.call('POST', '/secrets/create', { Name: 'keys', Data: btoa('id:old') })
  lost.addTarget('offsite', { Secret: 'keys' })
  const volumeId = lost.addVolume('data')
  lost.addBackups('offsite', 'data', [], { Requested: ['backup'] })
  await lost.createDatabase('data')
  await lost.meshctl('notify', 'add', 'https://example.com/hook')
  for (const name of ['n2', 'n3']) {
    await lost.meshctl('node', 'update', '--label-add', `was=${name}`, name)
  }
  await more?.(lost)
  const state = takeSnapshot(lost.api.mesh.view().catalog, { clusterId: 'lost', takenAtMs: 0 })
  // Fake clusters generate the same ids.
  const text = lost.api.mesh.nodeIds.reduce(
    (json, id) => json.replaceAll(id, `0${id.slice(0, -1)}`),
    JSON.stringify(state).replace(`"ClusterID":"${lost.api.mesh.clusterId}"`, '"ClusterID":"lost"'),
  )
  const content = Buffer.concat(await encodeSnapshot(JSON.parse(text) as typeof state))
  const cluster = await startCluster(
    new Map([[`${Address}/cluster`, [{ ...snapshotOf('a', 1), content }]]]),
    ['n2', 'spare'],
  )
  const recover = (body: object) => cluster.api.call('POST', '/mesh/recovery', body)
  return { ...cluster, recover, content, volumeId, catalog: () => cluster.api.mesh.view().catalog }
}

test('volumes arrive before services and targets last, with the new address and credentials', async () => {
  await using cluster = await loseCluster()
  const kinds: string[] = []
  cluster.api.mesh.watchCatalog(({ reset, upserts }) => {
    if (!reset) kinds.push(...upserts.map(({ kind }) => kind))
  })
  const { json } = await cluster.recover({ Address, Password: password })
  assert.partialDeepStrictEqual(json, {
    Volumes: [{ Name: 'data', NodeID: cluster.node(0) }],
    MissingNodes: ['n1', 'n3'],
  })
  assert.deepEqual(kinds, [])

  await cluster.recover({ ...request, Credentials: 'id:new' })
  const order = ['volume', 'service', 'secret', 'backup-target', 'backup-repository']
  assert.deepEqual(
    [...new Set(kinds)].filter((kind) => order.includes(kind)),
    order,
  )
  const catalog = cluster.catalog()
  assert.equal(nodeById(catalog, cluster.volumes()[0]?.Home ?? ''), undefined)
  assert.equal(backupTargetsOf(catalog)[0]?.Address, Address)
  assert.deepEqual(repositoriesOf(catalog)[0]?.RecoveredFolders, ['volume-data-data0000'])
  assert.equal(dataByName(catalog, 'secret', 'keys')?.body.Spec.Data, btoa('id:new'))
  assert.deepEqual(nodeById(catalog, cluster.node(0))?.body.Spec.Labels, { was: 'n2' })
  assert.deepEqual(presetLabelsOf(catalog, 'n3'), { was: 'n3' })
})

test('a recovery needs the password and an empty cluster, and a repeated one removes nothing', async () => {
  await using cluster = await loseCluster()
  assert.match((await cluster.recover({ ...request, Password: 'a' })).text, /does not open/)
  const createSecret = (Name: string) =>
    cluster.api.call('POST', '/secrets/create', { Name, Data: 'YQ==' })
  await createSecret('own')
  assert.match((await cluster.recover(request)).text, /not empty/)
  await cluster.meshctl('secret', 'rm', 'own')
  await createSecret('keys')
  assert.equal((await cluster.recover(request)).status, 200)
  await createSecret('own')
  assert.equal(((await cluster.recover(request)).json as RecoveryPlan).IsResumed, true)
  assert.ok(dataByName(cluster.catalog(), 'secret', 'own'))
})

test('a recovery goes on when the leader is lost between its writes', async () => {
  await using cluster = await loseCluster()
  const { mesh, socketPath } = cluster.api
  const record = { exists: true, hasData: true, marker: { id: cluster.volumeId, epoch: 3 } }
  mesh.volumes.set(cluster.node(1), new Map([['data', record]]))
  const stopWatching = mesh.watchCatalog(({ reset, upserts }) => {
    if (!reset && upserts.some(({ kind }) => kind === 'volume')) {
      mesh.fault = new MeshError({ code: 'raft/no-leader' })
    }
  })
  const onError = (): void => {
    if (mesh.fault === null) return
    stopWatching()
    mesh.fault = null
  }
  const command = ['cluster', 'recover', Address, '--yes']
  const { code, out, err } = await meshctl(socketPath, command, { secret: password, onError })
  assert.equal(code, 0, err)
  assert.match(err, /the restore stopped after 1 of 2 transactions; trying again/)
  assert.match(out, /Restored the state[^]*The cluster is recovered/)
  assert.equal(servicesOf(cluster.catalog()).length, 1)
  assert.equal(backupTargetsOf(cluster.catalog()).length, 1)
})

test("a recovery names a service's pushed image that it cannot restore, and goes on", async () => {
  await using cluster = await loseCluster(async ({ api }) => {
    const Digest = `sha256:${'1'.repeat(64)}`
    const Platform = { os: 'linux', architecture: 'amd64' }
    const body = {
      Name: 'shop:1',
      Digest,
      Config: { Digest, Size: 2 },
      Layers: [],
      Platform,
      PushedAt: new Date().toISOString(),
    }
    api.mesh.apply([
      { kind: 'create', object: { kind: 'image', id: Digest, claims: [], body } },
      { kind: 'create', object: { kind: 'image-tag', id: body.Name, claims: [], body } },
    ])
    const TaskTemplate = { ContainerSpec: { Image: 'shop:1' } }
    await api.call('POST', '/services/create', { Name: 'shop', TaskTemplate })
  })
  const record = { exists: true, hasData: true, marker: { id: cluster.volumeId, epoch: 3 } }
  cluster.api.mesh.volumes.set(cluster.node(1), new Map([['data', record]]))
  const { out, err } = await cluster.meshctl('cluster', 'recover', Address, '--yes')
  assert.match(err, /the pushed images cannot be read[^]*lack these images.*: shop:1$/m)
  assert.match(out, /The cluster is recovered, except for the images/)
})

test('a copy that has survived on a node wins over the backup', async () => {
  await using cluster = await loseCluster()
  const record = { exists: true, hasData: true, marker: { id: cluster.volumeId, epoch: 3 } }
  cluster.api.mesh.volumes.set(cluster.node(1), new Map([['data', record]]))
  const { code, out } = await cluster.meshctl('cluster', 'recover', Address, '--yes')
  assert.match(out, /Volume data still has its data on spare/)
  assert.equal(code, 0)
  assert.partialDeepStrictEqual(cluster.volumes(), [
    { Home: cluster.node(1), Epoch: 4, Setup: 'as-is' },
  ])
})

test('a copy on a worker that cannot prove it is neither taken nor replaced by the backup', async () => {
  await using cluster = await loseCluster()
  await cluster.meshctl('node', 'demote', 'spare')
  const record = { exists: true, hasData: true, marker: { id: cluster.volumeId, epoch: 3 } }
  cluster.api.mesh.volumes.set(cluster.node(1), new Map([['data', record]]))
  const { code, out, err } = await cluster.meshctl('cluster', 'recover', Address, '--yes')
  assert.match(out, /Volume data waits for your choice, because spare reports a copy/)
  assert.match(err, /volume restore data --from spare/)
  const [{ Epoch, Transfer } = assert.fail()] = cluster.volumes()
  assert.deepEqual([code, Epoch, Transfer], [1, 1, undefined])
})

test('a recovery passes over a newer state whose data is damaged, and says so', async () => {
  await using cluster = await loseCluster()
  cluster.targets.get(`${Address}/cluster`)?.push(snapshotOf('b', 0.5))
  const { json } = await cluster.recover({ Address, Password: password })
  const { Snapshot, Warnings = [] } = json as RecoveryPlan
  assert.equal(Snapshot, 'aaaaaaaa')
  assert.match(Warnings.join(), /may be newer cannot be read.*ciphertext/)
  assert.equal((await cluster.recover({ ...request, Confirmed: 'bbbbbbbb' })).status, 400)
})

const backupAt = (AtMs: number, Size: number) => ({
  ID: `${AtMs}`.padEnd(8, '0'),
  AtMs,
  Run: { ID: `${AtMs}`, Size },
})

test('the plan gives the age of no backup on a lost machine, nor of an incomplete run', async () => {
  await using cluster = await loseCluster(async (lost) => {
    const { mesh } = lost.api
    const Backups = [backupAt(2000, 2), backupAt(1000, 1)]
    for (const it of repositoriesOf(mesh.view().catalog)) {
      mesh.apply([updateRepository(mesh.view().catalog, { ...it, Backups })])
    }
    lost.addTarget('own', { Address: 'node:n1', StoreNode: lost.node(0), Password: 'other' })
    lost.addBackups('own', 'data', null, { Backups: [backupAt(3000, 1)] })
  })
  const { json } = await cluster.recover({ Address, Password: password })
  assert.equal(Date.parse((json as RecoveryPlan).Volumes[0]?.BackupAt ?? ''), 1000)
})

test('the plan says that a constraint ties a volume to a lost node, until that is removed', async () => {
  await using cluster = await loseCluster(async (lost) => {
    const { mesh } = lost.api
    await lost.meshctl('service', 'update', '-d', '--constraint-add', 'node.labels.was==n3', 'db')
    for (const it of volumesOf(mesh.view().catalog)) {
      mesh.apply([updateVolume(it, { ...it.body, Home: lost.node(2) })])
    }
    for (const it of repositoriesOf(mesh.view().catalog)) {
      mesh.apply([updateRepository(mesh.view().catalog, { ...it, Backups: [backupAt(1000, 1)] })])
    }
  })
  const recover = (...flags: string[]) => cluster.meshctl('cluster', 'recover', Address, ...flags)
  const { out } = await recover()
  assert.match(out, /data is not restored yet, because no node fits .* node.labels.was==n3 of db/)
  assert.deepEqual(cluster.volumes(), [])

  assert.match((await recover('--yes')).err, /no node can take volume data[^]*--constraint-rm/)
  await cluster.meshctl('service', 'update', '-d', '--constraint-rm', 'node.labels.was==n3', 'db')
  assert.match((await recover()).out, /Volume data gets the data of its last backup/)
})

test('the address of a target means the node of that name which is up', async () => {
  await using cluster = await startCluster(new Map([['node:n1/cluster', []]]), ['n1', 'n1'])
  cluster.api.mesh.setMember(cluster.node(1), 'dead')
  const { err } = await cluster.meshctl('cluster', 'recover', 'node:n1')
  assert.match(err, /node:n1 has no backup of a cluster's state/)
})

test('a recovery signs that it has taken over, and a drill does not', async () => {
  await using cluster = await loseCluster()
  const statement = () => clusterOf(cluster.catalog())?.body.Succession
  assert.equal((await cluster.recover({ ...request, IsDrill: true })).status, 200)
  assert.equal(statement(), undefined)
  await cluster.recover(request)
  assert.partialDeepStrictEqual(statement(), { formerClusterId: 'lost', manager: 'n2' })
})

test('a volume without a backup keeps waiting, and the command fails', async () => {
  await using cluster = await loseCluster()
  cluster.targets.set(`${Address}/volume-data-data0000`, [])
  const { code, err } = await cluster.meshctl('cluster', 'recover', Address, '--yes')
  assert.match(err, /volume data has no backup[^]*the state is restored, but not volume data/)
  assert.deepEqual([code, cluster.volumes()[0]?.Epoch], [1, 1])
})

test('a recovery of a chosen state takes no data that is newer than that state', async () => {
  await using cluster = await loseCluster()
  cluster.targets.set(`${Address}/volume-data-data0000`, [snapshotOf('b', 0.5)])
  const { code, err } = await cluster.meshctl('cluster', 'recover', Address, '--at=aaaaaaaa', '-y')
  assert.match(err, /volume data has no backup/)
  assert.deepEqual([code, cluster.volumes()[0]?.Transfer], [1, undefined])
  assert.match((await cluster.meshctl('volume', 'restore', 'data')).out, /bbbbbbbb/)
})

test('a service whose image has changed since the backup returns to that image before its data arrives', async () => {
  await using cluster = await loseCluster(async (lost) => {
    const { catalog } = lost.api.mesh.view()
    const [repository = assert.fail()] = repositoriesOf(catalog)
    const Backups = [{ ...toBackup(snapshotOf('b', 3)), ImageSet: 'set' }]
    lost.api.mesh.apply([
      createImageSet('set', { db: 'earlier:1' }),
      updateRepository(catalog, { ...repository, Backups }),
    ])
  })
  cluster.targets.set(`${Address}/volume-data-data0000`, [snapshotOf('b', 3)])
  const stateOfService = () =>
    servicesOf(cluster.catalog()).map(({ template, mesh }) => [template.image, mesh.isStopped])

  const duringRestore = new Set<unknown>()
  const onSleep = () => {
    const tasks = cluster.catalog().list('task')
    cluster.api.mesh.apply(tasks.map(({ id }) => deleteChange('task', id, null)))
    const [volume] = volumesOf(cluster.catalog())
    if (volume?.body.Transfer === undefined) return
    duringRestore.add(stateOfService()[0]?.[0])
    const now = new Date().toISOString()
    const ended = completeTransfer(cluster.catalog(), volume.body, volume.body.Transfer, now)
    cluster.api.mesh.apply([updateVolume(volume, ended)])
  }
  const command = ['cluster', 'recover', Address, '--yes']
  const { code, out, err } = await meshctl(cluster.api.socketPath, command, {
    secret: password,
    onSleep,
  })
  assert.equal(code, 0, err)
  assert.match(out, /but had earlier:1 .* returns to that image/)
  assert.deepEqual([[...duringRestore], stateOfService()], [['earlier:1'], [['earlier:1', false]]])
})

test("neither a drill nor another cluster's snapshot starts backups, until a recovery does", async () => {
  await using cluster = await loseCluster()
  const obstacle = () => {
    const [state] = backupSubjectsOf(cluster.catalog())
    assert.ok(state)
    return obstacleOf(state, cluster.catalog())?.what ?? null
  }
  await cluster.api.call('POST', '/mesh/snapshot?foreign=1', cluster.content)
  assert.match(obstacle() ?? '', /read-only/)
  await cluster.recover(request)
  assert.equal(obstacle(), null)
  await cluster.recover({ ...request, IsDrill: true })
  assert.match(obstacle() ?? '', /read-only/)
})

test('the receivers of a lost cluster get messages after a recovery, but not in a drill', async () => {
  await using cluster = await loseCluster()
  const status = async () => (await cluster.meshctl('notify', 'ls', '--format', '{{.Status}}')).out
  await cluster.recover({ ...request, IsDrill: true })
  assert.equal(await status(), 'inactive\n')
  await cluster.recover(request)
  assert.equal(await status(), 'untested\n')
})

test('a recovery takes the backup in a folder that the state does not know, and continues above it', async () => {
  await using cluster = await loseCluster()
  const folder = `${Address}/volume-data-data0000`
  cluster.targets.set(folder, [snapshotOf('b', 3)])
  cluster.targets.set(`${folder}.9`, [snapshotOf('c', 2)])
  cluster.targets.set(`${folder}.10`, [])
  await cluster.recover(request)
  assert.equal(cluster.volumes()[0]?.Epoch, 10)
  const failover = () => cluster.api.call('POST', '/mesh/volumes/data/failover', {})
  assert.partialDeepStrictEqual((await failover()).json, { Backups: [{ Snapshot: 'cccccccc' }] })

  cluster.targets.delete(`${folder}.9`)
  assert.match(
    (await failover()).text,
    /cannot read the folder volume-data-data0000.9.*--at bbbbbbbb/,
  )
  cluster.targets.set(`${folder}.11`, [snapshotOf('d', 1)])
  await cluster.recover(request)
  assert.equal(cluster.volumes()[0]?.Epoch, 11)
  assert.partialDeepStrictEqual((await failover()).json, { Backups: [{ Snapshot: 'dddddddd' }] })
})

test('a recovery restores a volume that is newer than the state, and names those that it leaves out', async () => {
  await using cluster = await loseCluster()
  cluster.targets.set(`${Address}/volume-late-abcd1234.2`, [snapshotOf('b', 0.5)])
  cluster.targets.set(`${Address}/volume-data-again000`, [snapshotOf('c', 0.5)])
  cluster.targets.set(`${Address}/mount-srv-unknown`, [])
  const { Volumes, Warnings = [] } = (await cluster.recover(request)).json as RecoveryPlan
  assert.deepEqual(
    Volumes.map(({ Name }) => Name),
    ['data', 'late'],
  )
  assert.match(Warnings.join(), /meshctl volume restore data --at cccccccc/)
  assert.match(Warnings.join(), /the folder mount-srv-unknown/)
  const { json } = await cluster.api.call('POST', '/mesh/volumes/late/failover', {})
  assert.partialDeepStrictEqual(json, { Backups: [{ Repository: 'volume-late-abcd1234.2' }] })
})

test('a repeated recovery completes a state that was half written, and keeps later objects', async () => {
  await using cluster = await loseCluster()
  await cluster.recover(request)
  const kinds = ['backup-repository', 'backup-target', 'secret', 'data-name']
  const unwritten = kinds.flatMap((kind) => cluster.catalog().list(kind))
  cluster.api.mesh.apply(
    unwritten.map(({ kind, id }) => ({ kind: 'delete', ref: { kind, id }, ifVersion: null })),
  )
  await cluster.api.call('POST', '/secrets/create', { Name: 'own', Data: 'YQ==' })
  assert.equal((await cluster.recover(request)).status, 200)
  for (const name of ['keys', 'own']) assert.ok(dataByName(cluster.catalog(), 'secret', name), name)
})

test('the service of an included bind mount stays stopped until that mount is restored', async () => {
  let home = ''
  await using cluster = await loseCluster(async (lost) => {
    home = `0${lost.node(1).slice(0, -1)}`
    const Mounts = [{ Type: 'bind', Source: '/srv/files', Target: '/files' }]
    const TaskTemplate = { ContainerSpec: { Image: 'a', Mounts } }
    const Labels = { 'mesh.backup.include': '/files' }
    await lost.api.call('POST', '/services/create', { Name: 'web', Labels, TaskTemplate })
  })
  const folder = mountRepositoryName(volumeOfMount({ Node: nodeId(home), Source: '/srv/files' }))
  cluster.targets.set(`${Address}/${folder}`, [snapshotOf('b', 0.5)])
  const stopped = () =>
    servicesOf(cluster.catalog()).flatMap((it) => (it.mesh.isStopped ? it.name : []))
  const { Mounts } = (await cluster.recover(request)).json as RecoveryPlan
  assert.deepEqual(Mounts, [
    { Name: '/srv/files@n2', Services: ['web'], IsSettled: false, HasData: false },
  ])
  assert.deepEqual(stopped(), ['web'])

  // The command has ended after the restore, and is repeated.
  const repository = repositoriesOf(cluster.catalog()).find(({ Mount }) => Mount) ?? assert.fail()
  const restore = { RunID: 'run', EndedAtMs: 1, Result: 'succeeded', Failures: 0 } as const
  cluster.api.mesh.apply([
    updateRepository(cluster.catalog(), { ...repository, Outcomes: { restore } }),
  ])
  await cluster.meshctl('cluster', 'recover', Address, '--yes')
  assert.deepEqual(stopped(), [])
})
