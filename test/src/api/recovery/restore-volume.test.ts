import assert from 'node:assert/strict'
import { test } from 'node:test'
import { mountRepositoryName, volumeOfMount } from '#model/backup/planning/included-mounts.ts'
import { repositoryId, repositoryKind } from '#model/backup/repository.ts'
import { newObject } from '#model/catalog-object.ts'
import type { VolumeRestorePlan } from '#model/responses/recovery.ts'
import { createVolume } from '#model/volumes/volume.ts'
import { snapshotOf, startCluster, toBackup } from './backed-up-cluster.ts'

test('a restore states the age of the newest good backup, and changes nothing unless confirmed', async () => {
  await using cluster = await startCluster()
  cluster.addTarget('offsite')
  cluster.addVolume('data')
  const Outcomes = { backup: { RunID: 'bad', Result: 'failed', EndedAtMs: 0, Failures: 1 } }
  const snapshots = [snapshotOf('a', 30), snapshotOf('b', 5), snapshotOf('c', 1, 'run=bad')]
  const Backups = snapshots.slice(0, 2).map(toBackup).toReversed()
  cluster.addBackups('offsite', 'data', snapshots, { Backups, Outcomes })
  const restore = (...flags: string[]) => cluster.meshctl('volume', 'restore', 'data', ...flags)
  const { code, out } = await restore()
  assert.match(out, /The backup of data is 5 hours old .*: bbbbbbbb on offsite, not verified/)
  assert.deepEqual([code, cluster.volumes()[0]?.Transfer], [1, undefined])
  for (const at of [
    '6h',
    'aaaaaaaa',
    new Date(snapshots[0]?.timeMs ?? 0).toISOString().replace(/\.\d+/, ''),
  ]) {
    assert.match((await restore('--at', at)).out, /aaaaaaaa/, at)
  }
  assert.equal((await restore('--at', '2001-01-01')).code, 3)
  assert.equal((await restore('--at', 'soon')).code, 2)
  assert.match((await restore('--as', 'data')).err, /already exists/)
})

test('a restore tells its node the size and the id range of the backup', async () => {
  await using cluster = await startCluster()
  cluster.addTarget('offsite')
  const id = cluster.addVolume('data')
  const snapshot = snapshotOf('a', 5, 'userns=1000.1000')
  cluster.addBackups('offsite', 'data', [snapshot], {
    Backups: [{ ...toBackup(snapshot), Bytes: 7 }],
  })

  const restore = (body: object) => cluster.api.call('POST', `/mesh/volumes/${id}/restore`, body)
  const { Backups: Confirmed } = (await restore({})).json as VolumeRestorePlan
  await restore({ Confirmed })
  assert.deepEqual(cluster.volumes()[0]?.Transfer?.Contents, { Bytes: 7, IdRange: '1000.1000' })
})

test('a kept folder is restored from a backup that mesh.backup.include took before it had a home', async () => {
  await using cluster = await startCluster()
  cluster.addTarget('offsite')
  const Mount = { Node: cluster.node(1), Source: '/srv/files' }
  const Name = mountRepositoryName(volumeOfMount(Mount))
  const snapshot = snapshotOf('a', 5)
  const Volume = { ID: volumeOfMount(Mount).id, Name: '/srv/files@n2' }
  const body = {
    Target: 'offsite',
    Name,
    Volume,
    Mount,
    Backups: [toBackup(snapshot)],
    Outcomes: {},
  }
  cluster.targets.set(`s3:host/offsite/${Name}`, [snapshot])
  cluster.api.mesh.apply([
    { kind: 'create', object: newObject(repositoryKind, repositoryId('offsite', Name), body) },
    createVolume('f'.repeat(25), { Name: Mount.Source, Home: Mount.Node, Epoch: 1, Services: [] }),
  ])

  for (const reference of ['/srv/files', '/srv/files@n2']) {
    const { out, err } = await cluster.meshctl('volume', 'restore', reference)
    assert.match(out, /aaaaaaaa on offsite[^]*set aside/, err)
  }
})

