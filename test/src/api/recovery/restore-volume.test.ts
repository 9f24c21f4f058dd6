import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { VolumeRestorePlan } from '#model/responses/recovery.ts'
import { snapshotOf, startCluster } from './backed-up-cluster.ts'

test('a restore states the age of the newest good backup, and changes nothing unless confirmed', async () => {
  await using cluster = await startCluster()
  cluster.addTarget('offsite')
  cluster.addVolume('data')
  const Outcomes = { backup: { RunID: 'bad', Result: 'failed', EndedAtMs: 0, Failures: 1 } }
  const snapshots = [snapshotOf('a', 30), snapshotOf('b', 5), snapshotOf('c', 1, 'run=bad')]
  cluster.addBackups('offsite', 'data', snapshots, { Outcomes })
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
  const [, at = ''] = /failed its trial restore: torn\. .* --at (\S+)/.exec(err) ?? []
  const earlier = await restore('--at', at)
  assert.match(earlier.out, /aaaaaaaa on near, verified/)
  assert.doesNotMatch(earlier.err, /trial restore/)
  cluster.addBackups('far', 'data', [snapshotOf('c', 6)])
  assert.match((await restore()).out, /cccccccc on far/)
})

test('a failover needs a home that is down, and takes all volumes of the task in one write', async () => {
  await using cluster = await startCluster()
  cluster.addTarget('offsite')
  for (const name of ['data', 'log', 'other']) {
    cluster.addVolume(name)
    cluster.addBackups('offsite', name, [snapshotOf('a', 1)])
  }
  await cluster.createDatabase('data', 'log')
  const post = (name: string, body: object) =>
    cluster.api.call('POST', `/mesh/volumes/${name}/failover`, body)
  assert.match((await post('data', {})).text, /needs no failover/)
  cluster.api.mesh.setMember(cluster.node(1), 'dead')
  assert.match((await cluster.meshctl('volume', 'restore', 'data')).err, /volume failover data/)
  assert.match((await cluster.meshctl('volume', 'failover', 'data')).err, /may take writes/)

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
  assert.match(err, /meshctl backup dump data.*adopt data --empty/)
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
