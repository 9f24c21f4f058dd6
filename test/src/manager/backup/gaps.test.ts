import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { excludedMountsOf, skippedMountsOf } from '#manager/backup/planning/gaps.ts'
import { certificatesIn, parseS3Credentials } from '#model/backup/address.ts'
import { allowedUse } from '#model/backup/planning/grants.ts'
import type { BackupRepository, UploadFailure } from '#model/backup/repository.ts'
import { planPruning } from '#model/backup/retention.ts'
import { runRecordKey } from '#model/backup/run-record.ts'
import { formerStoresOf, storeRemovalWarnings } from '#model/backup/store-node.ts'
import { backupTargetByName } from '#model/backup/target.ts'
import { getBody } from '#model/catalog-object.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import { listCopies, listPerNodeCopies } from '#model/volumes/copies.ts'
import { unstoredVolume, volumeById } from '#model/volumes/volume.ts'
import { formatCause } from '#mesh/base/mesh-error.ts'
import { dataRemedies } from '#model/remedies.ts'
import { readBackupProblem } from '#model/backup/backup-problem.ts'
import { BackupCluster } from '#test/support/backup/backup-cluster.ts'

const minute = 60_000
const include = { 'mesh.backup.include': 'all' }

const gapsOf = ({ catalog }: BackupCluster): string[] =>
  skippedMountsOf(catalog).map(({ Mount, Reason }) => `${Mount}: ${Reason}`)

/** The service `db` runs on the second node, and the first backup of its mounts has started. */
function started(mounts: string[], labels: Record<string, string> = {}): BackupCluster {
  const cluster = new BackupCluster()
  if (mounts.includes('data')) cluster.addVolume('data', 1)
  cluster.putService('db', mounts, labels)
  cluster.putTask('db', 1)
  cluster.addTarget()
  cluster.settle()
  cluster.settle(minute)
  return cluster
}

describe('a writable mount without a backup', () => {
  test('is named until a label includes or excludes it', () => {
    const cluster = new BackupCluster()
    const mounts = ['data', '/srv', '/etc:ro', '/var/run/docker.sock', '/dev/dri', '']
    cluster.putService('db', mounts)
    assert.equal(gapsOf(cluster)[0], 'data: there is no backup target')
    cluster.addTarget()
    assert.deepEqual(gapsOf(cluster), [
      '/srv: no task has given it a home yet',
      '/anonymous: it ends with its task',
    ])
    cluster.putService('db', mounts, { ...include, 'mesh.volume.cache': '/anonymous' })
    assert.deepEqual(gapsOf(cluster), ['/srv: no task shows which node has it'])
    cluster.putTask('db', 1)
    cluster.settle()
    assert.deepEqual(gapsOf(cluster), [])
    cluster.remove('task', 'db-1')
    assert.deepEqual(gapsOf(cluster), [])
  })

  test('is no folder with a home, and is told apart if mesh.backup.exclude lists it', () => {
    const cluster = new BackupCluster()
    for (const path of ['/srv', '/films']) {
      cluster.addVolume(path, 1, path.slice(1))
      cluster.changeVolume(path.slice(1), { Services: ['db'] })
    }
    cluster.putService('db', ['/srv', '/srv/db', '/films'], { 'mesh.backup.exclude': '/films' })
    cluster.addTarget()
    cluster.settle()
    cluster.settle(minute)
    assert.deepEqual([gapsOf(cluster), cluster.running], [[], ['backup /srv']])
    assert.deepEqual(
      excludedMountsOf(cluster.catalog).map(({ Mount }) => Mount),
      ['/films'],
    )
  })

  test("is no volume that another service's labels have backed up", () => {
    const cluster = started(['data'])
    cluster.putService('cron', ['data'], { 'mesh.backup': 'none' })
    cluster.changeVolume('data', { Services: ['cron', 'db'] })
    assert.deepEqual(excludedMountsOf(cluster.catalog), [])

    cluster.putService('db', ['data'], { 'mesh.backup': 'none' })
    assert.equal(excludedMountsOf(cluster.catalog).length, 2)
  })

  test('may be a volume that only the image declares', () => {
    const cluster = started(['data'])
    const task = getBody(cluster.catalog, 'task', 'db-1')
    cluster.put('task', 'db-1', { ...task, ImageVolumes: ['/data/base'] })
    assert.match(gapsOf(cluster).join(), /^\/data\/base: its image declares a VOLUME/)
    cluster.putService('db', ['data'], { 'mesh.volume.cache': '/data/base' })
    assert.deepEqual(gapsOf(cluster), [])
  })
})

