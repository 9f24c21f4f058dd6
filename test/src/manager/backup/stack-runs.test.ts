import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { skippedMountsOf } from '#manager/backup/planning/gaps.ts'
import { backupReportsOf } from '#manager/backup/planning/status.ts'
import { backupConditions, backupsCheck } from '#manager/health/backup-rules.ts'
import { isCondition } from '#manager/health/condition.ts'
import { completenessOn } from '#model/backup/complete-runs.ts'
import { allowedUse } from '#model/backup/planning/grants.ts'
import { repositoriesOf } from '#model/backup/repository.ts'
import { getBody } from '#model/catalog-object.ts'
import { namespaceLabel } from '#model/docker.ts'
import { BackupCluster } from '#test/support/backup/backup-cluster.ts'
import { examinationOf } from '#test/support/fakes/examination.ts'

const minute = 60_000
const inShop = { [namespaceLabel]: 'shop' }
const failure = { Result: 'failed', Error: 'no route' } as const

/** Ends the runs of the state and the trial restores, until only backups of volumes are left. */
function endOtherRuns(cluster: BackupCluster): void {
  for (;;) {
    const other = repositoriesOf(cluster.catalog).find(
      ({ Run, Volume }) => Run && (Volume === undefined || Run.Action === 'verify'),
    )
    if (other === undefined) return
    cluster.reportRun(other.Volume?.ID ?? 'cluster')
  }
}

/** The stack `shop` with `rows` and `files`, whose first run has started. */
function startShop(filesHome = 1, labels: Record<string, string> = {}): BackupCluster {
  const cluster = new BackupCluster()
  cluster.addVolume('rows', 1)
  cluster.addVolume('files', filesHome)
  cluster.putService('db', ['rows'], inShop)
  cluster.putService('web', ['files'], { ...inShop, ...labels })
  cluster.addTarget('offsite', { Schedule: '*/5 * * * *' })
  cluster.settle()
  cluster.settle(minute)
  return cluster
}

/** Ends the current run, in which only `rows` has changed since the first, and lets the next one start. */
function runOnce(cluster: BackupCluster): void {
  const { Base } = cluster.repository('files').Run ?? {}
  cluster.reportRun('rows')
  cluster.reportRun('files', Base ? { Result: 'stored', ID: Base, AtMs: cluster.nowMs } : undefined)
  startNext(cluster)
}

function startNext(cluster: BackupCluster): void {
  endOtherRuns(cluster)
  cluster.settle(5 * minute)
  endOtherRuns(cluster)
}

const idsOf = (cluster: BackupCluster, name: string): string[] =>
  cluster.repository(name).Backups.map(({ ID }) => ID)

const completeTimesOf = (cluster: BackupCluster, name: string): number[] =>
  cluster
    .repository(name)
    .Backups.filter(completenessOn(cluster.catalog, 'offsite'))
    .map(({ AtMs }) => AtMs)

