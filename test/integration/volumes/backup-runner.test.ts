// Runs with the real rsync on real folders. The engine and restic are fakes.
import assert from 'node:assert/strict'
import {
  existsSync,
  mkdirSync,
  lstatSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  utimesSync,
  writeFileSync,
} from 'node:fs'
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { test } from 'node:test'
import { setImmediate, setTimeout as sleep } from 'node:timers/promises'
import { gzipSync } from 'node:zlib'
import type { Clock } from '#mesh/base/clock.ts'
import { silentLog } from '#mesh/base/log.ts'
import {
  updateRepository,
  type BackupAction,
  type BackupOutcome,
} from '#model/backup/repository.ts'
import { isHeld, updateVolume, volumesOf } from '#model/volumes/volume.ts'
import { dataRemedies } from '#model/remedies.ts'
import type { Restic, ResticSnapshot, ResticSource } from '#node/backup/restic.ts'
import { BackupRunner } from '#node/backup/run/backup-runner.ts'
import type { StateFile } from '#node/backup/run/run-context.ts'
import type { CheckRequest, VolumeEngine } from '#node/backup/run/volume-engine.ts'
import type { TaskAccess } from '#node/containers/task-access.ts'
import { DataAccess } from '#node/data/access.ts'
import { volumePaths, writeMarker } from '#node/volumes/volume-files.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { BackupCluster } from '#test/support/backup/backup-cluster.ts'
import { waitFor } from '#test/support/eventually.ts'
import { decodeRunRecord } from '#wire/backup-record.ts'
import { volumeUser } from '#test/support/fakes/fake-volumes.ts'

/** A repository whose snapshots hold one file. */
class FakeRestic {
  stored: (ResticSnapshot & { readonly content: string })[] = []
  #count = 0

