import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { grantedAccess } from '#model/backup/access.ts'
import { skippedMountsOf } from '#model/backup/planning/status.ts'
import { repositoriesOf, repositoryId } from '#model/backup/repository.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import { backupsCheck } from '#model/diagnosis/backup-rules.ts'
import { diagnose } from '#model/diagnosis/diagnose.ts'
import { rowOf } from '#model/kinds.ts'
import type { Transfer } from '#model/volumes/transfer.ts'
import { isHeld, volumesOf } from '#model/volumes/volume.ts'
import { BackupCluster } from '#test/support/backup/backup-cluster.ts'
import { examinationOf } from '#test/support/fakes/examination.ts'

const minute = 60_000
const hour = 60 * minute
const day = 24 * hour
const failure = { Result: 'failed', Error: 'no route (try: a cable)' } as const

/** The service `db` with the volume `data` on the second node, whose first backup has started. */
function started(labels: Record<string, string> = {}): BackupCluster {
  const cluster = new BackupCluster()
  cluster.addVolume('data', 1)
  cluster.putService('db', ['data'], labels)
  cluster.addTarget()
  cluster.settle()
  assert.deepEqual(cluster.running, [])
  cluster.settle(minute)
  assert.deepEqual(cluster.running, ['backup data'])
  return cluster
}

/** The same after its first backup and its first trial restore. */
function backedUp(labels: Record<string, string> = {}): BackupCluster {
  const cluster = started(labels)
  cluster.reportRun('data')
  cluster.settle(minute)
  assert.deepEqual(cluster.running, ['verify data'])
  cluster.reportRun('data')
  for (let run = 0; run < 3 && cluster.repository('cluster').Run; run++)
    cluster.reportRun('cluster')
  return cluster
}

const transferTo = (cluster: BackupCluster, at: number, Source: Transfer['Source']): Transfer => {
  return { Id: 't', Source, To: cluster.node(at), Cause: 'move', Phase: 'copying', StartedAt: '' }
}

const reportOf = ({ mesh, nowMs }: BackupCluster) =>
  diagnose([backupsCheck], examinationOf({ view: mesh.view(), nowMs }))

const findingsOf = (cluster: BackupCluster): string[] =>
  reportOf(cluster).Findings.map(({ Severity, Problem }) => `${Severity}: ${Problem}`)

describe('the schedule of backups', () => {
  test('follows the target after a first backup that comes soon', () => {
    const cluster = backedUp()
    assert.equal(cluster.repository('data').NextAtMs, Date.parse('2030-03-06T00:00:00Z'))
    assert.deepEqual(findingsOf(cluster), [])
    cluster.settle(13 * hour)
    assert.deepEqual(cluster.running, [])
    cluster.settle(hour)
    assert.deepEqual(cluster.running, ['backup data'])
    assert.equal(cluster.repository('data').Run?.Node, cluster.node(1))
  })

  test('follows a label, also after the service is removed', () => {
    const cluster = backedUp({ 'mesh.backup': '30 * * * *', 'mesh.backup.keep': 'last=50' })
    cluster.remove('service', 'db')
    cluster.settle(30 * minute)
    assert.deepEqual(cluster.running, ['backup data'])
    assert.equal(cluster.repository('data').Labels?.['mesh.backup.keep'], 'last=50')
  })

  test('repeats a failed backup three times, and then waits for the schedule', () => {
    const cluster = started()
    const delays = [1, 2, 3, 4].map(() => {
      cluster.reportRun('data', failure)
      const delayMs = (cluster.repository('data').NextAtMs ?? 0) - cluster.nowMs
      cluster.settle(delayMs)
      return delayMs / minute
    })
    assert.deepEqual(delays, [5, 30, 180, 624])
  })

  test('is not delayed by times from a clock that was ahead', () => {
    const cluster = backedUp()
    cluster.settle(400 * day)
    for (const _ of ['verify', 'backup']) cluster.reportRun('data')
    cluster.settle(-400 * day)
    assert.deepEqual(cluster.running, ['verify data'])
    assert.equal(cluster.repository('data').NextAtMs, Date.parse('2030-03-06T00:00:00Z'))
  })

  test('has a trial restore once a week', () => {
    const cluster = backedUp({ 'mesh.backup': '@yearly', 'mesh.backup.verify': 'check' })
    cluster.settle(7 * day - minute)
    assert.deepEqual(cluster.running, [])
    cluster.settle(minute)
    assert.equal(cluster.repository('data').Run?.Checks?.[0]?.Command, 'check')
    assert.doesNotMatch(JSON.stringify(cluster.report('data')), /TOKEN/)
  })

  test("saves the state again after a volume's first backup, but never that of a blank cluster", () => {
    const cluster = started()
    cluster.reportRun('cluster')
    assert.equal(cluster.repository('cluster').Run, undefined)
    cluster.reportRun('data')
    assert.equal(cluster.repository('cluster').Run?.Node, cluster.node(0))
    const blank = new BackupCluster()
    blank.addTarget()
    for (const _ of [1, 2]) blank.settle(day)
    assert.equal(blank.repository('cluster').Run, undefined)
  })
})

