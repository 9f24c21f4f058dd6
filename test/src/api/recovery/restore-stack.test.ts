import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createImageSet } from '#model/backup/image-sets.ts'
import { repositoriesOf, updateRepository } from '#model/backup/repository.ts'
import { deleteChange } from '#model/catalog-object.ts'
import { tasksOfService } from '#model/task.ts'
import { isStopped } from '#model/labels/service-labels.ts'
import { namespaceLabel } from '#model/docker.ts'
import { serviceByName } from '#model/service.ts'
import { stackRestoreState } from '#model/volumes/stack-restore.ts'
import { completeTransfer, failTransfer } from '#model/volumes/transfer-groups.ts'
import { updateVolume, volumesOf } from '#model/volumes/volume.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { snapshotOf, startCluster, toBackup } from './backed-up-cluster.ts'

/** Starts a cluster with the stack `app`, whose volumes `files` and `rows` have two backups each. */
async function startStack() {
  const cluster = await startCluster()
  const { mesh, socketPath } = cluster.api
  const volumes = () => volumesOf(mesh.view().catalog)
  const state = () => stackRestoreState(mesh.view().catalog, 'app')

  async function addService(Name: string, Source: string, mount: object = {}): Promise<void> {
    const Mounts = [{ Type: 'volume', Source, Target: '/data', ...mount }]
    const Labels = { [namespaceLabel]: Name.split('_')[0] }
    const TaskTemplate = { ContainerSpec: { Image: Name, Mounts } }
    await cluster.api.call('POST', '/services/create', { Name, Labels, TaskTemplate })
    if (!volumes().some(({ name }) => name === Source)) cluster.addVolume(Source, Name)
  }

  /** Does the work of the nodes and the leader, and returns the backups that it was to restore. */
  function endTransfers(failing: readonly string[]): string[] {
    const now = new Date().toISOString()
    const snapshots = volumes().flatMap((volume) => {
      const { name, body } = volume
      if (body.Transfer === undefined) return []
      const ended = failing.includes(name)
        ? failTransfer(body, 'disk full', now)
        : completeTransfer(mesh.view().catalog, body, body.Transfer, now)
      mesh.apply([updateVolume(volume, ended)])
      return body.Transfer.Source.Kind === 'backup' ? body.Transfer.Source.Snapshot : []
    })
    for (const volume of state() === 'ended' ? volumes() : []) {
      const { StackRestore: _ended, ...body } = volume.body
      mesh.apply([updateVolume(volume, body)])
    }
    return snapshots
  }

  async function restore(flags: readonly string[] = [], failing: readonly string[] = []) {
    const snapshots: string[] = []
    const onSleep = () => void snapshots.push(...endTransfers(failing))
    const args = ['volume', 'restore', 'app', '--yes', ...flags]
    return { ...(await meshctl(socketPath, args, { onSleep })), snapshots }
  }

  cluster.addTarget('offsite')
  await addService('app_web', 'files')
  await addService('app_db', 'rows')
  cluster.addBackups('offsite', 'files', [snapshotOf('a', 30), snapshotOf('b', 5)])
  cluster.addBackups('offsite', 'rows', [snapshotOf('c', 30), snapshotOf('d', 2)])
  const held = () => cluster.volumes().flatMap((it) => (it.StackRestore ? it.Name : []))

  /** Lets the home report the data of each volume, and a copy that it has just set aside. Returns the copy's ID. */
  function reportCopies(): string {
    const folder = `old-${new Date().toISOString().replaceAll(':', '')}`
    const records = volumes().map(
      ({ id, name, epoch }) =>
        [name, { exists: true, hasData: true, marker: { id, epoch }, folders: [folder] }] as const,
    )
    mesh.volumes.set(cluster.node(1), new Map(records))
    return `n2/${folder}`
  }

  /** Adds the backup of a removed volume that had this name. */
  function addEarlierBackup(Name: string, digit: string, hours: number): void {
    const snapshot = snapshotOf(digit, hours)
    const Backups = [{ ...toBackup(snapshot), Bytes: 50_000_000 }]
    const Volume = { ID: digit.repeat(25), Name }
    cluster.addBackups('offsite', `earlier${digit}`, [snapshot], { Volume, Backups })
  }

  const startRestore = (name: string, From: string) =>
    cluster.api.call('POST', `/mesh/volumes/${name}/restore`, { From, Confirmed: [] })
  return {
    ...cluster,
    addService,
    restore,
    state,
    held,
    endTransfers,
    reportCopies,
    startRestore,
    addEarlierBackup,
  }
}