  add(content: string, tags: readonly string[]): string {
    const id = String(++this.#count).repeat(64)
    this.stored.push({ id, timeMs: this.#count, tags, paths: [], content })
    return id
  }

  async prepare(): Promise<void> {}
  async ensureFastKey(): Promise<void> {}
  async requireCapacity(): Promise<void> {}
  snapshots = async ({ id = '' }: { id?: string | readonly string[] } = {}) =>
    this.stored.filter((it) => [id].flat().some((prefix) => it.id.startsWith(prefix)))
  hasSnapshot = async (id: string) => (await this.snapshots({ id })).length > 0
  sizeOf = async () => 0
  async backup({ cwd, paths: [name = ''], tags = [] }: ResticSource) {
    // restic does not follow a link.
    if (lstatSync(join(cwd, name)).isSymbolicLink()) {
      return { id: this.add('a link', tags), bytes: 0 }
    }
    const content = readFileSync(join(cwd, name, name === 'dump' ? '' : 'file'), 'utf8')
    return { id: this.add(content, tags), bytes: content.length }
  }
  backupBytes = async (_name: string, _input: unknown, tags: readonly string[]) => ({
    id: this.add('state', tags),
    bytes: 1,
  })
  async forget(ids: readonly string[]): Promise<void> {
    this.stored = this.stored.filter(({ id }) => !ids.some((prefix) => id.startsWith(prefix)))
  }
  async restore(prefix: string, target: string): Promise<void> {
    mkdirSync(join(target, '_data'))
    const content = this.stored.find(({ id }) => id.startsWith(prefix))?.content ?? ''
    writeFileSync(join(target, '_data', 'file'), content)
  }
}

const lateClock: Clock = { ...systemClock, nowMs: () => Date.now() - 3_600_000 }

/**
 * The home of the volume `data`, which has one file and one task.
 *
 * @param clock - By default it is late, so that the file always counts as just written.
 */
async function startHome(labels: Record<string, string> = {}, clock = lateClock) {
  await using scope = new AsyncDisposableStack()
  const { path: root } = scope.use(await mkdtempDisposable(join(tmpdir(), 'meshd-backup-')))
  const paths = volumePaths(root, 'data')
  mkdirSync(paths.data, { recursive: true })
  await writeMarker(paths, { id: 'data', epoch: 1 })
  const write = (content: string): void => writeFileSync(join(paths.data, 'file'), content)
  write('first')
  const cluster = new BackupCluster()
  cluster.addVolume('data', 1)
  cluster.putService('db', ['data'], labels)
  cluster.addTask('db', 'data')
  cluster.addTarget()
  const task = { isPaused: false, pauses: 0, isThawedEarly: false, onPause: () => {}, hidden: '' }
  const dump = { output: '', exitCode: 0 }
  const engine: VolumeEngine = {
    volumes: {
      dataRoot: async () => root,
      create: async () => {},
      inspect: async () => ({ driver: 'local', options: {}, labels: {} }),
      findHiddenFiles: async () => (task.hidden ? { text: task.hidden } : null),
      // A reader, and a container that is no task of this node, are neither paused nor awaited.
      usersOf: async () => [
        volumeUser({ id: 'reader', isWriter: false }),
        volumeUser({ id: 'foreign', isOwnTask: false }),
        ...(volumesOf(cluster.catalog).some(isHeld)
          ? []
          : [volumeUser({ isPaused: task.isPaused })]),
      ],
    },
    cleanUp: async () => {},
    async pause() {
      task.pauses++
      task.isPaused = true
      task.onPause()
      const thaw = async () => {
        task.isPaused = false
        return !task.isThawedEarly
      }
      return { signal: new AbortController().signal, thaw }
    },
    check: async ({ mounts, Command }: CheckRequest) => [
      Number(readFileSync(join(mounts[0]?.Source ?? '', 'file'), 'utf8') !== Command),
      'it differs',
    ],
  }
  const exec = async () => ({
    output: Readable.from([{ stream: 'stdout', message: Buffer.from(dump.output, 'latin1') }]),
    exitCode: async () => dump.exitCode,
  })
  const restic = new FakeRestic()
  const spare = new FakeRestic()
  const ofState = new FakeRestic()
  /** The signal of each run that has opened the volume's repository. */
  const opened: AbortSignal[] = []
  const access = new DataAccess()
  // The leader prunes.
  for (const self of [cluster.node(1), cluster.node(0)]) {
    scope.use(
      new BackupRunner({
        self,
        clusterId: 'ours',
        catalog: () => cluster.catalog,
        engine: self === cluster.node(1) ? engine : null,
        taskAccess: async () => ({ exec }) as unknown as TaskAccess,
        openFolder(target, folder, signal) {
          if (folder === 'cluster') return ofState as unknown as Restic
          opened.push(signal)
          return (target === 'spare' ? spare : restic) as unknown as Restic
        },
        access,
        state: { encode: async () => [] } as unknown as StateFile,
        clock,
        log: silentLog,
        node: {
          isCurrent: true,
          watchCatalog: (listener) =>
            cluster.mesh.watchCatalog((delta) => queueMicrotask(() => listener(delta))),
          publish(key, value) {
            const record = decodeRunRecord(value)
            if (record === null) cluster.records.delete(`${self} ${key}`)
            else cluster.records.set(`${self} ${key}`, record)
            cluster.settle()
            return null
          },
        },
      }),
    )
  }
  const run = async (action: BackupAction = 'backup'): Promise<BackupOutcome> => {
    if (action === 'backup') cluster.requestAsPerson('data')
    else cluster.request(action, 'data')
    await waitFor('the run ends', () => cluster.running.length === 0)
    assert.ok(!task.isPaused && !existsSync(join(paths.directory, 'backup')))
    return cluster.repository('data').Outcomes[action] ?? assert.fail()
  }
  const contents = (): string[] => restic.stored.map(({ content }) => content)
  return Object.assign(scope.move(), {
    cluster,
    access,
    opened,
    paths,
    task,
    dump,
    restic,
    spare,
    write,
    run,
    contents,
  })
}

test('a backup has what the task wrote until its pause, and none counts after an early thaw', async () => {
  await using home = await startHome()
  home.task.onPause = () => home.write('final')
  assert.equal((await home.run()).Result, 'succeeded')
  home.task.isThawedEarly = true
  const overlong = await home.run()
  assert.match(overlong.Error ?? '', /did not end within a pause/)
  assert.deepEqual(overlong.Remedy, dataRemedies.avoidPause)
  Object.assign(home.task, { isThawedEarly: false, onPause: () => (home.task.isPaused = false) })
  assert.match((await home.run()).Error ?? '', /started or stopped during the copy/)
  assert.deepEqual(home.contents(), ['final'])
})

test('a pending run begins only when the leader releases it', async () => {
  await using home = await startHome()
  const { cluster } = home
  cluster.settle()
  const repository = cluster.repository('data')
  const Run = {
    ID: 'large',
    Action: 'backup',
    Node: cluster.node(1),
    StartedAtMs: cluster.nowMs,
    Folder: repository.Name,
    IsPending: true,
  } as const
  cluster.mesh.apply([updateRepository(cluster.catalog, { ...repository, Run })])
  await sleep(300)
  assert.deepEqual([home.task.pauses, cluster.running], [0, ['backup data']])

  cluster.settle()
  await waitFor('the run ends', () => cluster.running.length === 0)
  assert.equal(cluster.repository('data').Outcomes.backup?.RunID, 'large')
  assert.equal(home.contents().length, 1)
})

for (const [schedule, keepsCopy] of [
  ['*/5 * * * *', true],
  ['@daily', false],
] as const) {
  test(`with the schedule ${schedule}, an unchanged volume needs no pause and no upload`, async () => {
    // A file counts as changed for some seconds after its last write.
    let aheadMs = 0
    await using home = await startHome(
      { 'mesh.backup': schedule },
      { ...systemClock, monotonicMs: () => performance.now() + aheadMs },
    )
    const copy = join(home.paths.directory, 'backup-copy')
    const rest = () =>
      waitFor(
        'the file is at rest',
        () => Date.now() - lstatSync(join(home.paths.data, 'file')).ctimeMs > 2100,
      )

    await rest()
    for (const _ of [1, 2]) assert.equal((await home.run()).Result, 'succeeded')
    assert.deepEqual(
      [home.contents(), home.task.pauses, existsSync(copy)],
      [['first'], 0, keepsCopy],
    )
    assert.equal(home.cluster.repository('data').Backups.length, 2)

    // A person's run notices that the target has lost the snapshot.
    home.restic.stored = []
    assert.equal((await home.run()).Result, 'succeeded')
    assert.deepEqual(home.contents(), ['first'])

    // Neither the size nor the time of modification shows this change.
    const { atime, mtime } = lstatSync(join(home.paths.data, 'file'))
    home.write('other')
    utimesSync(join(home.paths.data, 'file'), atime, mtime)
    await home.run()
    assert.deepEqual(home.contents(), ['first', 'other'])
    assert.deepEqual(home.cluster.repository('data').UnpausedWriters?.length, 1)

    aheadMs = 2 * 3_600_000
    await waitFor('a copy that no run has used is deleted', () => !existsSync(copy))
  })
}

for (const method of ['pause', 'stop', 'live']) {
  test(`a rollback ends a backup with the method ${method}, which stores nothing of its data`, async () => {
    await using home = await startHome({ 'mesh.backup.method': method })
    const { restic, access, write } = home
    const store = restic.backup.bind(restic)
    let rollback: Promise<void> | undefined
    const replace = async (): Promise<void> => {
      using _ = await access.replace(['data'])
      write('half')
      await setImmediate()
      write('rolled back')
    }
    // As the real one, this upload ends when its run is aborted.
    restic.backup = async (source) => {
      if (rollback !== undefined) return store(source)
      rollback = replace()
      await waitFor('the upload is aborted', () => home.opened.at(-1)?.aborted === true)
      assert.equal(readFileSync(join(home.paths.data, 'file'), 'utf8'), 'first')
      throw new Error('aborted')
    }

    home.cluster.request('backup', 'data')
    await waitFor('the backup is repeated', () => {
      home.cluster.settle(10_000)
      return home.contents().length > 0
    })
    await rollback
    assert.deepEqual(home.contents(), ['rolled back'])
  })
}

test('the methods stop and live pause nothing, and stop releases the volume', async () => {
  for (const method of ['stop', 'live']) {
    await using home = await startHome({ 'mesh.backup.method': method })
    let wasHeld = false
    home.cluster.mesh.watchCatalog(() => (wasHeld ||= volumesOf(home.cluster.catalog).some(isHeld)))
    await home.run()
    assert.deepEqual(
      [home.contents(), home.task.pauses, wasHeld],
      [['first'], 0, method === 'stop'],
    )
    assert.ok(!volumesOf(home.cluster.catalog).some(isHeld))
  }
})

test('an emptied or replaced volume does not displace its backup', async () => {
  await using home = await startHome({ 'mesh.backup.keep': 'last=1', 'mesh.backup.method': 'live' })
  await home.run()
  rmSync(join(home.paths.data, 'file'))
  home.restic.backup = async ({ tags = [] }) => ({ id: home.restic.add('', tags), bytes: 0 })
  await home.run()
  assert.equal(home.cluster.report('data').Status, 'shrunken')
  home.write('of another volume')
  rmSync(home.paths.marker)
  assert.match((await home.run()).Error ?? '', /deleted or replaced/)
  assert.deepEqual(home.contents(), ['first', ''])
})

test('a task is paused once for two targets, and a target that fails does not affect the other', async () => {
  await using home = await startHome()
  home.cluster.addTarget('spare')
  await home.run()
  assert.deepEqual([home.task.pauses, home.contents(), home.spare.stored.length], [1, ['first'], 1])
  home.spare.backup = () => Promise.reject(new Error('no route'))
  assert.equal((await home.run()).Result, 'succeeded')
  assert.match(home.cluster.repository('data', 'spare').Outcomes.backup?.Error ?? '', /no route/)
})

test('a backup fails if the task has other files, also if the folder is empty', async () => {
  await using home = await startHome()
  home.task.hidden = 'the task has other files'
  assert.equal((await home.run()).Error, home.task.hidden)
  rmSync(join(home.paths.data, 'file'))
  assert.deepEqual([(await home.run()).Error, home.contents()], [home.task.hidden, []])
})

/** What bzip2, xz and lz4 print without input. */
const emptyStreams = [
  '425a683917724538509000000000',
  'fd377a585a000004e6d6b446000000001cdf44211fb6f37d010000000004595a',
  '04224d186440a700000000055dcc02',
]

test('a failed or empty dump does not displace a good one', async () => {
  await using home = await startHome({ 'mesh.backup.keep': 'last=1', 'mesh.backup.dump': 'dump' })
  const results = []
  for (const [output, exitCode] of [
    ['whole', 0],
    ['half', 1],
    ['', 0],
    [gzipSync('').toString('latin1'), 0],
    ...emptyStreams.map((hex) => [Buffer.from(hex, 'hex').toString('latin1'), 0] as const),
  ] as const) {
    Object.assign(home.dump, { output, exitCode })
    results.push((await home.run()).Result)
  }
  assert.deepEqual(
    [results, home.contents()],
    [['succeeded', 'failed', ...Array<string>(5).fill('empty')], ['whole']],
  )
  assert.deepEqual(
    [home.cluster.repository('data').Backups[0]?.IsDump, home.task.pauses],
    [true, 0],
  )
})

test("retention spares the newest verified backup and another cluster's, but no leftover", async () => {
  const labels = { 'mesh.backup.keep': 'last=2', 'mesh.backup.verify': 'first' }
  await using home = await startHome({ ...labels, 'mesh.backup.method': 'live' })
  home.restic.add('foreign', ['cluster=earlier'])
  await home.run()
  assert.equal((await home.run('verify')).Result, 'succeeded')
  for (const content of ['second', 'third']) {
    home.write(content)
    await home.run()
  }
  assert.match((await home.run('verify')).Error ?? '', /exited with 1: it differs/)
  home.write('fourth')
  const fourth = home.run()
  home.restic.add('interrupted', ['cluster=ours', `run=${home.cluster.repository('data').Run?.ID}`])
  await fourth
  assert.deepEqual(home.contents(), ['foreign', 'first', 'third', 'fourth'])
  const listed = home.cluster.repository('data').Backups
  assert.deepEqual(
    listed.map((it) => it.VerifiedAtMs !== undefined),
    [false, false, true],
  )
})

test('a backup whose check cannot run after the removal of its service is not marked as verified', async () => {
  await using home = await startHome({
    'mesh.backup.method': 'live',
    'mesh.backup.verify': 'other',
  })
  await home.run()
  home.cluster.remove('service', 'db')
  assert.equal((await home.run('verify')).Result, 'succeeded')
  assert.equal(home.cluster.repository('data').Backups[0]?.VerifiedAtMs, undefined)
})

test('the backup of a deleted volume passes its trial restore', async () => {
  await using home = await startHome({ 'mesh.backup.method': 'live' })
  await home.run()
  rmSync(home.paths.directory, { recursive: true })
  assert.equal((await home.run('verify')).Result, 'succeeded')
  assert.ok(home.cluster.repository('data').Backups[0]?.VerifiedAtMs)
  assert.equal(existsSync(home.paths.directory), false)
})

test('a trial restore that would fill the disk does not start', async () => {
  await using home = await startHome({ 'mesh.backup.method': 'live' })
  await home.run()
  home.restic.sizeOf = async () => 2 ** 50
  assert.match((await home.run('verify')).Error ?? '', /^the node has too little space/)
})

test("a backup follows the operator's link, and no path that only the catalog names", async () => {
  await using home = await startHome({ 'mesh.backup.method': 'live' })
  const { directory, data } = home.paths
  renameSync(data, join(directory, 'disk'))
  symlinkSync(join(directory, 'disk'), data)
  const Device = join(directory, 'outside')
  mkdirSync(Device)
  writeFileSync(join(Device, 'file'), 'canary')
  const [volume = assert.fail()] = volumesOf(home.cluster.catalog)
  home.cluster.mesh.apply([updateVolume(volume, { ...volume.body, Device })])
  await home.run()
  assert.deepEqual(home.contents(), ['first'])
})

test('a trial restore does not mount a link', async () => {
  await using home = await startHome({
    'mesh.backup.method': 'live',
    'mesh.backup.verify': 'first',
  })
  await home.run()
  home.restic.restore = async (_id, target) => symlinkSync(home.paths.data, join(target, '_data'))
  assert.match((await home.run('verify')).Error ?? '', /is not that of a volume/)
})
