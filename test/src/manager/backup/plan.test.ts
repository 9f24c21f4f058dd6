import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { withBackupRequest } from '#manager/backup/planning/runs.ts'
import { createImageSet, imagesOfBackup } from '#model/backup/image-sets.ts'
import { updateRepository } from '#model/backup/repository.ts'
import { serviceByName } from '#model/service.ts'
import { skippedMountsOf } from '#manager/backup/planning/gaps.ts'
import { backupConditions, backupsCheck } from '#manager/health/backup-rules.ts'
import { grantedPassword } from '#model/backup/access.ts'
import { allowedUse } from '#model/backup/planning/grants.ts'
import { repositoriesOf } from '#model/backup/repository.ts'
import type { RunRecord } from '#model/backup/run-record.ts'
import { nameClaim } from '#model/catalog-object.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import { rowOf } from '#model/kinds.ts'
import { restorePointKind, type RestorePoint } from '#model/volumes/restore-point.ts'
import type { Transfer } from '#model/volumes/transfer.ts'
import { isHeld, volumesOf } from '#model/volumes/volume.ts'
import { dataRemedies, namedRemedy } from '#model/remedies.ts'
import { probeTargets } from '#node/backup/probe-targets.ts'
import { BackupCluster } from '#test/support/backup/backup-cluster.ts'
import { diagnose, examinationOf } from '#test/support/fakes/examination.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

const minute = 60_000
const hour = 60 * minute
const day = 24 * hour
const failure = { Result: 'failed', Error: 'no route', Remedy: dataRemedies.seeDoctor } as const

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
  for (let run = 0; run < 3 && cluster.repository('cluster').Run; run++) {
    cluster.reportRun('cluster')
  }
  return cluster
}

const transferTo = (cluster: BackupCluster, at: number, Source: Transfer['Source']): Transfer => {
  return { Id: 't', Source, To: cluster.node(at), Cause: 'move', Phase: 'copying', StartedAt: '' }
}

const reportOf = ({ mesh, nowMs }: BackupCluster) =>
  diagnose([backupsCheck], examinationOf({ view: mesh.view(), nowMs }))

const findingsOf = (cluster: BackupCluster): string[] =>
  reportOf(cluster).Findings.map(({ Severity, Problem }) => `${Severity}: ${Problem}`)

test('a backup records the image that ran when it began, and whether somebody asked for it', () => {
  const cluster = backedUp()
  const { catalog } = cluster.mesh.view()
  cluster.mesh.apply([updateRepository(catalog, withBackupRequest(cluster.repository('data')))])
  cluster.settle()
  cluster.reportRun('data')

  const repository = cluster.repository('data')
  assert.deepEqual(
    repository.Backups.map((it) => it.IsRequested),
    [true, undefined],
  )
  assert.equal(repository.IsNextRequested, undefined)
  const images = { db: serviceByName(catalog, 'db')?.template.image }
  assert.equal(cluster.catalog.list('image-set').length, 1)
  for (const backup of repository.Backups) {
    assert.deepEqual(imagesOfBackup(cluster.catalog, repository, backup), images)
  }
})

test('the backups and the run of 1.3 keep their images, until they expire', () => {
  const cluster = backedUp({ 'mesh.backup.keep': 'last=2' })
  cluster.request('backup', 'data')
  const { Run = assert.fail(), Backups, ...rest } = cluster.repository('data')
  const { ImageSet: _new, ...run } = Run
  cluster.mesh.apply([
    updateRepository(cluster.catalog, {
      ...rest,
      Backups: Backups.map((it) => ({ ...it, ImageSet: 'first' })),
      ImageSets: { first: { db: 'db:1' }, expired: { db: 'db:0' } },
      Run: { ...run, Images: { db: 'db:2' } },
    }),
  ])
  cluster.reportRun('data')

  const repository = cluster.repository('data')
  const images = repository.Backups.map((it) => imagesOfBackup(cluster.catalog, repository, it))
  assert.deepEqual(images, [{ db: 'db:2' }, { db: 'db:1' }])
  assert.equal(Object.keys(repository.ImageSets ?? {}).length, 2)
})

