// The copies of restore points, with the node's runner and the real programs on real folders.
import assert from 'node:assert/strict'
import { existsSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs'
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { findSavedData } from '#node/data/saved-copies.ts'
import { findSourceCopy } from '#node/data/source-copy.ts'
import { readMarkerFile } from '#node/volumes/volume-files.ts'
import { waitFor } from '#test/support/eventually.ts'
import { DataSite } from '#test/support/volumes/data-site.ts'
import { buildTree, changeTree, describeTree, shellIn } from '#test/support/volumes/file-tree.ts'
import { LoopDisk } from '#test/support/volumes/loop-disk.ts'

async function createSite(kind: 'volume' | 'folder' | 'file', rootMib?: number) {
  await using scope = new AsyncDisposableStack()
  const { path: base } = scope.use(await mkdtempDisposable(join(tmpdir(), 'point-')))
  const disk = rootMib === undefined ? null : scope.use(new LoopDisk(join(base, 'a'), rootMib))
  const folder = join(base, kind === 'volume' ? 'a/volumes/data/_data' : 'folder')
  mkdirSync(folder, { recursive: true })
  shellIn(folder, 'echo good >rows; mkdir uploads; echo 1 >uploads/a')

  const live = kind === 'file' ? join(folder, 'rows') : folder
  const site = scope.use(new DataSite({ base, name: kind === 'volume' ? 'data' : live, live }))
  await site.mark()
  const dataOf = async (id: string) => (await findSavedData(site.paths(), id)) ?? assert.fail(id)
  return Object.assign(scope.move(), { base, folder, site, dataOf, disk })
}

/** Describes a copy, whose files other copies may share. */
const contentOf = (folder: string): string[] =>
  describeTree(folder).filter((line) => !line.endsWith(' links'))

const damage =
  'touch -r rows time; echo evil >rows; touch -r time rows; rm -r uploads; echo 2 >uploads'

for (const kind of ['volume', 'folder'] as const) {
  test(`a ${kind} returns exactly to its restore point, and its later files are set aside`, async () => {
    await using point = await createSite(kind)
    const { site, folder } = point
    buildTree(folder)
    await site.enter('first', 'copying')
    changeTree(folder)
    await assert.rejects(site.enter('first', 'preparing'), /no longer there/)
    await site.enter('first', 'finishing')
    const good = describeTree(folder)

    shellIn(folder, damage)
    const damaged = describeTree(folder)
    for (const phase of ['checking', 'preparing']) await site.enter('first', phase)
    assert.deepEqual(describeTree(folder), damaged)

    // A new daemon repeats the phase.
    for (let attempt = 0; attempt < 2; attempt++) await site.enter('first', 'installing')
    site.removeRestorePoint('first')
    const { directory } = site.paths()
    await waitFor('the copy is removed', () => !existsSync(join(directory, 'restore-point')))
    assert.deepEqual(describeTree(folder), good)
    assert.deepEqual(describeTree(join(directory, 'aside-first')), damaged)
  })
}

test('a kept file returns to its restore point in place', async () => {
  await using point = await createSite('file')
  const { site, folder } = point
  const inode = shellIn(folder, 'stat -c %i rows')
  await site.makeRestorePoint()
  shellIn(folder, 'echo damaged >rows')
  await site.makeRestorePoint('second')

  const aside = await site.rollBack()
  assert.equal(shellIn(folder, 'stat -c %i rows'), inode)
  assert.equal(shellIn(folder, `cat rows ${aside}/rows`), 'good\ndamaged\n')
})

test('later restore points share files, and neither they nor a task changes an earlier one', async () => {
  await using point = await createSite('volume')
  const { site, folder, dataOf } = point
  buildTree(folder)
  shellIn(folder, 'yes | head -c 5M >table')
  await site.settle()
  await site.makeRestorePoint('first')
  const first = contentOf(folder)
  await site.makeRestorePoint('unchanged')
  assert.equal(await dataOf('unchanged'), await dataOf('first'))

  changeTree(folder)
  shellIn(folder, 'echo 2 1<>table; chmod 600 uploads/a; chown -h 8:8 dangling fifo')
  await site.enter('second', 'copying')
  shellIn(folder, 'echo 3 1<>table')
  await site.enter('second', 'finishing')
  const second = describeTree(folder)
  const inodeOf = async (id: string) => shellIn(await dataOf(id), 'stat -c %i rows')
  assert.equal(await inodeOf('second'), await inodeOf('first'))
  assert.deepEqual(contentOf(await dataOf('second')), contentOf(folder))

  shellIn(folder, 'echo 4 1<>table')
  await site.rollBack('second')
  assert.deepEqual(describeTree(folder), second)
  shellIn(folder, 'echo later >>rows; chmod 600 rows')
  assert.deepEqual(contentOf(await dataOf('first')), first)

  const root = join(site.paths().directory, 'restore-point')
  site.removeRestorePoint('first')
  await waitFor('the second copy is removed', () => !existsSync(join(root, '1')))
  const engine = { dataRoot: async () => join(point.base, 'a') } as never
  const source = { Name: 'data', Folder: 'restore-point/unchanged' } as never
  assert.deepEqual(contentOf(await findSourceCopy(engine, source)), first)
  await site.rollBack('unchanged')
  assert.deepEqual(contentOf(folder), first)
})

test('a large file that is being written is copied only in the pause', async () => {
  await using point = await createSite('volume')
  const { site, folder, dataOf } = point
  shellIn(folder, 'yes | head -c 6M | tee table >gone')
  await site.enter('first', 'copying')

  // To this site, a ctime is recent for 0.1 s.
  const writer = setInterval(() => writeFileSync(join(folder, 'table'), 'new', { flag: 'r+' }), 10)
  await site.enter('first', 'copying').finally(() => clearInterval(writer))
  const copy = join(site.paths().directory, 'restore-point/data')
  assert.equal(shellIn(copy, 'head -c 3 table'), 'y\ny')

  shellIn(folder, 'truncate -s 5M table; chmod 600 table; rm gone')
  await site.enter('first', 'finishing')
  assert.deepEqual(describeTree(await dataOf('first')), describeTree(folder))
})

test('a copy of 1.3 is the base of the next, outlasts it, and can be rolled back to', async () => {
  await using point = await createSite('folder')
  const { site, folder } = point
  const root = join(site.paths().directory, 'restore-point')
  const baseline = JSON.stringify({ sinceMs: Date.now() - 2000, directories: [] })
  shellIn(
    folder,
    `mkdir ${root}; cp -a . ${root}/data; cd ${root}
    echo '${baseline}' >baseline.json; echo '{"finishedFor":"old"}' >state.json`,
  )
  site.putRestorePoint('old', 'ready')
  const good = describeTree(folder)

  shellIn(folder, damage)
  await site.makeRestorePoint('new')
  await site.rollBack('old')
  assert.deepEqual(describeTree(folder), good)
  await waitFor('only the new copy is left', () => readdirSync(root).join() === '1')
})

test('a rollback that cannot work is found while the tasks run', async () => {
  await using point = await createSite('folder')
  const { site, folder } = point
  await site.makeRestorePoint()
  using scope = new DisposableStack()
  const refusalWith = async (mount: string, path: string): Promise<string> => {
    shellIn(folder, `mkdir -p ${path}; mount ${mount} ${path}`)
    const text = await site.enter('first', 'checking').then(String, String)
    shellIn(folder, `umount ${path}`)
    return text
  }
  assert.match(await refusalWith('-t tmpfs tmpfs', 'media'), /media is a mount point/)
  assert.match(await refusalWith('-t tmpfs -o ro tmpfs', 'uploads'), /cannot write to .*uploads/)

  shellIn(folder, 'head -c 2M /dev/urandom >uploads/film')
  await site.makeRestorePoint('second')
  shellIn(folder, 'mount -t tmpfs -o size=1m tmpfs uploads')
  scope.defer(() => void shellIn(folder, 'umount uploads'))
  await assert.rejects(site.enter('second', 'checking'), /uploads has too little space/)
})

test('a container that no rollback or restore would stop is found while the tasks run', async () => {
  await using point = await createSite('volume')
  const { site } = point
  await site.backUp()
  await site.makeRestorePoint()

  site.users = [{ name: 'by-hand', isWriter: true, isOwnTask: false }]
  await assert.rejects(site.enter('first', 'checking'), /container by-hand writes/)
  await assert.rejects(site.restore(), /container by-hand on a uses/)
  assert.deepEqual(site.stages, ['copying', 'failed'])

  site.users = [{ name: 'task', taskId: 'ending', isWriter: true, isOwnTask: true }]
  await site.enter('first', 'checking')
})

test('a rollback and a restore wait for a busy engine that still lists an ended task', async () => {
  await using point = await createSite('volume')
  const { site, folder } = point
  await site.backUp()
  await site.makeRestorePoint()

  let staleListings = 0
  const ended = { name: 'task', taskId: 'ended', isWriter: true, isOwnTask: true }
  Object.defineProperty(site, 'users', { get: () => (staleListings-- > 0 ? [ended] : []) })

  for (const replace of [() => site.rollBack(), () => site.restore()]) {
    shellIn(folder, 'echo bad >rows')
    staleListings = 3
    await replace()
    assert.equal(shellIn(folder, 'cat rows').trim(), 'good')
    assert.ok(staleListings < 0, 'the data was replaced only after a listing without the task')
  }
})

/** Returns the volumes for which a step has reported a lack of room. */
const withoutRoom = (step: Promise<void>) =>
  step.then(
    () => assert.fail('it has succeeded'),
    ({ cause }) => cause.withoutRoom,
  )

for (const kind of ['volume', 'folder'] as const) {
  test(`the other restore points of a ${kind} are asked to give way only if that makes room`, async () => {
    await using point = await createSite(kind, 32)
    const { site, folder, disk } = point
    const write = (size: string) =>
      shellIn(folder, `head -c ${size} /dev/urandom >table; sync -f .`)
    write('4M')
    await site.settle()
    await site.makeRestorePoint('first')
    write('1M')
    await site.makeRestorePoint('second')
    const good = contentOf(folder)

    write('6M')
    using _ = disk?.fillTo(0.99)
    assert.deepEqual(await withoutRoom(site.enter('third', 'copying')), ['v'])
    const helps = kind === 'volume' ? ['v'] : []
    assert.deepEqual(await withoutRoom(site.enter('second', 'checking')), helps)
    if (kind === 'folder') write('2M')
    assert.deepEqual(await withoutRoom(site.enter('second', 'checking')), ['v'])

    site.removeRestorePoint('first')
    await site.enter('second', 'checking')
    await site.rollBack('second')
    assert.deepEqual(contentOf(folder), good)
  })
}

test('a node without rsync leaves its volumes out, and reports no failure', async () => {
  await using point = await createSite('volume')
  using scope = new DisposableStack()
  scope.adopt(process.env['PATH'], (path) => (process.env['PATH'] = path))
  process.env['PATH'] = point.folder
  const { cause } = await point.site.enter('first', 'copying').catch((error) => error)
  assert.deepEqual([cause.error, cause.refused], [undefined, { v: 'rsync is not installed' }])
})

test('a rollback that fails later is reported, and no task starts until it has succeeded', async () => {
  await using point = await createSite('folder')
  const { site, folder } = point
  await site.makeRestorePoint()
  const good = describeTree(folder)
  shellIn(folder, 'echo evil >rows')
  await site.enter('first', 'preparing')

  shellIn(point.base, 'mount --bind -o ro folder folder')
  const failure = await site.enter('first', 'installing').then(String, String)
  shellIn(point.base, 'umount folder')
  assert.match(
    failure,
    /may be rolled back in part, and its data from before is in the copy aside-first/,
  )
  assert.partialDeepStrictEqual(await readMarkerFile(site.paths()), {
    marker: { epoch: 0 },
    isUnconfirmed: true,
  })

  await site.enter('first', 'installing')
  assert.deepEqual(describeTree(folder), good)
  assert.partialDeepStrictEqual(await readMarkerFile(site.paths()), {
    marker: { epoch: 1 },
    isUnconfirmed: undefined,
  })
})