/** Returns the `--at TIME` that a message offers, as arguments. */
const offeredTime = (message: string): string[] =>
  /--at \S+Z/.exec(message)?.[0].split(' ') ?? assert.fail(message)

test("a stack's name selects its volumes in the commands for backups and volumes", async () => {
  await using cluster = await startStack()
  await cluster.addService('other_db', 'foreign')
  cluster.addBackups('offsite', 'foreign', [snapshotOf('e', 1)])
  for (const command of ['backup ls', 'backup password', 'volume inspect']) {
    const { out } = await cluster.meshctl(...command.split(' '), 'app')
    assert.match(out, /files[^]*rows/, command)
    assert.doesNotMatch(out, /foreign/, command)
  }
  for (const action of ['run', 'verify']) {
    const { text } = await cluster.api.call('POST', `/mesh/backups/${action}?name=app`)
    assert.match(text, /files.*rows/)
    assert.doesNotMatch(text, /foreign/)
  }
  const { out } = await cluster.meshctl('volume', 'move', '--detach', 'app', 'n3')
  assert.equal(out, 'volume files is moving to n3\nvolume rows is moving to n3\n')
})

test('the plan says how far apart the backups are, and what it leaves alone', async () => {
  await using cluster = await startStack()
  await cluster.addService('app_queue', 'spool')
  await cluster.addService('other_db', 'foreign')
  await cluster.addService('app_report', 'foreign', { ReadOnly: true })
  cluster.addBackups('offsite', 'foreign', [snapshotOf('e', 1)])
  const { code, out } = await cluster.meshctl('volume', 'restore', 'app')
  assert.match(out, /Left alone.*: foreign, spool\.\nThe backups are 3 hours apart/)
  assert.deepEqual([code, cluster.held()], [1, []])
  assert.partialDeepStrictEqual(await cluster.restore(), { code: 0 })
  assert.deepEqual(
    cluster.volumes().map(({ Epoch }) => Epoch),
    [2, 2, 1, 1],
  )
})

const inRun = (digit: string, AtMs = 0) => ({
  ID: digit.repeat(8),
  AtMs,
  Run: { ID: `${AtMs}`, Size: 2 },
})

test('a restore takes the newest complete run, also with an unchanged volume and after a recovery', async () => {
  await using cluster = await startStack()
  const { mesh } = cluster.api
  const [first, second, cut, unsaved] = [30, 5, 2, 1].map((hours) => snapshotOf('0', hours).timeMs)
  const lists = {
    files: [inRun('a', second), inRun('a', first)],
    rows: [inRun('e', cut), inRun('d', second), inRun('c', first)],
  }
  for (const it of repositoriesOf(mesh.view().catalog)) {
    const Backups = lists[it.Volume?.Name as keyof typeof lists]
    mesh.apply([
      updateRepository(mesh.view().catalog, { ...it, Backups, RecoveredFolders: [it.Name] }),
    ])
    const snapshots = [...Backups.toReversed(), inRun('f', unsaved)].map(({ ID, AtMs }) => ({
      ...snapshotOf(ID.slice(0, 1), 0),
      timeMs: AtMs,
    }))
    cluster.targets.set(`s3:host/offsite/${it.Name}`, snapshots)
  }

  const newest = await cluster.restore()
  assert.deepEqual(newest.snapshots, ['aaaaaaaa', 'dddddddd'])
  assert.match(newest.out + newest.err, /rows has a newer backup .* not complete; .*--at ffffffff/)
  assert.doesNotMatch(newest.out, /apart/)
  assert.deepEqual((await cluster.restore(['--at', '90m'])).snapshots, ['aaaaaaaa', 'dddddddd'])
  assert.deepEqual((await cluster.restore(['--at', '6h'])).snapshots, ['aaaaaaaa', 'cccccccc'])
})

