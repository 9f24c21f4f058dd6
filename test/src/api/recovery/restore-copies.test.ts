// Restores from the copies on the nodes' disks, and of the volumes that share a task.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { VolumeRecord } from '#model/observed.ts'
import type { VolumeRestorePlan, VolumeRestoreRequest } from '#model/responses/recovery.ts'
import { adviseRestore } from '#model/volumes/advice.ts'
import { backupsOfCommonRuns } from '#model/volumes/common-run.ts'
import { storeRestorePoint } from '#model/volumes/restore-point.ts'
import { updateVolume, volumesNamed } from '#model/volumes/volume.ts'
import { snapshotOf, startCluster, toBackup } from './backed-up-cluster.ts'

const hoursAgo = (hours: number, ms = 0): string =>
  `old-${new Date(Date.now() - hours * 3_600_000 + ms).toISOString().replaceAll(':', '')}`

/** The service `db` with the volumes `data` and `wal` on n2. */
async function startDatabase() {
  const cluster = await startCluster()
  cluster.addTarget('offsite')
  for (const name of ['data', 'wal']) cluster.addVolume(name)
  await cluster.createDatabase('data', 'wal')
  const post = (body: object) => cluster.api.call('POST', '/mesh/volumes/data/restore', body)
  return {
    ...cluster,
    restore: (...flags: string[]) => cluster.meshctl('volume', 'restore', 'data', ...flags),
    report(at: number, name: string, record: Partial<VolumeRecord>): void {
      const records = cluster.api.mesh.volumes.getOrInsert(cluster.node(at), new Map())
      records.set(name, { exists: true, hasData: false, ...record })
    },
    /** Asks for the plan, and confirms it. */
    async start(request: VolumeRestoreRequest): Promise<void> {
      const planned = await post(request)
      assert.equal(planned.status, 200, planned.text)
      const { status, text } = await post({
        ...request,
        Confirmed: (planned.json as VolumeRestorePlan).Backups,
      })
      assert.equal(status, 200, text)
    },
    advice(): string {
      const view = cluster.api.mesh.view()
      return adviseRestore(view, volumesNamed(view.catalog, 'data')[0] ?? assert.fail())
    },
    sources: () => cluster.volumes().map(({ Transfer }) => Transfer?.Source),
  }
}

test('the volumes of a task return to the backups of one run, in one transfer', async () => {
  await using cluster = await startDatabase()
  const early = snapshotOf('a', 30)
  const late = snapshotOf('b', 5)
  cluster.addBackups('offsite', 'data', [early, late])
  cluster.addBackups('offsite', 'wal', [{ ...early, id: 'c'.repeat(64) }])
  const together = await cluster.restore()
  assert.match(together.out, /data is 30 hours old.*aaaaaaaa.*\n.*wal is 30 hours old.*cccccccc/)
  assert.match(together.err, /last backups that were taken of data and wal together/)
  assert.match((await cluster.restore('--from', 'aaaaaaaa')).out, /cccccccc/)
  assert.match(
    (await cluster.restore('--from', 'bbbbbbbb')).err,
    /wal, which has no backup of the same time[^]*--only/,
  )
  assert.match(cluster.advice(), /--from aaaaaaaa .* data and wal together, or .* --only takes/)
  const { catalog } = cluster.api.mesh.view()
  assert.deepEqual(backupsOfCommonRuns(catalog, 'data'.padEnd(25, '0'), 'offsite'), ['aaaaaaaa'])
  const alone = await cluster.restore('--only')
  assert.match(alone.out, /bbbbbbbb/)
  assert.match(alone.err, /also uses volume wal, which keeps its present data/)
  await cluster.start({})
  const [data, wal] = cluster.volumes().map(({ Transfer }) => Transfer)
  assert.partialDeepStrictEqual([data, wal], [{ Cause: 'restore' }, { Id: data?.Id ?? '' }])
})

test('a volume without a backup is restored as empty only if it never had data', async () => {
  await using cluster = await startDatabase()
  cluster.addBackups('offsite', 'data', [snapshotOf('a', 1)])
  const { mesh } = cluster.api
  const setWal = (fields: object): void => {
    const [wal = assert.fail()] = volumesNamed(mesh.view().catalog, 'wal')
    const { HasHadData: _, ...body } = wal.body
    mesh.apply([updateVolume(wal, { ...body, MarkerKey: { Epoch: 1, Key: '' }, ...fields })])
  }
  mesh.setMember(cluster.node(1), 'dead')
  setWal({ HasHadData: true })
  assert.match((await cluster.restore()).err, /shares a task with volume wal[^]*--only/)
  setWal({})
  assert.match((await cluster.restore()).out, /Volume wal starts without data/)
  await cluster.start({ Node: 'n3' })
  assert.partialDeepStrictEqual(cluster.sources(), [{ Kind: 'backup' }, { Kind: 'empty' }])
})

