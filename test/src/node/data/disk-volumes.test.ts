import assert from 'node:assert/strict'
import {
  mkdir,
  mkdtemp,
  readdir,
  readFile,
  rename,
  rm,
  stat,
  symlink,
  writeFile,
} from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { createVolume } from '#model/volumes/volume.ts'
import type { EngineVolume } from '#node/containers/engine-volumes.ts'
import { copyKeptFile, copyWithoutData, fileInCopy } from '#node/data/kept-folders.ts'
import { DiskVolumes } from '#node/data/disk-volumes.ts'
import { isOnSharedFileSystem } from '#node/volumes/mount-table.ts'
import { VolumeKeeper } from '#node/volumes/volume-keeper.ts'
import { isProofValid } from '#wire/marker-proof.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'
import { FakeVolumes, volumeUser } from '#test/support/fakes/fake-volumes.ts'

const self = idOf('a')

async function setUp(context: TestContext, volume: Omit<EngineVolume, 'labels'> | null) {
  const root = await mkdtemp(join(tmpdir(), 'meshd-volumes-'))
  context.after(() => rm(root, { recursive: true }))
  const directory = join(root, 'volumes/data')
  await mkdir(join(directory, '_data'), { recursive: true })
  const engine = {
    isUsed: false,
    dataRoot: () => Promise.resolve(root),
    list: () => Promise.resolve([]),
    inspect: () => Promise.resolve(volume && { ...volume, labels: {} }),
    create: () => Promise.resolve(),
    remove: () => Promise.resolve(),
    findHiddenFiles: () => Promise.resolve(null),
    usersOf: () => Promise.resolve(engine.isUsed ? [volumeUser({ isWriter: false })] : []),
    watch: () => () => {},
  }
  return { root, directory, engine, volumes: new DiskVolumes(engine, self) }
}

test('the marker lies beside the data, and data is set aside only if unused', async (context) => {
  const { directory, engine, volumes } = await setUp(context, { driver: 'local', options: {} })
  const marker = { id: 'v1', epoch: 1 }
  await volumes.mark('data', marker)
  const { proof: _proof, ...record } = await volumes.look('data')
  assert.deepEqual(record, { exists: true, hasData: false, marker })
  await writeFile(join(directory, '_data/.rows'), '')
  engine.isUsed = true
  await assert.rejects(volumes.setAside('data', 'old', context.signal))
  assert.equal((await volumes.look('data')).hasData, true)
  engine.isUsed = false
  await volumes.setAside('data', 'old', context.signal)
  assert.deepEqual(await readdir(join(directory, 'old')), ['.rows'])
  await writeFile(join(directory, 'meshd.json'), '{"id":')
  assert.deepEqual(await volumes.look('data'), { exists: true, hasData: false })
})

test("a record proves the marker's secret for its own node, and does not reveal it", async (context) => {
  const { directory, engine, volumes } = await setUp(context, { driver: 'local', options: {} })
  const path = join(directory, 'meshd.json')
  await volumes.mark('data', { id: 'v1', epoch: 1 })
  const record = await volumes.look('data')
  const { secret } = JSON.parse(await readFile(path, 'utf8')) as { secret: string }
  assert.equal((await stat(path)).mode & 0o777, 0o600)
  assert.ok(secret.length > 40 && !JSON.stringify(record).includes(secret))
  assert.deepEqual([isProofValid(self, record), isProofValid(idOf('b'), record)], [true, false])
  assert.equal(isProofValid(self, { ...record, marker: { id: 'v1', epoch: 2 } }), false)
  const rejoined = await new DiskVolumes(engine, idOf('b')).look('data')
  assert.deepEqual(
    [rejoined.proof?.key, isProofValid(idOf('b'), rejoined)],
    [record.proof?.key, true],
  )
  await volumes.mark('data', { id: 'v1', epoch: 2 })
  assert.notEqual((await volumes.look('data')).proof?.key, record.proof?.key)
})

test('an empty folder is told from the one that had the data, which may be emptied', async (context) => {
  const { root, directory, volumes } = await setUp(context, { driver: 'local', options: {} })
  const data = join(directory, '_data')
  const disk = join(root, 'disk')
  const isOther = async () => (await volumes.look('data')).isOtherFolder === true
  await volumes.mark('data', { id: 'v1', epoch: 1 })
  await writeFile(join(data, 'rows'), '')
  const seen = await volumes.look('data')
  await volumes.confirm('data', seen)
  assert.deepEqual(await volumes.look('data'), seen, 'the secret stays')
  await rm(join(data, 'rows'))
  assert.equal(await isOther(), false)

  await rename(data, disk)
  await mkdir(join(data, 'lost+found'), { recursive: true })
  await volumes.confirm('data', seen)
  assert.equal(await isOther(), true)
  await rm(data, { recursive: true })
  await symlink(disk, data)
  assert.equal(await isOther(), false, 'a link leads to the same folder')
  await rm(disk, { recursive: true })
  assert.equal(await isOther(), true)

  await volumes.setAside('data', 'old', context.signal)
  await volumes.mark('data', { id: 'v1', epoch: 2 })
  assert.deepEqual([await isOther(), await readdir(data)], [false, []])
})

test('a volume that was created with other options is reported as shared', async (context) => {
  for (const volume of [
    { driver: 'local', options: { type: 'nfs', device: ':/export' } },
    { driver: 'rbd', options: {} },
  ]) {
    assert.equal((await (await setUp(context, volume)).volumes.look('data')).isShared, true)
  }
})

