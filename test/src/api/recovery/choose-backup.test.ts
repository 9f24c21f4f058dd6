import assert from 'node:assert/strict'
import { test } from 'node:test'
import { snapshotOf, startCluster, toBackup } from './backed-up-cluster.ts'

const dumpOf = (digit: string, hours: number) => ({
  ...snapshotOf(digit, hours, 'dump'),
  content: Buffer.from(digit),
})

async function startWithVolume() {
  const cluster = await startCluster()
  cluster.addTarget('offsite')
  cluster.addVolume('data')
  return {
    ...cluster,
    dump: (...flags: string[]) => cluster.meshctl('backup', 'dump', 'data', ...flags),
  }
}

test('a dump states its age, and the newer backups that were not chosen', async () => {
  await using cluster = await startWithVolume()
  const [large, small, files, lost] = [
    dumpOf('a', 30),
    dumpOf('b', 20),
    snapshotOf('c', 10),
    dumpOf('d', 5),
  ] as const
  const shrunken = { ...toBackup(small), Bytes: 20, ShrunkFromBytes: 2 << 20 }
  const Backups = [toBackup(lost), toBackup(files), shrunken, toBackup(large)]
  cluster.addBackups('offsite', 'data', [large, small, files], { Backups })
  const { out, err } = await cluster.dump()
  assert.equal(out, 'a')
  assert.match(err, /^The dump of data is 30 hours old .*: aaaaaaaa on offsite, not verified/)
  assert.match(
    err,
    /dddddddd .* lacks it\n.*cccccccc .* has the files.*\n.*--at bbbbbbbb selects it/,
  )
  const named = await cluster.dump('--at', 'bbbbbbbb')
  assert.equal(named.out, 'b')
  assert.match(named.err, /backup bbbbbbbb has only 20B, after 2Mi?B before/)
})

test('after a recovery, the size of a backup that is not listed is compared too', async () => {
  await using cluster = await startWithVolume()
  const large = dumpOf('a', 30)
  cluster.addBackups('offsite', 'data', [large, dumpOf('b', 5)], {
    Backups: [{ ...toBackup(large), Bytes: 2e6 }],
    RecoveredFolders: ['volume-data-data0000'],
  })
  const { out, err } = await cluster.dump()
  assert.equal(out, 'a')
  assert.match(err, /--at bbbbbbbb selects it/)
})

for (const [state, snapshots, Backups, message] of [
  ['cannot be read', null, [], /cannot read the backups of data[^]*no route/],
  ['lacks its listed backups', [], [toBackup(dumpOf('a', 1))], /cannot find the backups of data/],
] as const) {
  test(`a target that ${state} does not mean that there is no backup`, async () => {
    await using cluster = await startWithVolume()
    cluster.addBackups('offsite', 'data', snapshots && [], { Backups })
    const { err } = await cluster.dump()
    assert.match(err, message)
    assert.doesNotMatch(err, /has no|--empty/)
  })
}

test('a snapshot that cannot be read does not count as absent', async () => {
  await using cluster = await startWithVolume()
  cluster.addBackups('offsite', 'data', [dumpOf('a', 9), { ...dumpOf('b', 5), isDamaged: true }])
  assert.match((await cluster.dump()).err, /bbbbbbbb .* is newer, but cannot be read: invalid data/)
  assert.match((await cluster.dump('--at', 'bbbbbbbb')).err, /cannot read[^]*invalid data/)
})

for (const [Bytes, message] of [
  [0, /backup of volume data is empty[^]*restore data --at aaaaaaaa/],
  [20, /bbbbbbbb on offsite, not verified, 20B[^]*earlier volume data .* --at aaaaaaaa selects it/],
] as const) {
  test(`a backup of ${Bytes} bytes does not hide the large one of an earlier volume`, async () => {
    await using cluster = await startWithVolume()
    const large = snapshotOf('a', 9)
    const own = snapshotOf('b', 1)
    cluster.addBackups('offsite', 'removed', [large], {
      Volume: { ID: 'removed', Name: 'data' },
      Backups: [{ ...toBackup(large), Bytes: 3e6 }],
    })
    cluster.addBackups('offsite', 'data', [own], { Backups: [{ ...toBackup(own), Bytes }] })
    const plan = async (...flags: string[]) => {
      const { out, err } = await cluster.meshctl('volume', 'restore', 'data', ...flags)
      return out + err
    }
    assert.match(await plan(), message)
    assert.match(await plan('--at', 'aaaaaaaa'), /aaaaaaaa on offsite, not verified, \S+Mi?B/)
  })
}