test('a run that is complete only on a lost target does not count on the other', async () => {
  await using cluster = await startStack()
  const { mesh } = cluster.api
  const [first, second] = [30, 5].map((hours) => snapshotOf('0', hours).timeMs)
  const lists = {
    files: [inRun('b', second), inRun('a', first)],
    rows: [inRun('c', first)],
  }
  for (const it of repositoriesOf(mesh.view().catalog)) {
    const Backups = lists[it.Volume?.Name as keyof typeof lists]
    mesh.apply([updateRepository(mesh.view().catalog, { ...it, Backups })])
  }
  cluster.targets.get('s3:host/offsite/volume-rows-rows0000')?.pop()
  cluster.addTarget('other')
  cluster.addBackups('other', 'files', null, { Backups: [inRun('e', second)] })
  cluster.addBackups('other', 'rows', null, { Backups: [inRun('f', second)] })
  assert.deepEqual((await cluster.restore()).snapshots, ['aaaaaaaa', 'cccccccc'])

  cluster.targets.set('s3:host/other/volume-files-files000', [snapshotOf('e', 5)])
  cluster.targets.set('s3:host/other/volume-rows-rows0000', [snapshotOf('f', 5)])
  const { snapshots, out, err } = await cluster.restore()
  assert.deepEqual(snapshots, ['eeeeeeee', 'ffffffff'])
  assert.doesNotMatch(out + err, /not complete/)
})

test("a volume's name selects the dump beside it, and a restore still takes the files", async () => {
  await using cluster = await startStack()
  const dump = { ...snapshotOf('e', 1, 'dump'), content: Buffer.from('insert') }
  const DumpOf = { Service: 'app_db', VolumeID: 'other' }
  cluster.addBackups('offsite', 'app_db.dump', [dump], { DumpOf })
  for (const name of ['rows', 'app_db.dump']) {
    const { code, err } = await cluster.meshctl('backup', 'dump', name)
    assert.deepEqual([code, /warning/.test(err)], [0, false], err)
  }
  assert.equal((await cluster.meshctl('backup', 'dump', 'files')).code, 3)
  assert.deepEqual((await cluster.restore()).snapshots, ['bbbbbbbb', 'dddddddd'])
})