describe('an included mount', () => {
  test('gives its backups to the folder once that has a home, and gets no more', () => {
    const cluster = started(['/srv'], include)
    cluster.reportRun('/srv@n2')
    cluster.addVolume('/srv', 1, 'srv')
    cluster.settle()
    const [backup] = cluster.repository('/srv@n2').Backups
    const view = cluster.mesh.view()
    const copies = listCopies(view, volumeById(cluster.catalog, 'srv') ?? assert.fail())
    assert.equal(copies.find(({ Kind }) => Kind === 'backup')?.ID, backup?.ID ?? assert.fail())
    assert.equal(cluster.report('/srv@n2').Status, 'off')
    assert.equal(cluster.repository('srv').Labels?.['mesh.backup.include'], 'all')
  })

  test('is copied with the volumes of its task, and only its node may append', () => {
    const cluster = started(['data', '/srv'], include)
    const { Name, Run } = cluster.repository('/srv@n2')
    assert.equal(Run?.ID, cluster.repository('data').Run?.ID)
    const appends = (at: number) =>
      !!allowedUse(cluster.catalog, 'offsite', Name, cluster.node(at))?.appendsTo
    assert.deepEqual([appends(1), appends(2)], [true, false])
    assert.doesNotMatch(
      JSON.stringify(meshPolicy.project(cluster.catalog, cluster.node(2))),
      /mount-/,
    )
  })

  test('has the path that its template gives on each node', () => {
    const cluster = started(['/srv/{{.Node.Hostname}}'], include)
    assert.deepEqual(cluster.running, ['backup /srv/n2@n2'])
  })

  test('has the path that the engine reports', () => {
    assert.deepEqual(started(['/srv//a/./b/../c/'], include).running, ['backup /srv/a/c@n2'])
  })

  test('goes on while its service is stopped, and gets one last backup after the task has left', () => {
    const cluster = started(['/srv'], include)
    for (const _ of ['backup', 'verify']) {
      cluster.reportRun('/srv@n2')
      cluster.settle(minute)
    }
    cluster.remove('task', 'db-1')
    cluster.settle()
    assert.equal(cluster.report('/srv@n2').Status, 'ok')
    cluster.putTask('db', 1, 'shutdown')
    cluster.putTask('db', 2)
    cluster.request('backup', '/srv@n2')
    cluster.reportRun('/srv@n2')
    const { Status, Backups } = cluster.report('/srv@n2')
    assert.deepEqual(
      [Status, Backups.length, cluster.report('/srv@n3').Status],
      ['off', 2, 'pending'],
    )
  })

  test('is listed among the copies of its per-node volume, whose data in use is live', () => {
    const cluster = new BackupCluster()
    cluster.putService('db', ['pages'], include)
    const service = getBody(cluster.catalog, 'service', 'db')
    cluster.put('service', 'db', { ...service, Spec: { ...service?.Spec, Mode: { Global: {} } } })
    cluster.putTask('db', 1)
    cluster.addTarget()
    cluster.settle()
    cluster.settle(minute)
    cluster.reportRun('pages@n2')
    const view = cluster.mesh.view()
    const records = new Map([['pages', { exists: true, hasData: true }]])
    const volumes = new Map([1, 2].map((at) => [cluster.node(at), records]))
    const observed = { ...view.observed, volumes }
    const copies = listPerNodeCopies({ ...view, observed }, unstoredVolume('', 'pages'))
    assert.deepEqual(
      copies.map(({ Kind, Node }) => `${Kind} ${Node}`),
      ['live n2', 'stray n3', 'backup n2'],
    )
  })

  test('is read by the destination of a restore only until that reports, which changes no list', () => {
    const cluster = started(['/srv'], include)
    cluster.reportRun('/srv@n2')
    const body = cluster.repository('/srv@n2')
    const run = {
      ID: 'r',
      Action: 'restore',
      Node: cluster.node(2),
      StartedAtMs: cluster.nowMs,
    } as const
    const Restore = { ...run, Folder: body.Name, Snapshot: 's', Into: '/srv' }
    cluster.put('backup-repository', `offsite/${body.Name}`, { ...body, Restore })
    const use = () => allowedUse(cluster.catalog, 'offsite', body.Name, cluster.node(2))
    assert.deepEqual(Object.keys(use() ?? {}), ['target'])
    const Removed = body.Backups.map(({ ID }) => ID)
    cluster.records.set(`${run.Node} ${runRecordKey(Restore, body)}`, {
      Result: 'succeeded',
      Removed,
    })
    cluster.settle()
    const { Backups, Outcomes } = cluster.repository('/srv@n2')
    assert.deepEqual([use(), Backups, Outcomes.restore?.Result], [null, body.Backups, 'succeeded'])
  })

  test('is restored on a node that is down for a while, but not for more than 10 minutes', () => {
    const cluster = started(['/srv'], include)
    cluster.reportRun('/srv@n2')
    const body = cluster.repository('/srv@n2')
    const run = { ID: 'r', Node: cluster.node(2), StartedAtMs: cluster.nowMs, Into: '/srv' }
    const Restore = { ...run, Action: 'restore', Folder: body.Name, Snapshot: 's' } as const
    cluster.put('backup-repository', `offsite/${body.Name}`, { ...body, Restore })
    for (const state of ['down', 'ready', 'down'] as const) {
      cluster.setNodeState(2, state)
      cluster.settle()
      cluster.settle(9 * minute)
      assert.equal(cluster.repository('/srv@n2').Restore?.ID, 'r')
    }
    cluster.settle(2 * minute)
    const { Restore: left, Outcomes } = cluster.repository('/srv@n2')
    assert.deepEqual([left, Outcomes.restore?.Result], [undefined, 'failed'])
    assert.match(Outcomes.restore?.Error ?? '', /was lost, and \/srv may hold only a part/)
  })
})