describe('a run', () => {
  test('has all volumes of a service, and is alone on its node and for its service', () => {
    const cluster = new BackupCluster()
    for (const name of ['data', 'wal', 'unused']) cluster.addVolume(name, 1)
    for (const name of ['replica', 'other']) cluster.addVolume(name, 2)
    cluster.putService('db', ['data', 'wal', 'replica'])
    cluster.addTarget()
    cluster.settle()
    cluster.settle(minute)
    assert.deepEqual(cluster.running, ['backup data', 'backup other', 'backup wal'])
    assert.equal(cluster.repository('data').Run?.ID, cluster.repository('wal').Run?.ID)
    for (const name of cluster.running) cluster.reportRun(name.replace('backup ', ''))
    assert.deepEqual(cluster.running, ['backup replica', 'backup unused'])
  })

  test('ends only by the record of its own node', () => {
    const cluster = started()
    cluster.reportRun('data', undefined, cluster.node(2))
    assert.deepEqual(cluster.running, ['backup data'])
  })

  test('gives way to a move, and starts again on the new home', () => {
    const cluster = started()
    cluster.changeVolume('data', { Transfer: transferTo(cluster, 2, { Kind: 'node' }) })
    cluster.settle(minute)
    assert.deepEqual(cluster.running, [])
    cluster.changeVolume('data', { Transfer: undefined, Home: cluster.node(2) })
    cluster.settle()
    assert.equal(cluster.repository('data').Run?.Node, cluster.node(2))
  })

  test('holds its volume only while its node asks for that, and is there', () => {
    const cluster = started({ 'mesh.backup.method': 'stop' })
    const isVolumeHeld = () => volumesOf(cluster.catalog).some(isHeld)
    assert.ok(!isVolumeHeld())
    for (const release of [() => cluster.records.clear(), () => cluster.setNodeState(1, 'down')]) {
      cluster.reportRun('data', { Result: 'needs-stop' })
      assert.ok(isVolumeHeld())
      release()
      cluster.settle()
      assert.ok(!isVolumeHeld())
    }
    assert.match(cluster.report('data').Problem ?? '', /n2 was lost/)
  })

  test('that is requested does not wait for a volume that is not set up', () => {
    const cluster = backedUp()
    cluster.changeVolume('data', { Setup: 'as-is' })
    cluster.request('backup', 'data')
    assert.deepEqual([cluster.running, cluster.repository('data').Requested], [[], undefined])
  })

  test('takes a dump only while the service has a task', () => {
    const cluster = started({ 'mesh.backup.dump': 'pg_dumpall' })
    assert.equal(cluster.repository('data').Run?.Dump, undefined)
    cluster.reportRun('data')
    cluster.addTask('db', 'data')
    cluster.request('backup', 'data')
    assert.equal(cluster.repository('data').Run?.Dump?.Command, 'pg_dumpall')
  })
})

describe('doctor', () => {
  test('reports a failed or empty backup, which leaves the good ones listed', () => {
    const cluster = backedUp()
    for (const record of [failure, { Result: 'empty', Error: 'no route' } as const]) {
      cluster.request('backup', 'data')
      cluster.reportRun('data', record)
      assert.deepEqual(findingsOf(cluster), [
        'error: the backup of volume data on target offsite failed: no route',
      ])
      assert.equal(cluster.report('data').Backups.length, 1)
    }
    cluster.request('backup', 'data')
    cluster.reportRun('data')
    assert.deepEqual(findingsOf(cluster), [])
  })

  test('reports a backup that is overdue because its home is down, or its run hangs', () => {
    const cluster = backedUp()
    cluster.setNodeState(1, 'down')
    cluster.settle(14 * hour)
    assert.equal(cluster.report('data').Status, 'ok')
    cluster.settle(hour)
    assert.match(findingsOf(cluster).join(), /^error: .* data .* is overdue: its home n2 is down$/)
    cluster.setNodeState(1, 'ready')
    cluster.settle()
    assert.equal(cluster.report('data').Status, 'ok')
    cluster.settle(day)
    assert.equal(cluster.report('data').Status, 'overdue')
  })

  test('reports a failed trial restore', () => {
    const cluster = backedUp()
    cluster.request('verify', 'data')
    cluster.reportRun('data', failure)
    assert.match(findingsOf(cluster).join(), /^error: .* failed its trial restore: no route$/)
  })

  test('reports a label that names no target, and a target on the home', () => {
    const cluster = backedUp()
    cluster.putService('db', ['data'], { 'mesh.backup.target': 'spare' })
    assert.match(
      findingsOf(cluster).join(),
      /^error: .* data .*: mesh.backup.target names no existing target$/,
    )
    cluster.addTarget('spare', { StoreNode: cluster.node(1) })
    assert.match(
      findingsOf(cluster).join(),
      /^warning: the only backups of data are on the same node/,
    )
  })

  test('warns of backup labels without a kept volume or without a target', () => {
    const cluster = backedUp({ 'mesh.backup': '@hourly' })
    cluster.putService('bound', ['/srv'], { 'mesh.backup.dump': 'dump' })
    assert.deepEqual(findingsOf(cluster), [
      'warning: the mesh.backup labels of bound have no effect',
    ])
    cluster.remove('backup-target', 'offsite')
    assert.match(findingsOf(cluster).join(), /labels of db and bound have no effect/)
  })

  test('only notes volumes without any target', () => {
    const cluster = new BackupCluster()
    cluster.addVolume('data', 1)
    assert.deepEqual(findingsOf(cluster), [])
    assert.match(reportOf(cluster).Checks[0]?.Summary ?? '', /1 kept volume without a backup/)
  })
})