test('a snapshot that the catalog does not list is used only by its id, or after a recovery', async () => {
  await using cluster = await startCluster()
  cluster.addTarget('offsite')
  const listed = snapshotOf('a', 30)
  const snapshots = [listed, snapshotOf('b', 5), snapshotOf('c', -100)]
  for (const name of ['data', 'recovered', 'bare']) cluster.addVolume(name)
  const Backups = [toBackup(listed)]
  cluster.addBackups('offsite', 'data', snapshots, { Backups })
  cluster.addBackups('offsite', 'recovered', snapshots.slice(0, 2), {
    Backups,
    RecoveredFolders: ['volume-recovered-recovere'],
  })
  cluster.addBackups('offsite', 'bare', snapshots, { Backups: [] })
  const restore = (...args: string[]) => cluster.meshctl('volume', 'restore', ...args)
  const newest = await restore('data')
  assert.match(newest.out, /aaaaaaaa on offsite/)
  assert.match(newest.err, /has not recorded .* --at cccccccc selects it/)
  assert.match((await restore('data', '--at', '1h')).out, /aaaaaaaa/)
  for (const args of [['data', '--at', 'bbbbbbbb'], ['recovered']]) {
    const { out, err } = await restore(...args)
    assert.match(out, /bbbbbbbb on offsite/)
    assert.match(err, /no manager has a record of backup bbbbbbbb/)
  }
  assert.match((await restore('bare')).err, /has no backup[^]*--at cccccccc/)
})

test('a restore reads the folder of its backup, and needs a node that is upgraded', async () => {
  await using cluster = await startCluster()
  cluster.addTarget('offsite')
  cluster.addVolume('data')
  const first = snapshotOf('a', 30)
  const second = snapshotOf('b', 5)
  const Folder = 'volume-data-data0000.2'
  const Backups = [{ ...toBackup(second), Folder }, toBackup(first)]
  cluster.addBackups('offsite', 'data', [first], { Backups })
  cluster.targets.set(`s3:host/offsite/${Folder}`, [second])
  const post = (body: object) => cluster.api.call('POST', '/mesh/volumes/data/restore', body)
  const folderAt = async (At?: string) =>
    ((await post({ At })).json as VolumeRestorePlan).Backups[0]?.Repository
  assert.deepEqual([await folderAt(), await folderAt('aaaaaaaa')], [Folder, Folder.slice(0, -2)])
  const passwords = async (...flags: string[]) =>
    (await cluster.meshctl('backup', 'password', ...flags, 'data')).out.match(/[\da-f]{64}/g)
  const all = await passwords()
  assert.deepEqual([all?.length, await passwords('-q')], [2, all?.slice(0, 1)])
})

test('a target that responds is preferred, with a warning about the other', async () => {
  await using cluster = await startCluster()
  for (const name of ['near', 'far']) cluster.addTarget(name)
  cluster.addVolume('data')
  cluster.addBackups('near', 'data', null, { Backups: [{ ID: 'aaaaaaaa', AtMs: Date.now() }] })
  cluster.addBackups('far', 'data', [snapshotOf('b', 5)])
  const { out, err } = await cluster.meshctl('volume', 'restore', 'data')
  assert.match(out, /bbbbbbbb on far/)
  assert.match(err, /cannot read the backups on near: no route/)
})

test('a backup that failed its trial restore gets a warning, and another target is preferred', async () => {
  await using cluster = await startCluster()
  for (const name of ['near', 'far']) cluster.addTarget(name)
  cluster.addVolume('data')
  const snapshots = [snapshotOf('a', 30), snapshotOf('b', 5)]
  const Backups = snapshots
    .map(({ id, timeMs }) => ({ ID: id.slice(0, 8), AtMs: timeMs, VerifiedAtMs: timeMs }))
    .toReversed()
  const verify = { RunID: 'r', Result: 'failed', Error: 'torn', EndedAtMs: Date.now(), Failures: 1 }
  cluster.addBackups('near', 'data', snapshots, { Backups, Outcomes: { verify } })
  const restore = (...flags: string[]) => cluster.meshctl('volume', 'restore', 'data', ...flags)
  const { out, err } = await restore()
  assert.match(out, /bbbbbbbb on near, not verified/)
  const [, at = ''] = /failed its trial restore: "torn"\. .* --at (\S+)/.exec(err) ?? []
  const earlier = await restore('--at', at)
  assert.match(earlier.out, /aaaaaaaa on near, verified/)
  assert.doesNotMatch(earlier.err, /trial restore/)
  cluster.addBackups('far', 'data', [snapshotOf('c', 6)])
  assert.match((await restore()).out, /cccccccc on far/)
})