test('a folder that was set aside returns with that of the same stop, on any node', async () => {
  await using cluster = await startDatabase()
  const first = hoursAgo(3)
  const second = hoursAgo(3, 60_000)
  const ofWal = hoursAgo(3, 20)
  cluster.report(0, 'data', { folders: [second, first] })
  cluster.report(0, 'wal', { folders: [ofWal] })
  const format = '{{range .Copies}}{{.ID}} {{.Kind}} {{.Age}};{{end}}'
  const listed = await cluster.meshctl('volume', 'inspect', '-f', format, 'wal')
  assert.equal(listed.out, `n2 live live;n1/${ofWal} set-aside 3 hours;\n`)
  assert.match((await cluster.restore('--from', `n1/${second}`)).err, /no copy of that time on n1/)
  assert.equal((await cluster.restore('--from', 'n1/../other')).code, 3)
  const { out } = await cluster.restore('--from', `n1/${first}`)
  assert.match(
    out,
    /copy of data is 3 hours old.*\n.*copy of wal is 3 hours old.*\nIt replaces the data on n2/,
  )
  await cluster.start({ From: `n1/${first}`, Node: 'n3' })
  const from = { Kind: 'copy', Node: cluster.node(0) }
  assert.deepEqual(cluster.sources(), [
    { ...from, Name: 'data', Folder: first },
    { ...from, Name: 'wal', Folder: ofWal },
  ])
})

test('without a choice, a lost volume does not return to a backup that is older than a copy on a disk', async () => {
  await using cluster = await startDatabase()
  const snapshots = [snapshotOf('a', 5)]
  for (const name of ['data', 'wal']) {
    cluster.addBackups('offsite', name, snapshots)
    cluster.report(0, name, { folders: [hoursAgo(1)] })
  }
  assert.match((await cluster.restore()).err, /newer data in the copy on n1[^]*nothing was changed/)
  cluster.api.mesh.setMember(cluster.node(1), 'dead')
  const { code, err } = await cluster.restore('--yes')
  assert.match(err, /--from n1\/old-.*otherwise .*--from aaaaaaaa/)
  assert.deepEqual([code, cluster.sources()], [4, [undefined, undefined]])
  await cluster.start({ From: 'aaaaaaaa' })
  assert.partialDeepStrictEqual(cluster.volumes(), [{ Transfer: { Cause: 'failover' } }, {}])
})

test('the data of a former home is taken where it is, in an epoch after its own', async () => {
  await using cluster = await startDatabase()
  for (const name of ['data', 'wal']) {
    cluster.report(2, name, { hasData: true, marker: { id: name.padEnd(25, '0'), epoch: 4 } })
  }
  await cluster.start({ From: 'n3' })
  const adopted = { Home: cluster.node(2), Epoch: 5, Setup: 'as-is' }
  assert.partialDeepStrictEqual(cluster.volumes(), [adopted, adopted])
})

test('an empty start affects only the named volume, at its home, and asks first', async () => {
  await using cluster = await startDatabase()
  const { code, out } = await cluster.restore('--empty')
  assert.match(out, /Volume data starts without data\.\nIt replaces the data on n2/)
  assert.deepEqual([code, cluster.volumes()[0]?.Setup], [1, undefined])
  assert.equal((await cluster.restore('--empty', '--at', '1h')).code, 2)
  await cluster.start({ Empty: true })
  assert.deepEqual(
    cluster.volumes().map(({ Home, Setup }) => [Home, Setup]),
    [
      [cluster.node(1), 'empty'],
      [cluster.node(1), undefined],
    ],
  )
})

test('node rm refuses the node with the newest copy of a volume whose home is gone', async () => {
  await using cluster = await startDatabase()
  cluster.report(2, 'data', { folders: [hoursAgo(1)] })
  for (const name of ['n2', 'n3']) await cluster.meshctl('node', 'demote', name)
  const { mesh } = cluster.api
  mesh.apply([{ kind: 'delete', ref: { kind: 'node', id: cluster.node(1) }, ifVersion: null }])
  mesh.setMember(cluster.node(2), 'dead')
  assert.match(
    (await cluster.meshctl('node', 'rm', 'n3')).err,
    /n3 has the newest copy of volume data/,
  )
})

const markerOf = (name: string) => ({ id: name.padEnd(25, '0'), epoch: 1 })

for (const [role, ShrunkFromBytes] of Object.entries({ smaller: 10, larger: 5000 })) {
  test(`the emptied ${role} volume of a task stops the restore, until a run is named`, async () => {
    await using cluster = await startDatabase()
    const data = [snapshotOf('a', 30), snapshotOf('b', 5)]
    const wal = data.map((it, at) => ({ ...it, id: (at === 0 ? 'c' : 'd').repeat(64) }))
    const [good, emptied] = wal.map(toBackup)
    const Backups = data.map((it) => ({ ...toBackup(it), Bytes: 1000 })).toReversed()
    cluster.addBackups('offsite', 'data', data, { Backups })
    cluster.addBackups('offsite', 'wal', wal, {
      Backups: [
        { ...emptied, Bytes: 0, ShrunkFromBytes },
        { ...good, Bytes: ShrunkFromBytes },
      ],
    })

    const { err } = await cluster.restore()
    assert.match(err, /wal has only 0B.*risk backup:size/)
    const [earlier = ''] = err.match(/(?<=--at )[^\s,;]+/) ?? []
    assert.match((await cluster.restore('--at', earlier)).out, /aaaaaaaa.*\n.*cccccccc/)
    const named = await cluster.restore('--from', 'bbbbbbbb')
    assert.match(named.out, /dddddddd/)
    assert.doesNotMatch(named.err, /backup:size/)
  })
}