describe('what is backed up', () => {
  test('excludes a volume only if every service that writes to it says so', () => {
    const cluster = backedUp()
    cluster.putService('db', ['data', '/etc/db'], { 'mesh.backup': 'off' })
    cluster.putService('reader', ['data:ro'])
    assert.equal(cluster.report('data').Status, 'off')
    const skipped = skippedMountsOf(cluster.catalog).map(
      ({ Mount, Reason }) => `${Mount}: ${Reason}`,
    )
    assert.deepEqual(skipped, [
      'data: it has the label mesh.backup=off',
      '/etc/db: it is a bind mount',
    ])
    cluster.putService('writer', ['data'])
    assert.equal(cluster.report('data').Status, 'ok')
  })

  test('lists the volumes of a service that has several and only one dump', () => {
    const cluster = backedUp()
    const skipped = (volumes: string[]): string[] => {
      cluster.putService('db', volumes, { 'mesh.backup.dump': 'pg_dumpall' })
      return skippedMountsOf(cluster.catalog).map(({ Mount }) => Mount)
    }
    assert.deepEqual(skipped(['data']), [])
    assert.deepEqual(skipped(['data', 'uploads']), ['data', 'uploads'])
  })

  test('keeps the backups of a removed volume apart from those of its namesake', () => {
    const cluster = backedUp()
    cluster.remove('volume', 'data')
    cluster.addVolume('data', 1, 'second')
    cluster.settle()
    assert.equal(cluster.report('data').Status, 'removed')
    assert.notEqual(cluster.repository('second').Name, cluster.repository('data').Name)
    cluster.remove('backup-target', 'offsite')
    cluster.settle()
    assert.deepEqual(
      [repositoriesOf(cluster.catalog), cluster.catalog.list('backup-access')],
      [[], []],
    )
  })
})

const seenBy = (cluster: BackupCluster, at: number): string =>
  JSON.stringify(meshPolicy.project(cluster.catalog, cluster.node(at)))

describe('a worker', () => {
  test('gets only the passwords of its own volumes, and does not save them', () => {
    const cluster = started()
    cluster.addTarget('spare', { StoreNode: cluster.node(2) })
    cluster.settle()
    assert.match(seenBy(cluster, 1), /"Password":"13-volume-data-data"/)
    assert.doesNotMatch(seenBy(cluster, 1), /main-password|13-cluster/)
    assert.match(seenBy(cluster, 2), /spare\/volume-data-data/)
    assert.doesNotMatch(seenBy(cluster, 2), /Password|offsite/)
    assert.ok(meshPolicy.unsavedKinds.includes('backup-access'))
    for (const kind of ['target', 'access', 'repository']) {
      assert.equal(rowOf(`backup-${kind}`)?.debug, 'private')
    }
  })

  test('has the password of a repository that it restores from only meanwhile', () => {
    const cluster = backedUp()
    const Repository = cluster.repository('data').Name
    const access = () =>
      grantedAccess(cluster.catalog, repositoryId('offsite', Repository), cluster.node(2))
    const source = {
      Kind: 'backup',
      Target: 'offsite',
      Repository,
      Snapshot: '',
      TakenAt: '',
    } as const
    cluster.changeVolume('data', { Transfer: transferTo(cluster, 2, source) })
    cluster.settle()
    assert.equal(access()?.Repository, Repository)
    cluster.changeVolume('data', { Transfer: undefined })
    cluster.settle()
    assert.equal(access(), undefined)
  })
})