test('the directory of o=bind is looked at before its volume exists', async (context) => {
  const { root, volumes } = await setUp(context, null)
  assert.deepEqual(await volumes.look('data', root), { exists: false, hasData: true })
  assert.deepEqual(await volumes.look('data', `${root}/none`), { exists: false, hasData: false })
})

test('the innermost and latest mount decides whether a path is shared', () => {
  const table = [
    '1 0 8:1 / / rw - ext4 /dev/sda1 rw',
    '2 1 0:40 / /mnt/my\\040nas rw - autofs systemd-1 rw',
    '3 2 0:41 / /mnt/my\\040nas rw shared:7 - nfs4 nas:/export rw',
    '4 3 8:2 / /mnt/my\\040nas/disk rw - xfs /dev/sdb rw',
    '5 1 0:42 / /gluster rw - fuse.glusterfs a:/v rw',
    '6 1 0:43 / /pool rw - fuse.mergerfs a:b rw',
    '7 1 8:3 / /ntfs rw - fuseblk /dev/sdc rw',
    '',
  ].join('\n')
  const paths = ['/srv', '/mnt/my nas/db', '/mnt/my nas2', '/mnt/my nas/disk/db', '/gluster']
  assert.deepEqual(
    [...paths, '/pool/db', '/ntfs/db'].filter((path) => isOnSharedFileSystem(table, path)),
    ['/mnt/my nas/db', '/gluster'],
  )
})

test('a node without volumes lists them again as soon as events may have been missed', async (context) => {
  const { volumes } = await setUp(context, { driver: 'local', options: {} })
  const list = context.mock.method(volumes, 'list', () => Promise.resolve<string[]>([]))
  context.mock.method(volumes, 'listFolders', () => Promise.resolve([]))
  const watch = context.mock.method(volumes, 'watch', () => () => {})
  const clock = new FakeClock()
  const { catalog } = new FakeCluster()
  const deps = { node: self, volumes, clock, log: silentLog }
  const keeper = new VolumeKeeper({ ...deps, catalog: () => catalog, publish: () => null })
  keeper.start()
  await clock.run(61_000)
  assert.equal(list.mock.callCount(), 1)
  watch.mock.calls[0]?.arguments[0]?.(null)
  await clock.run(1)
  assert.equal(list.mock.callCount(), 2)
  keeper.close()
})

test('a folder behind a link is reported with the path to which that leads', async (context) => {
  const { root, volumes } = await setUp(context, null)
  const real = join(root, 'disk/app')
  const linked = join(root, 'srv/app')
  await mkdir(real, { recursive: true })
  await symlink('disk', join(root, 'srv'))
  const realPathOf = async (path: string) => (await volumes.look(path, path)).realPath
  assert.deepEqual([await realPathOf(linked), await realPathOf(real)], [real, undefined])
})

test('a kept folder has its marker elsewhere, and is recognized when it or a part is not mounted', async (context) => {
  const { root, volumes } = await setUp(context, null)
  const folder = join(root, 'srv/app')
  const part = join(folder, 'db')
  assert.deepEqual(await volumes.look(folder, folder), { exists: false, hasData: false })
  await mkdir(part, { recursive: true })
  await writeFile(join(part, 'rows'), 'rows')
  assert.equal((await volumes.look(folder)).exists, false, 'unless the catalog has the folder')

  await volumes.mark(folder, { id: 'v1', epoch: 1 })
  await volumes.confirm(folder, await volumes.look(folder), [part])
  assert.deepEqual([await readdir(folder), await volumes.listFolders()], [['db'], [folder]])
  assert.equal(await volumes.lacksPart(folder, part), false)

  await rename(part, join(root, 'disk'))
  await mkdir(part)
  assert.equal(await volumes.lacksPart(folder, part), true)
  await rename(folder, join(root, 'other-disk'))
  const lost = { exists: true, hasData: false, isOtherFolder: true, pathKind: 'missing' }
  assert.partialDeepStrictEqual(await volumes.look(folder), lost)
})

test('a quiet node inspects no more folders for having many', async () => {
  const cluster = new FakeCluster()
  const clock = new FakeClock()
  const volumes = new FakeVolumes(() => false)
  for (let site = 0; site < 50; site++) {
    const body = { Name: `/srv/${site}`, Home: self, Epoch: 1, Services: [] }
    cluster.apply([createVolume(`v${site}`, body)])
  }
  const deps = { node: self, volumes, clock, log: silentLog }
  const keeper = new VolumeKeeper({ ...deps, catalog: () => cluster.catalog, publish: () => null })
  keeper.start()
  keeper.follow()
  await clock.run(1000)

  const looked: string[] = []
  volumes.look = (name) => {
    looked.push(name)
    return Promise.resolve(volumes.recordOf(name))
  }
  await clock.run(300_000)
  keeper.close()
  assert.deepEqual([looked.length, new Set(looked).size], [50, 50])
})

test('a kept file keeps its inode and mode, and a link in a copy does not replace it', async (context) => {
  const { root } = await setUp(context, null)
  const file = join(root, 'app.db')
  const copy = join(root, 'copy')
  await writeFile(file, 'rows', { mode: 0o640 })
  const before = await stat(file)
  await mkdir(copy)
  await copyWithoutData(file, copy)
  const { signal } = new AbortController()
  await copyKeptFile(fileInCopy(copy, file), file, signal)
  assert.partialDeepStrictEqual(await stat(file), { ino: before.ino, mode: before.mode, size: 0 })

  await symlink(file, join(copy, 'link'))
  await assert.rejects(copyKeptFile(join(copy, 'link'), file, signal), /is not a file/)
})