test('a failover needs a home that is down, and takes all volumes of the task in one write', async () => {
  await using cluster = await startCluster()
  cluster.addTarget('offsite')
  const snapshots = [snapshotOf('a', 1)]
  for (const name of ['data', 'log', 'other']) {
    cluster.addVolume(name)
    cluster.addBackups('offsite', name, snapshots)
  }
  await cluster.createDatabase('data', 'log')
  const post = (name: string, body: object) =>
    cluster.api.call('POST', `/mesh/volumes/${name}/failover`, body)
  assert.match((await post('data', {})).text, /needs no failover/)
  cluster.api.mesh.setMember(cluster.node(1), 'dead')
  const { out, err } = await cluster.meshctl('volume', 'restore', 'data')
  assert.match(out + err, /n[13] becomes the home[^]*may take writes/)

  const { Backups: foreign } = (await post('other', {})).json as VolumeRestorePlan
  assert.equal((await post('data', { Confirmed: foreign })).status, 409)
  const { Backups } = (await post('data', { Node: 'n3' })).json as VolumeRestorePlan
  assert.equal((await post('data', { Node: 'n3', Confirmed: Backups })).status, 200)
  assert.deepEqual(
    cluster.volumes().map(({ Transfer }) => Transfer?.To),
    [cluster.node(2), cluster.node(2), undefined],
  )
  assert.match((await post('log', {})).text, /already being copied to n3/)
})

test('a dump never replaces the files of a volume, and can be printed', async () => {
  await using cluster = await startCluster()
  cluster.addTarget('offsite')
  cluster.addVolume('data')
  cluster.addBackups('offsite', 'data', [
    { ...snapshotOf('a', 1, 'dump'), content: Buffer.from('SELECT 1') },
  ])
  const { code, err } = await cluster.meshctl('volume', 'restore', 'data', '--yes')
  assert.equal(code, 4)
  assert.match(err, /meshctl backup dump data.*restore data --empty/)
  assert.equal((await cluster.meshctl('backup', 'dump', 'data')).out, 'SELECT 1')
})

test('the backups of a removed volume can be restored', async () => {
  await using cluster = await startCluster()
  cluster.addTarget('offsite')
  cluster.addBackups('offsite', 'gone', [snapshotOf('a', 1)])
  assert.match(
    (await cluster.meshctl('volume', 'restore', 'gone')).out,
    /into the new volume gone on n\d/,
  )
  assert.equal((await cluster.meshctl('volume', 'restore', 'unknown')).code, 3)
})

test('a restore into a new volume that has failed leaves no entry in the listing', async () => {
  await using cluster = await startCluster()
  const EndedAt = new Date(0).toISOString()
  const LastTransfer = {
    Id: 'failed',
    To: cluster.node(1),
    Cause: 'restore',
    EndedAt,
    Error: 'no route',
  } as const
  cluster.api.mesh.apply([
    createVolume('copy'.padEnd(25, '0'), {
      Name: 'copy',
      Home: null,
      Epoch: 1,
      Services: [],
      LastTransfer,
    }),
  ])
  assert.equal((await cluster.meshctl('volume', 'ls', '-q')).out, '')
  const { json } = await cluster.api.call('GET', '/mesh/volumes?filters={"transfer":["failed"]}')
  assert.partialDeepStrictEqual(json, [{ Name: 'copy' }])
})
