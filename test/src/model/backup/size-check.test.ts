import assert from 'node:assert/strict'
import { test } from 'node:test'
import { checkBackup } from '#manager/health/backup-rules.ts'
import { lastBackupOf, type Backup, type BackupRepository } from '#model/backup/repository.ts'
import { expiredBackups } from '#model/backup/retention.ts'
import { cutBackups, maxListedBackups, runRecordKey } from '#model/backup/run-record.ts'
import { withAcceptedSize, withSizeCheck } from '#model/backup/size-check.ts'
import { BackupCluster } from '#test/support/backup/backup-cluster.ts'

const MB = 1_000_000

/** Returns the list after backups of these sizes, one on each day. */
const listOf = (sizes: readonly number[], labels = {}): Backup[] =>
  sizes.reduce<Backup[]>(
    (list, Bytes, day) => [
      withSizeCheck({ ID: String(day), AtMs: day * 86_400_000, Bytes }, list, labels),
      ...list,
    ],
    [],
  )

const marksOf = (list: readonly Backup[]): string =>
  list
    .map((it) => (it.ShrunkFromBytes ? 'x' : '.'))
    .toReversed()
    .join('')

test('a backup under a tenth of a large one is shrunken, and so is each until half has returned', () => {
  assert.equal(marksOf(listOf([20 * MB, 2 * MB, 0.2 * MB, 1])), '....')
  assert.equal(marksOf(listOf([MB, 1])), '..')
  assert.equal(marksOf(listOf([20 * MB, 2 * MB - 1, 20, 9 * MB, 10 * MB])), '.xxx.')
  assert.equal(marksOf(listOf([20 * MB, 20], { 'mesh.backup.size-check': 'false' })), '..')
})

test('an empty backup is shrunken after any data, unless the label says otherwise', () => {
  assert.equal(marksOf(listOf([0, 0, 5, 0, 0, 1])), '...xx.')
  assert.equal(marksOf(listOf([5, 0], { 'mesh.backup.size-check': 'false' })), '..')
  const dump = { ID: 'a', AtMs: 1, Bytes: 20, IsDump: true }
  assert.equal(marksOf([withSizeCheck({ ID: 'b', AtMs: 2, Bytes: 0 }, [dump])]), 'x')
})

test('a dump is not compared with files, and an unknown size is no evidence', () => {
  const files = listOf([20 * MB])
  assert.equal(marksOf([withSizeCheck({ ID: 'a', AtMs: 1, Bytes: 20, IsDump: true }, files)]), '.')
  assert.equal(marksOf([withSizeCheck({ ID: 'a', AtMs: 1 }, files)]), 'x')
})

test('shrunken backups displace no good one, but each other', () => {
  const [added = assert.fail(), ...earlier] = listOf([9 * MB, 9 * MB, 20, 20, 20, 20])
  const expired = (newest: Backup) =>
    expiredBackups(newest, earlier, { last: 2 }).map(({ ID }) => ID)
  assert.deepEqual(expired(added), ['3', '2'])
  const { ShrunkFromBytes: _, ...accepted } = added
  assert.deepEqual(expired(accepted), ['3', '2', '0'])
  const long = cutBackups(listOf([9 * MB, ...Array<number>(maxListedBackups).fill(20)]))
  assert.deepEqual([long.length, long.at(-1)?.ID], [maxListedBackups, '0'])
})

function afterLargeBackup() {
  const cluster = new BackupCluster()
  cluster.addVolume('data', 1)
  cluster.putService('db', ['data'])
  cluster.addTarget()
  const backUp = (ID: string, Bytes: number): void => {
    cluster.request('backup', 'data')
    cluster.reportRun('data', { Result: 'stored', ID, AtMs: cluster.nowMs, Bytes })
    cluster.reportRun('data')
  }
  backUp('large', 9 * MB)
  return { cluster, backUp }
}

test('a shrunken backup is an error and is not verified, until a person accepts it', () => {
  const { cluster, backUp } = afterLargeBackup()
  const verify = (): boolean => {
    cluster.request('verify', 'data')
    cluster.reportRun('data', { Result: 'succeeded', IsVerified: true })
    return cluster.repository('data').Backups[0]?.VerifiedAtMs !== undefined
  }
  backUp('small', 20)
  assert.deepEqual([verify(), cluster.report('data').Status], [false, 'shrunken'])
  assert.equal(lastBackupOf([cluster.repository('data')])?.ID, 'large')
  const [finding] = checkBackup(cluster.report('data'))
  assert.match(
    `${finding?.severity} ${finding?.hint}`,
    /^error .*verify data --accept backup:size`$/,
  )
  const body = cluster.repository('data')
  cluster.put('backup-repository', `offsite/${body.Name}`, withAcceptedSize(body))
  assert.equal(verify(), true)
  backUp('later', 20)
  assert.equal(cluster.report('data').Status, 'ok')
})

const expired = ({ Backups: [added = assert.fail(), ...earlier] }: BackupRepository) =>
  expiredBackups(added, earlier, { last: 1 }).map(({ ID }) => ID)

test('the last large backup is spared until a person accepts, also after the size has recovered', () => {
  const { cluster, backUp } = afterLargeBackup()
  backUp('small', 20)
  backUp('grown', 5 * MB)
  const body = cluster.repository('data')
  assert.deepEqual([cluster.report('data').Status, expired(body)], ['ok', ['small']])
  assert.deepEqual(expired(withAcceptedSize(body)), ['small', 'large'])
})

test('an emptied volume is accepted once, and one that an operator has started empty needs no acceptance', () => {
  const { cluster, backUp } = afterLargeBackup()
  const statusAfter = (ID: string, Bytes: number) => {
    backUp(ID, Bytes)
    return cluster.report('data').Status
  }
  assert.equal(statusAfter('drained', 0), 'shrunken')
  const body = cluster.repository('data')
  cluster.put('backup-repository', `offsite/${body.Name}`, withAcceptedSize(body))
  assert.deepEqual([statusAfter('still', 0), statusAfter('filled', 5)], ['ok', 'ok'])
  cluster.changeVolume('data', { Epoch: 2 })
  assert.equal(statusAfter('started', 0), 'ok')
})

test('the first backup on a new target is compared with those on the others', () => {
  const { cluster } = afterLargeBackup()
  cluster.addTarget('second')
  cluster.putService('db', ['data'], { 'mesh.backup.target': 'second' })
  cluster.request('backup', 'data')
  const body = cluster.repository('data', 'second')
  const key = runRecordKey(body.Run ?? assert.fail(), body)
  cluster.records.set(`${cluster.node(1)} ${key}`, {
    Result: 'stored',
    ID: 'small',
    AtMs: 0,
    Bytes: 20,
  })
  cluster.settle()
  assert.equal(marksOf(cluster.repository('data', 'second').Backups), 'x')
})