test('one run serves the targets that are due within a minute, and no other', () => {
  const cluster = new BackupCluster()
  cluster.addVolume('data', 1)
  cluster.addTarget()
  cluster.settle()
  cluster.settle(55_000)
  cluster.addTarget('spare')
  cluster.addTarget('later')
  cluster.settle()
  const later = cluster.repository('data', 'later')
  cluster.put('backup-repository', `later/${later.Name}`, {
    ...later,
    NextAtMs: cluster.nowMs + 5 * minute,
  })
  cluster.settle(5000)
  const [first, ...others] = ['offsite', 'spare', 'later'].map(
    (it) => cluster.repository('data', it).Run?.ID,
  )
  assert.deepEqual(others, [first ?? assert.fail(), undefined])
})

/** The ids that are removed of the backups `a` (the newest) to `d`, of which `d` is verified. */
function removed(Upload: UploadFailure, keep: string, absent = ''): string {
  const Backups = ['a', 'b', 'c', 'd'].map((ID, at) => ({
    ID,
    AtMs: 9 - at,
    ...(ID === 'd' && { VerifiedAtMs: 1 }),
  }))
  const Run = {
    ID: 'r',
    Action: 'backup',
    Node: new BackupCluster().node(0),
    StartedAtMs: 10,
  } as const
  const repository: BackupRepository = {
    Target: 't',
    Name: 'f',
    Backups,
    Outcomes: {},
    Labels: { 'mesh.backup.keep': keep },
  }
  const snapshots = Backups.filter(({ ID }) => ID !== absent).map(({ ID }) => ({
    id: ID,
    folder: 'f',
    timeMs: 0,
    tags: ['cluster=us'],
  }))
  const plan = planPruning(
    { ...repository, Run: { ...Run, Folder: 'f', Pruning: { Error: 'e', Upload } } },
    snapshots,
    'us',
  )
  return plan.forget.map(({ id }) => id).join('')
}