test('the restore of one volume names the others, and a volume hides a stack of its name', async () => {
  await using cluster = await startStack()
  const plan = (name: string) => cluster.meshctl('volume', 'restore', name)
  assert.match((await plan('files')).err, /also has rows.*`meshctl volume restore app`/)
  await cluster.addService('app_queue', 'app')
  cluster.addBackups('offsite', 'app', [snapshotOf('e', 1)])
  assert.match((await plan('app')).err, /also has files.*rows.*restore stack\/app`/)
  assert.match((await plan('stack/app')).out, /bbbbbbbb[^]*dddddddd[^]*eeeeeeee/)
})

test('nothing stops if a backup is missing or a dump, or a flag is for one volume', async () => {
  await using cluster = await startStack()
  assert.match((await cluster.restore(['--empty'])).err, /--empty applies to one volume/)
  await cluster.addService('app_sql', 'sql')
  cluster.addBackups('offsite', 'sql', [snapshotOf('e', 1, 'dump')])
  assert.match((await cluster.restore(['--at', '9h'])).err, /sql has no backup that matches/)
  assert.match((await cluster.restore()).err, /as a whole[^]*sql is a dump/)
  cluster.targets.set('s3:host/offsite/volume-rows-rows0000', [])
  assert.match((await cluster.restore()).err, /cannot find the backups of rows/)
  cluster.targets.delete('s3:host/offsite/volume-rows-rows0000')
  assert.match((await cluster.restore()).err, /cannot read the backup of rows/)
  assert.deepEqual(cluster.held(), [])
})

for (const flags of [[], ['--at', '9h']]) {
  test(`after a failure, "restore app ${flags.join(' ')}" continues with the same backups`, async () => {
    await using cluster = await startStack()
    const { err } = await cluster.restore(['--at', '9h'], ['rows'])
    assert.match(err, /stay stopped. Restored: files. Not restored: rows[^]*disk full/)
    assert.deepEqual(cluster.held(), ['files', 'rows'])
    assert.match((await cluster.meshctl('volume', 'ls')).err, /volume restore app continues/)
    assert.match((await cluster.meshctl('backup', 'run', 'app')).err, /is being restored/)

    const { code, out, snapshots } = await cluster.restore(flags)
    assert.match(out, /Already restored: files\./)
    assert.deepEqual([code, snapshots], [0, ['cccccccc']])
  })
}

test('another time restores all volumes again, and its failure does not release the earlier mix', async () => {
  await using cluster = await startStack()
  await cluster.restore([], ['rows'])
  const { snapshots } = await cluster.restore(['--at', '9h'], ['files', 'rows'])
  assert.deepEqual([snapshots, cluster.state()], [['aaaaaaaa', 'cccccccc'], 'incomplete'])
})

test('the choice of its present data ends the wait for a volume', async () => {
  await using cluster = await startStack()
  await cluster.restore([], ['rows'])
  const record = { exists: true, hasData: true, marker: { id: 'rows'.padEnd(25, '0'), epoch: 1 } }
  cluster.api.mesh.volumes.set(cluster.node(1), new Map([['rows', record]]))
  await cluster.api.call('POST', '/mesh/volumes/rows/restore', { From: 'n2', Confirmed: [] })
  assert.equal(cluster.state(), 'ended')
})

test('a restore that fails for every volume says that nothing has changed', async () => {
  await using cluster = await startStack()
  assert.match((await cluster.restore([], ['files', 'rows'])).err, /start on unchanged data/)
})

test('an interrupted restore goes on, and the repeated command only waits for it', async () => {
  await using cluster = await startStack()
  const args = ['volume', 'restore', 'app', '--yes']
  await meshctl(cluster.api.socketPath, args, { interrupt: AbortSignal.abort() })
  const started = cluster.volumes().map(({ Transfer }) => Transfer?.Id)
  assert.match((await cluster.restore()).out, /Still being restored: files, rows[^]*Restored stack/)
  assert.deepEqual(
    cluster.volumes().map(({ LastTransfer }) => LastTransfer?.Id),
    started,
  )
})

test('a repeated command restores a volume again whose restore was undone', async () => {
  await using cluster = await startStack()
  await cluster.restore([], ['rows'])
  await cluster.startRestore('files', cluster.reportCopies())
  const duringUndo = await cluster.restore()
  assert.notEqual(duringUndo.code, 0)
  assert.deepEqual(duringUndo.snapshots, [])

  cluster.endTransfers([])
  cluster.reportCopies()
  const { code, out, snapshots } = await cluster.restore()
  assert.doesNotMatch(out, /Already restored/)
  assert.deepEqual([code, snapshots], [0, ['bbbbbbbb', 'dddddddd']])
})

test('a complete undo releases the tasks', async () => {
  await using cluster = await startStack()
  await cluster.restore([], ['rows'])
  await cluster.startRestore('files', cluster.reportCopies())
  cluster.endTransfers([])
  assert.deepEqual([cluster.volumes()[0]?.Epoch, cluster.state()], [3, 'incomplete'])
  await cluster.startRestore('rows', 'n2')
  assert.equal(cluster.state(), 'ended')
})

test('the backups of earlier volumes are listed, and the plan offers their time', async () => {
  await using cluster = await startStack()
  cluster.addEarlierBackup('files', 'e', 50)
  cluster.addEarlierBackup('rows', 'f', 49.9)
  cluster.addEarlierBackup('gone_rows', '1', 40)
  const list = (name: string) => cluster.meshctl('backup', 'ls', '-q', name)
  assert.match((await list('app')).out, /eeeeeeee\nffffffff\n$/)
  assert.equal((await list('gone')).out, '11111111\n')
  assert.match((await list('gon')).err, /not found/)

  const plan = await cluster.meshctl('volume', 'restore', 'app')
  assert.match(plan.err, /after the removal of files.*rows/)
  const { err, snapshots } = await cluster.restore(offeredTime(plan.err))
  assert.deepEqual(snapshots, ['eeeeeeee', 'ffffffff'])
  assert.doesNotMatch(err, /--at/)
})

test('a time in the middle of a run gets the offer of its end', async () => {
  await using cluster = await startStack()
  const plan = await cluster.meshctl('volume', 'restore', 'app', '--at', '4h')
  assert.match(plan.err, /next backup of rows is closer/)
  const betweenRuns = await cluster.meshctl('volume', 'restore', 'app', '--at', '9h')
  assert.doesNotMatch(betweenRuns.err, /warning/)
  const { err, snapshots } = await cluster.restore(offeredTime(plan.err))
  assert.deepEqual([err, snapshots], ['', ['bbbbbbbb', 'dddddddd']])
})

test('the hints for a stack offer no flag that is for one volume', async () => {
  await using cluster = await startStack()
  const tooEarly = await cluster.restore(['--at', '99h'])
  assert.match(tooEarly.err, /--at \S+Z selects the oldest; `meshctl backup ls app`/)
  const ofStack = await cluster.meshctl('backup', 'dump', 'app')
  assert.match(ofStack.err, /app is a stack/)
  const ofFiles = await cluster.meshctl('backup', 'dump', 'files')
  assert.match(ofFiles.err, /has no dump[^]*mesh.backup.dump/)
  cluster.reportCopies()
  const second = await cluster.meshctl('volume', 'restore', 'app')
  assert.match(second.err, /files has newer data/)

  await cluster.addService('app_queue', 'spool')
  const empty = snapshotOf('e', 1)
  cluster.addBackups('offsite', 'spool', [empty], { Backups: [{ ...toBackup(empty), Bytes: 0 }] })
  cluster.addEarlierBackup('spool', 'f', 20)
  const emptied = await cluster.restore()
  assert.match(emptied.err, /spool is empty[^]*--at \S+Z returns stack app/)
  for (const { err } of [tooEarly, ofStack, ofFiles, second, emptied]) {
    assert.doesNotMatch(err, /--empty|--from|--at \w{8}/)
  }
})

test('a failure names one cause and one command for the volumes of a task', async () => {
  await using cluster = await startStack()
  const names = ['index', 'spool']
  const Mounts = names.map((Source) => ({ Type: 'volume', Source, Target: `/${Source}` }))
  await cluster.api.call('POST', '/services/create', {
    Name: 'app_queue',
    Labels: { [namespaceLabel]: 'app' },
    TaskTemplate: { ContainerSpec: { Image: 'queue', Mounts } },
  })
  const snapshot = snapshotOf('e', 1)
  for (const name of names) {
    cluster.addVolume(name, 'app_queue')
    cluster.addBackups('offsite', name, [snapshot])
  }
  const { err } = await cluster.restore([], names)
  assert.deepEqual(err.match(/disk full|--at|--from/g), ['disk full', '--at', '--from'])
})

test('a restored volume is listed as waiting while its stack holds it', async () => {
  await using cluster = await startStack()
  const states = async () => (await cluster.meshctl('volume', 'ls', '--format', '{{.State}}')).out
  await cluster.restore([], ['rows'])
  assert.equal(await states(), 'waiting\nwaiting\n')
  await cluster.restore()
  cluster.reportCopies()
  assert.doesNotMatch(await states(), /waiting/)
})

test('the removal of a target lists its backups, and asks', async () => {
  await using cluster = await startStack()
  const target = (...args: string[]) => cluster.meshctl('backup', 'target', ...args)
  assert.match((await target('rm', 'offsite')).err, /password[^]*rows +2 backups[^]*--yes/)
  assert.equal((await target('ls', '-q')).out, 'offsite\n')
  await target('rm', '--yes', 'offsite')
  assert.equal((await target('ls', '-q')).out, '')
})

/** The stack after a release of `app_web` that came after all backups. */
async function startReleasedStack() {
  const cluster = await startStack()
  const { mesh } = cluster.api
  mesh.apply([createImageSet('set', { app_web: 'web:1', app_db: 'app_db' })])
  for (const repository of repositoriesOf(mesh.view().catalog)) {
    const Backups = repository.Backups.map((it, at) => (at === 0 ? { ...it, ImageSet: 'set' } : it))
    mesh.apply([updateRepository(mesh.view().catalog, { ...repository, Backups })])
  }
  const web = () => serviceByName(mesh.view().catalog, 'app_web') ?? assert.fail()
  const stateOfWeb = () => `${web().template.image} ${isStopped(web().labels) ? 'stopped' : 'runs'}`

  /** Restores the stack with its images, and returns the states of `app_web` during the transfers. */
  async function restoreWithImages(failing: readonly string[] = []) {
    const states = new Set<string>()
    const onSleep = () => {
      const tasks = tasksOfService(mesh.view().catalog, web().id)
      if (isStopped(web().labels)) mesh.apply(tasks.map(({ id }) => deleteChange('task', id, null)))
      else if (tasks.length === 0) mesh.putTask('t'.repeat(25), web().id, { Slot: 1 })
      if (cluster.held().length > 0) states.add(stateOfWeb())
      cluster.endTransfers(failing)
    }
    const args = ['volume', 'restore', 'app', '--yes', '--images']
    return { ...(await meshctl(cluster.api.socketPath, args, { onSleep })), states }
  }
  return { ...cluster, stateOfWeb, restoreWithImages }
}

test('a restore of data from another image stops, unless that is accepted', async () => {
  await using cluster = await startReleasedStack()
  const refused = await cluster.restore()
  assert.equal(refused.code, 4)
  assert.match(refused.err, /app_web has the image app_web, but had web:1 [^]*add --images/)
  assert.deepEqual(cluster.held(), [])
  assert.equal((await cluster.meshctl('volume', 'restore', 'rows', '--yes')).code, 4)

  assert.equal((await cluster.restore(['--accept', 'backup:image'])).code, 0)
  assert.equal(cluster.stateOfWeb(), 'app_web runs')
})

test('so does a restore of what a rollback has set aside', async () => {
  await using cluster = await startStack()
  const { mesh } = cluster.api
  const copy = cluster.reportCopies()
  const SetAside = { Folder: copy.slice('n2/'.length), Images: { app_web: 'web:2' } }
  for (const volume of volumesOf(mesh.view().catalog)) {
    mesh.apply([updateVolume(volume, { ...volume.body, SetAside })])
  }
  const { code, err } = await cluster.meshctl('volume', 'restore', 'rows', '--from', copy, '--yes')
  assert.equal(code, 4)
  assert.match(err, /app_web has the image app_web, but had web:2 [^]*add --images/)
})

test('with --images, the service stands still until it has both the data and the image', async () => {
  await using cluster = await startReleasedStack()
  const { code, err, states } = await cluster.restoreWithImages()
  assert.equal(code, 0, err)
  assert.deepEqual([...states], ['app_web stopped'])
  assert.equal(cluster.stateOfWeb(), 'web:1 runs')
})

test('if such a restore fails, neither image starts', async () => {
  await using cluster = await startReleasedStack()
  const { code, err } = await cluster.restoreWithImages(['rows'])
  assert.equal(code, 1)
  assert.match(err, /stay stopped; repeat this command/)
  assert.equal(cluster.stateOfWeb(), 'app_web stopped')
})