describe("a stack's run", () => {
  test('has the volumes that share a schedule, and keeps their copies if that is frequent', () => {
    const cluster = startShop()
    const [rows, files] = ['rows', 'files'].map((it) => cluster.repository(it).Run)
    assert.deepEqual([files?.ID, files?.KeepsCopy, files?.Instant], [rows?.ID, true, undefined])

    for (const [label, value] of [
      ['mesh.backup', '@daily'],
      ['mesh.backup.method', 'live'],
      ['mesh.backup.method', 'stop'],
      ['mesh.backup.dump', 'dump'],
    ] as const) {
      assert.equal(startShop(1, { [label]: value }).running.length, 1, label)
    }
  })

  test('has the volume that several replicas share on its home', () => {
    const cluster = startShop()
    const { Spec } = getBody(cluster.catalog, 'service', 'web') ?? assert.fail()
    cluster.mesh.putService('web', { ...Spec, Mode: { Replicated: { Replicas: 3 } } })
    runOnce(cluster)
    const [rows, files] = ['rows', 'files'].map((it) => cluster.repository(it).Run?.Shared)
    assert.deepEqual([files, rows?.Size], [rows, 2])
  })

  test('on two nodes gets its instant once both are ready', () => {
    const cluster = startShop(2)
    cluster.reportRun('rows', { Result: 'copied' })
    assert.deepEqual(cluster.repository('rows').Run?.Instant, {})
    cluster.settle(minute)
    cluster.reportRun('files', { Result: 'copied' })
    const AtMs = cluster.nowMs

    for (const name of ['rows', 'files']) {
      cluster.settle(minute)
      cluster.reportRun(name)
    }
    assert.deepEqual(completeTimesOf(cluster, 'rows'), [AtMs])
    assert.deepEqual(completeTimesOf(cluster, 'files'), [AtMs])
  })

  test('does not wait for a node that is lost, and is incomplete without it', () => {
    const cluster = startShop(2)
    runOnce(cluster)
    cluster.reportRun('rows', { Result: 'copied' })
    cluster.setNodeState(2, 'down')
    cluster.settle()
    assert.equal(cluster.repository('rows').Run?.Instant?.AtMs, cluster.nowMs)
    cluster.reportRun('rows')
    assert.deepEqual(
      [idsOf(cluster, 'rows').length, completeTimesOf(cluster, 'rows').length],
      [2, 1],
    )
  })

  test('that is incomplete displaces no complete one', () => {
    const cluster = startShop()
    runOnce(cluster)
    const complete = completeTimesOf(cluster, 'files')
    for (let count = 0; count < 6; count++) {
      cluster.reportRun('rows')
      cluster.reportRun('files', failure)
      startNext(cluster)
    }
    assert.deepEqual(completeTimesOf(cluster, 'rows'), complete)
  })

  test('with a shrunken backup displaces the last good one of no volume', () => {
    const cluster = startShop()
    const run = (Bytes: number): void => {
      const ID = cluster.repository('rows').Run?.ID ?? ''
      cluster.reportRun('rows', { Result: 'stored', ID, AtMs: cluster.nowMs, Bytes })
      for (const name of ['rows', 'files']) cluster.reportRun(name)
      startNext(cluster)
    }
    for (const _ of [1, 2]) run(50e6)
    const [lastGoodMs = 0] = completeTimesOf(cluster, 'files')
    for (let count = 0; count < 6; count++) run(0)
    assert.ok(completeTimesOf(cluster, 'files').includes(lastGoodMs))
  })

  test('is followed by one backup of the state, and so is a deploy, a removal or a failover', () => {
    const cluster = startShop()
    runOnce(cluster)
    const isSaving = (): boolean => cluster.repository('cluster').Run !== undefined
    cluster.reportRun('rows')
    assert.equal(isSaving(), false)
    cluster.reportRun('files')
    assert.equal(isSaving(), true)

    for (const change of [
      () => cluster.putService('other', []),
      () => cluster.remove('service', 'other'),
      () => cluster.changeVolume('rows', { Epoch: 2 }),
    ]) {
      endOtherRuns(cluster)
      change()
      cluster.settle()
      assert.equal(isSaving(), false)
      cluster.settle(30_000)
      assert.equal(isSaving(), true)
    }

    endOtherRuns(cluster)
    cluster.nowMs += 1000
    cluster.addTarget('offsite', { Schedule: '@hourly' })
    cluster.settle()
    assert.equal(isSaving(), true)
  })
})