test('a set of images goes once it is a day old, and no backup or volume names it', () => {
  const cluster = backedUp()
  const sets = () => cluster.catalog.list('image-set').map(({ id }) => id)
  const [ofBackup] = sets()
  cluster.mesh.apply(['aside', 'unused'].map((id) => createImageSet(id, { db: id })))
  cluster.changeVolume('data', { SetAside: { Folder: 'folder', ImageSet: 'aside' } })

  cluster.settle(23 * hour)
  assert.equal(sets().length, 3)
  cluster.settle(2 * hour)
  assert.deepEqual(sets().toSorted(), ['aside', ofBackup])
})

/** Stores a restore point of `db`, which ran the image `former` then. */
function finishRestorePoint(cluster: BackupCluster, more: Partial<RestorePoint> = {}): void {
  const { id, body } = serviceByName(cluster.catalog, 'db') ?? assert.fail()
  const point: RestorePoint = {
    ...{ Id: 'point', Deploy: 0, Index: 0, Omitted: [], Phase: 'ready', Step: 4, StepAtMs: 0 },
    Specs: { [id]: { ...body.Spec, TaskTemplate: { ContainerSpec: { Image: 'former' } } } },
    Volumes: [{ ID: 'data', Name: 'data', Home: cluster.node(1), Epoch: 1 }],
    FinishedAtMs: cluster.nowMs,
    ...more,
  }
  cluster.put(restorePointKind, id, point)
  cluster.settle(minute)
}