describe('a failed upload', () => {
  test('removes what has expired, and on a full target what the new backup would displace', () => {
    assert.deepEqual([removed('failed', 'last=3'), removed('failed', 'last=2')], ['', 'c'])
    assert.equal(removed('full', 'last=3'), 'c')
  })

  test('never removes the newest backup that the target has, nor the verified one', () => {
    assert.deepEqual([removed('full', 'last=1'), removed('full', 'last=1', 'a')], ['bc', 'c'])
  })

  test('is repeated at once only if the leader has made room', () => {
    const cluster = started(['data'])
    cluster.reportRun('data')
    cluster.request('backup', 'data')
    cluster.reportRun('data')
    cluster.request('backup', 'data')
    const oldest = cluster.repository('data').Backups[1]?.ID ?? assert.fail()
    const full = {
      Result: 'failed',
      Error: 'it is full',
      Remedy: dataRemedies.freeSpace,
      Upload: 'full',
    } as const
    cluster.reportRun('data', { ...full, Removed: [oldest] })
    assert.equal(cluster.repository('data').Backups.length, 2)
    cluster.reportRun('data', { Result: 'failed', Removed: [oldest] })
    assert.deepEqual([cluster.running, cluster.report('data').Status], [['backup data'], 'ok'])
    cluster.reportRun('data', full)
    cluster.reportRun('data', { Result: 'failed', Error: 'no room could be made' })
    assert.deepEqual(
      [cluster.running, readBackupProblem(cluster.report('data'))],
      [[], { why: '"it is full; no room could be made"', hint: 'free some space' }],
    )
  })
})

test('a target whose node was removed says so, and follows a machine that joins under its name', () => {
  const cluster = new BackupCluster()
  cluster.addTarget('spare', { Address: 'node:n3', StoreNode: cluster.node(2) })
  assert.match(storeRemovalWarnings(cluster.catalog, cluster.node(2)).join(), /target spare/)
  const body = getBody(cluster.catalog, 'node', cluster.node(2)) ?? assert.fail()
  cluster.remove('node', cluster.node(2))
  cluster.settle(minute)
  cluster.put('node', cluster.node(1), body, cluster.catalog.get('node', cluster.node(1))?.claims)
  cluster.settle()
  assert.match(
    formatCause(readBackupProblem(cluster.report('cluster'))),
    /n3, .* was removed .*target update spare/,
  )
  cluster.put('node', 'joined', body)
  cluster.settle()
  assert.equal(backupTargetByName(cluster.catalog, 'spare')?.StoreNode, 'joined')
})

test('the removal of the former node of a target warns while backups are missing', () => {
  const cluster = started(['data'])
  cluster.reportRun('data')
  const target = backupTargetByName(cluster.catalog, 'offsite') ?? assert.fail()
  cluster.addTarget('offsite', formerStoresOf({ ...target, StoreNode: cluster.node(2) }))
  const warnings = () => storeRemovalWarnings(cluster.catalog, cluster.node(2)).join()
  assert.equal(warnings(), '')
  const Missing = cluster.repository('data').Backups.map(({ ID }) => ID)
  cluster.request('backup', 'data')
  cluster.reportRun('data', { Result: 'stored', ID: 'later', AtMs: cluster.nowMs })
  cluster.reportRun('data', { Result: 'succeeded', Missing })
  assert.match(warnings(), /^node n3 .* only copies of its missing backups/)
})

test('the secret of an S3 target may have certificates beside each form of credentials', () => {
  const pem = '-----BEGIN CERTIFICATE-----\nMIIB+/==\n-----END CERTIFICATE-----\n'
  const variables = { AWS_ACCESS_KEY_ID: 'a', AWS_SECRET_ACCESS_KEY: 'b' }
  for (const text of [
    'a:b\n',
    JSON.stringify(variables),
    'AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b',
  ]) {
    assert.deepEqual(
      [parseS3Credentials(text + pem), certificatesIn(text + pem)],
      [{ variables }, pem],
    )
  }
  assert.deepEqual(parseS3Credentials(pem), { variables: {} })
})