for (const [fate, lose] of Object.entries({
  'was removed': (cluster: BackupCluster) => cluster.remove('node', cluster.node(2)),
  'is down': (cluster: BackupCluster) => cluster.setNodeState(2, 'down'),
})) {
  test(`a target whose node ${fate} is one error and one alert, whatever the number of volumes`, () => {
    const cluster = startShop()
    runOnce(cluster)
    for (const name of ['rows', 'files']) cluster.reportRun(name)
    endOtherRuns(cluster)
    const place = { Address: 'node:n3', StoreNode: cluster.node(2) }
    cluster.addTarget('offsite', { ...place, Schedule: '*/5 * * * *' })
    lose(cluster)
    cluster.settle(60 * minute)

    const examination = examinationOf({ view: cluster.mesh.view(), nowMs: cluster.nowMs })
    const findings = backupsCheck.findings(examination, null as never)
    const alerts = backupConditions(backupReportsOf(cluster.catalog, cluster.nowMs))
    for (const found of [findings, alerts.filter(isCondition)]) {
      assert.deepEqual(
        found.map(({ what, why }) => [what, why?.includes(fate)]),
        [['no backup reaches target offsite', true]],
      )
    }
  })
}

for (const [fate, isLost] of [
  ['has lost', true],
  ['still has', false],
] as const) {
  test(`a failed trial ${isLost ? 'is repeated' : 'stands'} after a new backup, if the target ${fate} the tried one`, () => {
    const cluster = new BackupCluster()
    cluster.addVolume('rows', 1)
    cluster.putService('db', ['rows'])
    cluster.addTarget()
    cluster.settle()
    cluster.settle(minute)
    cluster.reportRun('rows')
    cluster.request('verify', 'rows')
    cluster.reportRun('rows', failure)
    assert.equal(cluster.report('rows').Status, 'unrestorable')

    const Missing = isLost ? idsOf(cluster, 'rows') : []
    cluster.settle(2 * minute)
    cluster.request('backup', 'rows')
    cluster.reportRun('rows', { Result: 'stored', ID: 'refilled', AtMs: cluster.nowMs })
    cluster.reportRun('rows', { Result: 'succeeded', Missing })
    assert.deepEqual(
      [cluster.report('rows').Status, cluster.running],
      isLost ? ['ok', ['verify rows']] : ['unrestorable', []],
    )
  })
}

describe('an unchanged volume', () => {
  test('has a backup in each run, whose snapshot stays, and only the first run of a day prunes', () => {
    const cluster = startShop()
    for (let count = 0; count < 8; count++) runOnce(cluster)
    assert.equal(new Set(idsOf(cluster, 'files')).size, 1)
    assert.equal(completeTimesOf(cluster, 'rows').length >= 3, true)
    assert.equal(cluster.repository('files').Expired, undefined)
    assert.equal(
      idsOf(cluster, 'rows').length + (cluster.repository('rows').Expired?.length ?? 0),
      8,
    )
    assert.ok(idsOf(cluster, 'rows').length <= 5 && idsOf(cluster, 'files').length <= 5)

    const pruningOf = (ID: string) => {
      cluster.reportRun('rows', { Result: 'stored', ID, AtMs: cluster.nowMs })
      const { Pruning } = cluster.repository('rows').Run ?? {}
      for (const name of ['rows', 'files']) cluster.reportRun(name)
      return Pruning
    }
    assert.deepEqual(pruningOf('today'), { IsReadOnly: true })
    cluster.settle(24 * 60 * minute)
    startNext(cluster)
    const noted = new Set(cluster.repository('rows').Expired)
    assert.deepEqual(pruningOf('tomorrow'), {})
    assert.ok(noted.isDisjointFrom(new Set(cluster.repository('rows').Expired)))
  })

  const doubts: Record<string, (cluster: BackupCluster) => void> = {
    'after a day': (cluster) => void (cluster.nowMs += 24 * 60 * minute),
    'after a change of the target': (cluster) => {
      cluster.nowMs += 1
      cluster.addTarget('offsite', { Address: 's3:other/bucket', Schedule: '*/5 * * * *' })
    },
    'in a new epoch': (cluster) => cluster.changeVolume('files', { Epoch: 2 }),
    'after a failed trial restore': (cluster) => {
      cluster.request('verify', 'files')
      cluster.reportRun('files', failure)
    },
  }
  for (const [when, cause] of Object.entries(doubts)) {
    test(`is uploaded again ${when}`, () => {
      const cluster = startShop()
      runOnce(cluster)
      assert.equal(cluster.repository('files').Run?.Base, idsOf(cluster, 'files')[0])
      for (const name of ['rows', 'files']) cluster.reportRun(name)
      endOtherRuns(cluster)

      cause(cluster)
      startNext(cluster)
      const { Action, Base } = cluster.repository('files').Run ?? {}
      assert.deepEqual([Action, Base], ['backup', undefined])
    })
  }
})