describe('the restore point of a deploy', () => {
  test('is stored once, with its own time and images, when it is finished', () => {
    const cluster = backedUp()
    const { NextAtMs } = cluster.repository('data')
    const FinishedAtMs = cluster.nowMs
    finishRestorePoint(cluster, { Phase: 'finishing' })
    assert.deepEqual(cluster.running, [])

    finishRestorePoint(cluster, { FinishedAtMs })
    assert.equal(cluster.repository('data').Run?.RestorePoint?.ID, 'point')
    cluster.reportRun('data')
    const repository = cluster.repository('data')
    const [added = assert.fail()] = repository.Backups
    assert.deepEqual(
      [added.AtMs, added.IsRequested, imagesOfBackup(cluster.catalog, repository, added)],
      [FinishedAtMs, true, { db: 'former' }],
    )
    assert.deepEqual([repository.NextAtMs, cluster.running], [NextAtMs, []])
  })

  test('gets one attempt, after which the present data is backed up', () => {
    const cluster = backedUp()
    finishRestorePoint(cluster)
    cluster.reportRun('data', { ...failure, IsInterrupted: true })
    assert.deepEqual(cluster.running, ['backup data'])
    assert.equal(cluster.repository('data').Run?.RestorePoint, undefined)
  })

  test('is not stored after a newer backup, or against a label', () => {
    const late = backedUp()
    finishRestorePoint(late, { FinishedAtMs: (late.repository('data').Backups[0]?.AtMs ?? 0) - 1 })
    const stopped = backedUp({ 'mesh.backup.method': 'stop' })
    finishRestorePoint(stopped)
    assert.deepEqual([late.running, stopped.running], [[], []])
  })
})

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

  test('saves the state after every backup of a volume, and during a long one if a spec has changed', () => {
    const cluster = backedUp({ 'mesh.backup': '@hourly' })
    const stateRuns = (): boolean => cluster.repository('cluster').Run?.Action === 'backup'
    for (const isChanged of [false, true]) {
      cluster.settle(minute)
      while (cluster.repository('cluster').Run) cluster.reportRun('cluster')
      cluster.settle(minute)
      if (isChanged) cluster.putService('db', ['data'], { 'mesh.backup': '@hourly', v: '2' })
      cluster.settle(hour)
      assert.deepEqual([cluster.running, stateRuns()], [['backup data'], false])
      cluster.settle(minute)
      assert.equal(stateRuns(), isChanged)
      if (isChanged) cluster.reportRun('cluster')
      assert.equal(stateRuns(), false)
      cluster.reportRun('data')
      assert.equal(stateRuns(), true)
    }
  })

  test('saves the state once if it is due with a volume, also if that backup fails', () => {
    for (const record of [undefined, failure]) {
      const cluster = backedUp()
      const count = cluster.repository('cluster').Backups.length
      cluster.settle(day)
      assert.deepEqual(
        [cluster.running, cluster.repository('cluster').Run],
        [['backup data'], undefined],
      )

      cluster.reportRun('data', record)
      cluster.reportRun('cluster')
      const { Run, Requested, Backups } = cluster.repository('cluster')
      assert.deepEqual([Run, Requested, Backups.length], [undefined, undefined, count + 1])
    }
  })

  test("keeps the state's request through an outage of the target, as that of the volume it waits for", () => {
    const cluster = backedUp()
    cluster.addTarget('offsite', { Address: 'node:n3', StoreNode: cluster.node(2) })
    cluster.settle(minute)
    while (cluster.repository('cluster').Run) cluster.reportRun('cluster')
    cluster.request('backup', 'data')
    cluster.put(
      'backup-repository',
      'offsite/cluster',
      withBackupRequest(cluster.repository('cluster')),
    )
    const requestsOfState = () => cluster.repository('cluster').Requested

    cluster.setNodeState(2, 'down')
    cluster.reportRun('data', { ...failure, IsInterrupted: true })
    assert.deepEqual(requestsOfState(), ['backup'])
    cluster.settle(11 * minute)
    assert.equal(requestsOfState(), undefined)
  })

  test('lets the state wait for no further volume while it lacks a backup', () => {
    const cluster = backedUp()
    cluster.settle(minute)
    cluster.request('backup', 'data')
    cluster.addVolume('other', 2)
    cluster.putService('cache', ['other'])
    cluster.request('backup', 'other')
    cluster.reportRun('data')
    assert.deepEqual(cluster.running, ['backup other'])
    assert.equal(cluster.repository('cluster').Run?.Action, 'backup')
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

  test('starts on at most eight nodes at a time', () => {
    const nodes = Array.from({ length: 10 }, (_, at) => `n${at + 1}`)
    const cluster = new BackupCluster(nodes)
    for (const at of nodes.keys()) cluster.addVolume(`v${at}`, at)
    cluster.addTarget()
    cluster.settle()
    cluster.settle(minute)
    cluster.reportRun('v0')
    assert.deepEqual([cluster.running.length, cluster.running.includes('backup v8')], [8, true])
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

  test('waits for the end of a rollback, whose data may be half replaced', () => {
    const cluster = started()
    cluster.changeVolume('data', { HeldForRollback: 'shop' })
    cluster.reportRun('data', { Result: 'failed', Error: 'rolled back', IsInterrupted: true })
    cluster.settle(minute)
    assert.deepEqual(cluster.running, [])
    cluster.changeVolume('data', { HeldForRollback: undefined })
    cluster.settle(minute)
    assert.equal(cluster.repository('data').Run?.Action, 'backup')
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
  })

  test("keeps its hold under a leader that lacks its node's records, until the node is down", () => {
    const cluster = started({ 'mesh.backup.method': 'stop' })
    const isHeldWithoutRecords = (): boolean => {
      cluster.records.clear()
      cluster.hasRecords = false
      cluster.settle()
      cluster.hasRecords = true
      return volumesOf(cluster.catalog).some(isHeld)
    }
    assert.ok(!isHeldWithoutRecords())
    cluster.reportRun('data', { Result: 'needs-stop' })
    assert.ok(isHeldWithoutRecords())
    cluster.setNodeState(1, 'down')
    assert.ok(!isHeldWithoutRecords())
  })

  test('whose node is lost waits ten minutes for it, and then fails', () => {
    const cluster = started()
    cluster.setNodeState(1, 'down')
    cluster.settle()
    cluster.settle(10 * minute)
    assert.deepEqual(cluster.report('data').Requested, ['backup'])
    cluster.settle(1)
    const { Requested, Status, Problem = '' } = cluster.report('data')
    assert.deepEqual([Requested, Status], [undefined, 'failed'])
    assert.match(Problem, /n2 was lost/)
  })

  test('that is interrupted is repeated three times, and a trial restore then has no verdict', () => {
    const cluster = backedUp()
    for (const action of ['verify', 'backup'] as const) {
      cluster.request(action, 'data')
      for (const _ of [1, 2, 3, 4]) {
        assert.deepEqual(
          [cluster.running, findingsOf(cluster).join().includes('error')],
          [[`${action} data`], false],
        )
        cluster.reportRun('data', { ...failure, IsInterrupted: true })
        cluster.settle(minute)
      }
      assert.deepEqual(cluster.running, [])
    }
    assert.deepEqual(findingsOf(cluster), [
      'error: the backup of volume data on target offsite failed: "no route"',
      'warning: the trial restore of data on target offsite was interrupted: "no route"',
    ])
  })

  for (const [method, minutes] of [
    ['pause', 2],
    ['stop', 15],
  ] as const) {
    test(`that is stuck with the method ${method} holds up another replica for ${minutes} minutes`, () => {
      const cluster = new BackupCluster(['n1', 'n2'])
      for (const at of [0, 1]) cluster.addVolume(`v${at}`, at)
      cluster.putService('db', ['v0', 'v1'], { 'mesh.backup.method': method })
      cluster.addTarget()
      cluster.settle()
      cluster.settle(minute)
      const volumeRuns = () => cluster.running.filter((it) => it.startsWith('backup v')).length
      cluster.settle(minutes * minute)
      assert.equal(volumeRuns(), 1)
      cluster.settle(1)
      assert.equal(volumeRuns(), 2)
    })
  }

  test('that uploads holds up no other replica, unless it has stopped its own', () => {
    const counts = ['pause', 'stop'].map((method) => {
      const cluster = new BackupCluster(['n1', 'n2'])
      for (const at of [0, 1]) cluster.addVolume(`v${at}`, at)
      cluster.putService('db', ['v0', 'v1'], { 'mesh.backup.method': method })
      cluster.addTarget()
      cluster.settle()
      cluster.settle(minute)
      cluster.reportRun('v0', { Result: 'uploading' })
      return cluster.running.filter((it) => it.startsWith('backup v')).length
    })
    assert.deepEqual(counts, [2, 1])
  })

  test('that is stuck holds up other nodes for a quarter of an hour, and its own node for longer', () => {
    const cluster = new BackupCluster(Array.from({ length: 9 }, (_, at) => `n${at + 1}`))
    for (let at = 0; at < 9; at++) cluster.addVolume(`v${at}`, at)
    cluster.addVolume('w0', 0)
    cluster.putService('db', ['v0', 'v8'])
    cluster.addTarget()
    cluster.settle()
    cluster.settle(minute)
    cluster.settle(15 * minute)
    assert.equal(cluster.running.length, 8)
    cluster.settle(1)
    assert.deepEqual([cluster.running.length, cluster.running.includes('backup w0')], [9, false])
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
        'error: the backup of volume data on target offsite failed: "no route"',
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

  test('leaves a volume whose home was removed to the finding about that volume', () => {
    const cluster = backedUp()
    cluster.remove('node', cluster.node(1))
    cluster.settle(day)
    assert.equal(cluster.report('data').Status, 'overdue')
    assert.deepEqual(findingsOf(cluster), [])
    // An alert that fired while the node was down is not resolved.
    const [verdict] = backupConditions([cluster.report('data')])
    assert.deepEqual([verdict?.kind, verdict?.what], ['backup-failed', undefined])
  })

  test('names the managers that cannot serve backups, and believes no worker', () => {
    const { mesh, nowMs } = backedUp()
    const base = examinationOf({ view: mesh.view(), nowMs })
    const observation = {
      backupProblems: [
        {
          target: 'offsite',
          text: 'rclone is not installed',
          remedy: namedRemedy('install', 'rclone'),
        },
      ],
    }
    const nodes = ['manager', 'manager', 'worker'].map((role, at) => {
      const result = { kind: 'observed', observation }
      return { id: mesh.nodeIds[at], name: `n${at + 1}`, role, result }
    }) as unknown as typeof base.nodes
    const [finding, ...others] = backupsCheck.findings({ ...base, nodes }, null as never)
    assert.deepEqual(
      [finding?.nodes, finding?.hint, others],
      [['n1', 'n2'], 'apt install rclone', []],
    )
  })

  test('does not call a target unreachable only because its check is late', async () => {
    const cluster = backedUp()
    cluster.addTarget('spare', { Address: 'node:n3', StoreNode: cluster.node(2) })
    const clock = new FakeClock()
    const open = () => clock.run(10_000).then(() => Promise.reject(new Error('aborted')))
    const problems = await probeTargets(cluster.catalog, { open }, clock)
    assert.match(problems.map(({ text }) => text).join(), /spare is slow/)
  })

  test('points to the node of a target that cannot be reached, and not to a secret', async () => {
    const cluster = backedUp()
    cluster.addTarget('spare', { Address: 'node:n3', StoreNode: cluster.node(2) })
    const base = examinationOf({ view: cluster.mesh.view(), nowMs: cluster.nowMs })
    const streams = { open: () => Promise.reject(new Error('timeout')) }
    const problems = await probeTargets(base.view.catalog, streams, new FakeClock())
    const observation = { backupProblems: problems.filter(({ target }) => target === 'spare') }
    const nodes = [
      {
        id: cluster.node(0),
        name: 'n1',
        role: 'manager',
        result: { kind: 'observed', observation },
      },
      { id: cluster.node(2), name: 'n3', result: { kind: 'silent' } },
    ] as unknown as typeof base.nodes
    const finding = backupsCheck.findings({ ...base, nodes }, null as never).at(-1)
    assert.deepEqual([finding?.nodes, finding?.followsOutage], [['n3'], true])
    assert.match(finding?.hint ?? '', /^check that node n3 runs/)
  })

  test('reports a failed trial restore', () => {
    const cluster = backedUp()
    cluster.request('verify', 'data')
    cluster.reportRun('data', failure)
    assert.match(findingsOf(cluster).join(), /^error: .* failed its trial restore: "no route"$/)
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
    cluster.settle()
    cluster.remove('service', 'db')
    assert.deepEqual(findingsOf(cluster), [])
  })

  test('warns of backup labels without a kept volume or without a target', () => {
    const cluster = backedUp({ 'mesh.backup': '@hourly' })
    cluster.putService('bound', ['/srv'], {
      'mesh.backup.dump': 'dump',
      'mesh.volume.shared': 'all',
    })
    assert.deepEqual(findingsOf(cluster), [
      'warning: no backup holds /srv of service bound: it is on shared storage, or has another driver',
      'warning: the mesh.backup labels of bound have no effect',
    ])
    cluster.remove('backup-target', 'offsite')
    assert.match(findingsOf(cluster).join(), /labels of db and bound have no effect/)
  })

  test('only notes unused volumes without any target', () => {
    const cluster = new BackupCluster()
    cluster.addVolume('data', 1)
    assert.deepEqual(findingsOf(cluster), [])
    assert.match(reportOf(cluster).Checks[0]?.Summary ?? '', /1 kept volume without a backup/)
  })

  test("warns of a service's data without any target, unless a label gives it up", () => {
    const cluster = new BackupCluster()
    cluster.addVolume('data', 1)
    cluster.putService('db', ['data'])
    assert.deepEqual(findingsOf(cluster), [
      'warning: there is no backup target, so the data in data is lost with its machine',
    ])
    cluster.putService('db', ['data'], { 'mesh.backup': 'none' })
    assert.deepEqual(findingsOf(cluster), [])
  })
})

describe('what is backed up', () => {
  test('excludes a volume only if every service that writes to it says so', () => {
    const cluster = backedUp()
    cluster.putService('db', ['data', '/etc/db'], { 'mesh.backup': 'none' })
    cluster.putService('reader', ['data:ro'])
    assert.equal(cluster.report('data').Status, 'off')
    assert.deepEqual(skippedMountsOf(cluster.catalog), [])
    cluster.putService('writer', ['data'])
    assert.equal(cluster.report('data').Status, 'ok')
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

function useOf(cluster: BackupCluster, at: number, folder = 'volume-data-data'): string {
  const use = allowedUse(cluster.catalog, 'offsite', folder, cluster.node(at))
  return use === null ? 'none' : use.appendsTo ? 'append' : 'read'
}

function addSecret(cluster: BackupCluster, Name: string, Revision: number): void {
  cluster.put('data-name', Name, {}, [nameClaim('secret', Name)])
  const Spec = { Name, Data: 'credentials' }
  cluster.put('secret', `${Name}${Revision}`, { Spec, NameID: Name, Revision })
}

describe('a worker', () => {
  test('gets only the passwords of its own volumes, and does not save them', () => {
    const cluster = started()
    addSecret(cluster, 'keys', 1)
    cluster.addTarget('offsite', { Secret: 'keys' })
    cluster.addTarget('spare', { StoreNode: cluster.node(2) })
    cluster.settle()
    assert.match(seenBy(cluster, 1), /"Password":"13-volume-data-data"/)
    assert.doesNotMatch(seenBy(cluster, 1), /main-password|13-cluster|credentials/)
    assert.doesNotMatch(seenBy(cluster, 2), /Password|offsite|spare/)
    assert.ok(meshPolicy.unsavedKinds.includes('backup-access'))
    for (const kind of ['target', 'access', 'repository']) {
      assert.equal(rowOf(`backup-${kind}`)?.debug, 'private')
    }
  })

  test('has the password of a repository that it restores from only meanwhile', () => {
    const cluster = backedUp()
    const Repository = cluster.repository('data').Name
    const access = () => [
      grantedPassword(cluster.catalog, 'offsite', Repository, cluster.node(2)),
      useOf(cluster, 2),
    ]
    const source = {
      Kind: 'backup',
      Target: 'offsite',
      Repository,
      Snapshot: '',
      TakenAt: '',
    } as const
    cluster.changeVolume('data', { Transfer: transferTo(cluster, 2, source) })
    cluster.settle()
    assert.deepEqual(access(), [`13-${Repository}`, 'read'])
    assert.equal(useOf(cluster, 2, `${Repository}.2`), 'none')
    cluster.changeVolume('data', { Transfer: undefined })
    cluster.settle()
    assert.deepEqual(access(), [undefined, 'none'])
  })

  test('appends only during its own backup, and reads only during its own trial restore', () => {
    const cluster = started()
    const uses = () => [useOf(cluster, 1), useOf(cluster, 2), useOf(cluster, 1, 'cluster')].join()
    assert.equal(uses(), 'append,none,none')
    cluster.reportRun('data', { Result: 'stored', ID: 'a', AtMs: 0 })
    assert.equal(uses(), 'none,none,none')
    cluster.reportRun('data')
    cluster.request('verify', 'data')
    assert.equal(uses(), 'read,none,none')
  })

  test('that is no longer the home loses its access at once, and never has the next password', () => {
    const cluster = backedUp()
    cluster.request('backup', 'data')
    cluster.changeVolume('data', { Home: cluster.node(2), Epoch: 2 })
    assert.equal(useOf(cluster, 1), 'none')
    cluster.settle()
    cluster.request('backup', 'data')
    assert.doesNotMatch(seenBy(cluster, 1), /Password/)
    const next = 'volume-data-data.2'
    assert.deepEqual([useOf(cluster, 2), useOf(cluster, 2, next)], ['none', 'append'])
    assert.equal(cluster.repository('cluster').Run, undefined)
    cluster.reportRun('data')
    const folders = cluster.repository('data').Backups.map(({ Folder }) => Folder)
    assert.deepEqual(folders, [next, undefined])
    assert.equal(cluster.repository('cluster').Run?.Action, 'backup')
  })

  test('can neither unlist, redate nor repeat a backup by its report', () => {
    const cluster = backedUp()
    const before = cluster.repository('data').Backups
    const { ID } = before[0] ?? assert.fail()
    const lists = { Removed: [ID], Found: [{ ID: 'forged', AtMs: 0 }] }
    const records: RunRecord[] = [
      { Result: 'succeeded', IsVerified: true, ...lists },
      { Result: 'failed', ...lists },
      { Result: 'stored', ID, AtMs: cluster.nowMs },
    ]
    for (const record of records) {
      cluster.request('backup', 'data')
      cluster.reportRun('data', record)
      const { Backups, Status } = cluster.report('data')
      assert.deepEqual([Backups, Status], [before, 'failed'])
    }
    for (const record of [
      { Result: 'stored', ID: 'b', AtMs: 0 },
      { Result: 'succeeded', ...lists },
    ] as const) {
      cluster.request('verify', 'data')
      cluster.reportRun('data', record)
      assert.deepEqual(cluster.repository('data').Backups, before)
    }
    for (const AtMs of [0, 8e15]) {
      cluster.request('backup', 'data')
      cluster.reportRun('data', { Result: 'stored', ID: `at${AtMs}`, AtMs })
      assert.equal(cluster.repository('data').Backups[0]?.AtMs, cluster.nowMs)
      cluster.reportRun('data', { Result: 'succeeded', ...lists }, cluster.node(1))
      cluster.reportRun('data')
    }
    assert.deepEqual(cluster.repository('data').Backups.slice(2), before)
  })
})

function pruning(Error?: string): BackupCluster {
  const cluster = backedUp()
  cluster.request('backup', 'data')
  cluster.reportRun('data', { Result: 'stored', ID: 'new', AtMs: 0, ...(Error && { Error }) })
  return cluster
}
const idsOf = (cluster: BackupCluster) => cluster.repository('data').Backups.map(({ ID }) => ID)

describe('the pruning after a backup', () => {
  test('runs on the leader, whose report unlists what it has removed', () => {
    const cluster = pruning()
    assert.equal(cluster.repository('data').Run?.Node, cluster.node(0))
    cluster.reportRun('data', { Result: 'succeeded', Removed: idsOf(cluster).slice(1) })
    assert.deepEqual([idsOf(cluster), cluster.report('data').Status], [['new'], 'ok'])
  })

  test('that fails leaves the backup good, and doctor warns', () => {
    const cluster = pruning()
    cluster.reportRun('data', { Result: 'succeeded', Error: 'not removed' })
    assert.equal(cluster.report('data').Status, 'ok')
    assert.deepEqual(findingsOf(cluster), [
      'warning: the last backup of data on target offsite is good, but its cleanup failed: "not removed"',
    ])
  })

  test('marks the backups that the target lacks, of which doctor warns until they return', () => {
    const cluster = pruning()
    const findingsAfter = (Missing: string[], ID: string): string[] => {
      cluster.reportRun('data', { Result: 'succeeded', Missing })
      const findings = findingsOf(cluster)
      cluster.request('backup', 'data')
      cluster.reportRun('data', { Result: 'stored', ID, AtMs: 0 })
      return findings
    }
    assert.deepEqual(findingsAfter(idsOf(cluster).slice(1), 'second'), [
      'warning: target offsite lacks 1 backup of data',
    ])
    assert.deepEqual([findingsAfter([], 'third'), idsOf(cluster).length], [[], 4])
  })

  test('of an incomplete snapshot lists nothing, and the backup fails', () => {
    const cluster = pruning('a file is unreadable')
    cluster.reportRun('data')
    assert.ok(!idsOf(cluster).includes('new'))
    assert.equal(cluster.report('data').Problem, 'a file is unreadable')
  })

  test('leaves a manager that is lost, and only confirms the snapshot while a restore reads', () => {
    const cluster = pruning()
    const body = cluster.repository('data')
    const Run = { ...body.Run, Node: cluster.node(2) }
    cluster.put('backup-repository', `offsite/${body.Name}`, { ...body, Run })
    cluster.setNodeState(2, 'down')
    cluster.settle()
    assert.equal(cluster.repository('data').Run?.Node, cluster.node(0))
    const source = { Target: 'offsite', Repository: body.Name, Snapshot: '', TakenAt: '' }
    cluster.changeVolume('data', {
      Transfer: transferTo(cluster, 1, { Kind: 'backup', ...source }),
    })
    cluster.settle()
    assert.deepEqual(cluster.repository('data').Run?.Pruning, {
      IsRepeated: true,
      IsReadOnly: true,
    })
    cluster.reportRun('data', { Result: 'failed', Error: 'no such snapshot', Removed: ['new'] })
    assert.deepEqual([cluster.running, idsOf(cluster).includes('new')], [[], false])
  })

  test('lists the backups of a lost cluster once', () => {
    const cluster = pruning()
    const body = cluster.repository('data')
    cluster.put('backup-repository', `offsite/${body.Name}`, {
      ...body,
      RecoveredFolders: [body.Name],
    })
    cluster.reportRun('data', {
      Result: 'succeeded',
      Found: [{ ID: 'found', AtMs: cluster.nowMs }],
    })
    assert.deepEqual(idsOf(cluster).slice(0, 2), ['new', 'found'])
    assert.equal(cluster.repository('data').RecoveredFolders, undefined)
  })
})