test('a partner that a former home has left empty returns as empty, unless its disk is missing', async () => {
  await using cluster = await startDatabase()
  cluster.report(2, 'data', { hasData: true, marker: markerOf('data') })
  cluster.report(2, 'wal', { marker: markerOf('wal'), isOtherFolder: true })
  assert.match((await cluster.restore('--from', 'n3')).err, /no copy of that time/)
  cluster.report(2, 'wal', { marker: markerOf('wal') })
  await cluster.start({ From: 'n3' })
  const Home = cluster.node(2)
  assert.partialDeepStrictEqual(cluster.volumes(), [
    { Home, Setup: 'as-is' },
    { Home, Setup: 'empty' },
  ])
})

test('a single volume of a task is restored only on the node that has the others', async () => {
  await using cluster = await startDatabase()
  cluster.report(2, 'data', { hasData: true, marker: markerOf('data') })
  for (const flags of [['--empty'], ['--from', 'n3', '--only']]) {
    assert.match((await cluster.restore(...flags, '--node', 'n3')).err, /uses volume wal on n2/)
  }
  await cluster.start({ From: 'n3', Only: true })
  assert.equal(cluster.volumes()[0]?.Transfer?.To, cluster.node(1))
})

test('an empty start replaces a live copy in a transfer, and refuses what it cannot empty', async () => {
  await using cluster = await startDatabase()
  const live = { hasData: true, marker: markerOf('data') }
  for (const more of [{ device: '/srv/data' }, { isShared: true }] as const) {
    cluster.report(1, 'data', { ...live, ...more })
    assert.match((await cluster.restore('--empty')).err, /cannot empty volume data/)
  }
  const mount = ['--mount', 'source=logs,target=/logs', '--mode', 'global', '--name', 'agent']
  await cluster.meshctl('service', 'create', '--detach', '--no-resolve-image', ...mount, 'img')
  assert.match((await cluster.meshctl('volume', 'restore', 'logs', '--empty')).err, /has no home/)
  cluster.report(1, 'data', live)
  await cluster.start({ Empty: true })
  assert.deepEqual(cluster.sources(), [{ Kind: 'empty' }, undefined])
})

test('the plan refuses to copy data to which a task writes', async () => {
  await using cluster = await startDatabase()
  const { mesh } = cluster.api
  const ServiceID = mesh.view().catalog.list('service')[0]?.id ?? assert.fail()
  const state = { DesiredState: 'running', Status: { State: 'running' } }
  const body = { ServiceID, NodeID: cluster.node(1), ...state }
  mesh.apply([{ kind: 'create', object: { kind: 'task', id: 'writer', claims: [], body } }])
  assert.match((await cluster.restore('--from', 'n2', '--as', 'new')).err, /db writes to the copy/)
})

test('the way to load a dump empties every volume for which it stands, while the service is stopped', async () => {
  await using cluster = await startDatabase()
  const snapshots = [snapshotOf('a', 1, 'dump')]
  for (const name of ['data', 'wal']) cluster.addBackups('offsite', name, snapshots)
  for (const text of [(await cluster.restore()).err, cluster.advice()]) {
    assert.match(text, /service stop db.*data --empty.*wal --empty.*service start db/)
  }
})

test('the volumes of a task return to one restore point, which no hint names', async () => {
  await using cluster = await startDatabase()
  const { mesh } = cluster.api
  const [data = assert.fail(), wal = assert.fail()] = ['data', 'wal'].map((Name) => {
    const { id: ID, epoch: Epoch } = volumesNamed(mesh.view().catalog, Name)[0] ?? assert.fail()
    cluster.report(1, Name, { hasData: true, marker: { id: ID, epoch: Epoch } })
    return { ID, Name, Home: cluster.node(1), Epoch }
  })
  for (const [Id, Volumes] of Object.entries({ both: [data, wal], one: [data] })) {
    const facts = { Deploy: 1, Index: 1, Specs: {}, Omitted: [], Step: 1, StepAtMs: Date.now() }
    const point = { ...facts, Id, Volumes, Owner: 'db', Phase: 'ready' } as const
    mesh.apply([storeRestorePoint(mesh.view().catalog, `db/${Id}`, point) ?? assert.fail()])
  }

  assert.match((await cluster.meshctl('volume', 'inspect', 'data')).out, /n2\/restore-point\/both/)
  assert.doesNotMatch(cluster.advice(), /restore-point/)
  assert.match(
    (await cluster.restore('--from', 'n2/restore-point/one')).err,
    /wal, which is not in that restore point[^]*--only/,
  )

  await cluster.start({ From: 'n2/restore-point/both' })
  const Folder = 'restore-point/both'
  assert.partialDeepStrictEqual(cluster.sources(), [
    { Kind: 'copy', Name: 'data', Folder },
    { Kind: 'copy', Name: 'wal', Folder },
  ])
})