const methodsOf = (cluster: BackupCluster): string[] =>
  repositoriesOf(cluster.catalog)
    .flatMap(({ Volume }) => (Volume ? cluster.report(Volume.ID) : []))
    .flatMap(({ Volume, Method, Status }) => (Status === 'off' ? [] : `${Volume?.Name} ${Method}`))
    .sort()

describe('a dump', () => {
  const dump = { 'mesh.backup.dump': 'dump', 'mesh.backup.verify': 'check' }

  function start(mounts: string[], labels = {}, other: string[] = []): BackupCluster {
    const cluster = new BackupCluster()
    for (const name of mounts) cluster.addVolume(name, 1)
    cluster.putService('db', mounts, { ...dump, ...labels })
    cluster.putService('web', other)
    cluster.addTask('db', mounts[0] ?? '')
    cluster.addTarget()
    cluster.settle()
    return cluster
  }

  test('replaces only the one mount of its service, which no other service writes to', () => {
    assert.deepEqual(methodsOf(start(['rows'], {}, ['rows:ro'])), ['rows dump'])
    assert.deepEqual(methodsOf(start(['rows'], {}, ['rows'])), ['db.dump dump', 'rows pause'])

    const both = start(['rows', 'files'])
    assert.deepEqual(methodsOf(both), ['db.dump dump', 'files pause', 'rows pause'])
    assert.deepEqual(skippedMountsOf(both.catalog), [])
  })

  test('is saved also if a label excludes the files', () => {
    for (const [paths, methods] of [
      ['/rows', ['db.dump dump', 'files pause']],
      ['/rows,/files', ['db.dump dump']],
    ] as const) {
      assert.deepEqual(
        methodsOf(start(['rows', 'files'], { 'mesh.backup.exclude': paths })),
        methods,
      )
    }
  })

  test('beside the files has a run and a check of its own, which fail alone', () => {
    const cluster = start(['files', 'rows'])
    const { Name } = repositoriesOf(cluster.catalog).find(({ DumpOf }) => DumpOf) ?? assert.fail()
    cluster.request('backup', 'db.dump')
    assert.deepEqual(
      [cluster.running, cluster.repository(Name).Run?.Dump?.Command],
      [['backup db.dump'], 'dump'],
    )
    const mayAppend = (at: number) =>
      allowedUse(cluster.catalog, 'offsite', Name, cluster.node(at)) !== null
    assert.deepEqual([mayAppend(1), mayAppend(2)], [true, false])
    cluster.reportRun(Name)

    cluster.request('verify', 'db.dump')
    assert.equal(cluster.repository(Name).Run?.Checks?.[0]?.IsDump, true)
    cluster.reportRun(Name)
    assert.equal(cluster.repository('rows').Labels?.['mesh.backup.verify'], undefined)

    cluster.remove('task', 'db-task')
    cluster.request('backup', 'db.dump')
    assert.deepEqual(
      [cluster.report(Name).Status, cluster.report('rows').Status],
      ['failed', 'pending'],
    )
  })
})

test('the limit of size ends with the first backup of a folder', () => {
  const cluster = new BackupCluster()
  cluster.addVolume('/srv', 1, 'srv')
  cluster.putService('web', ['/srv'])
  cluster.addTarget()
  cluster.settle()
  const marks = [1, 2].map(() => {
    cluster.request('backup', '/srv')
    const { WasBackedUp } = cluster.repository('srv').Run ?? assert.fail()
    cluster.reportRun('srv')
    return WasBackedUp
  })
  assert.deepEqual(marks, [undefined, true])
})
