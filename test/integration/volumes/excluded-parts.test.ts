// The parts of a volume that `mesh.backup.exclude` names, with the real rsync, find and du.
import assert from 'node:assert/strict'
import { mkdir, mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { unstoredVolume } from '#model/volumes/volume.ts'
import { preCopy } from '#node/copy/local-copy.ts'
import { FolderCopy } from '#node/restore-points/folder-copy.ts'
import { findSparedParts, prepareUndo, replaceData, undoInstall } from '#node/transfer/install.ts'
import { volumePaths } from '#node/volumes/volume-files.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { shellIn } from '#test/support/volumes/file-tree.ts'

const { signal } = new AbortController()

/** A folder whose name looks like a pattern, and a file. */
const parts = ['media/[hd]*', 'index']

/** A volume with the parts, beside files that a careless pattern would match. The film has a second link. */
async function createVolume() {
  const root = await mkdtempDisposable(join(tmpdir(), 'excluded-'))
  const paths = volumePaths(root.path, 'data')
  await mkdir(paths.data, { recursive: true })
  shellIn(
    paths.data,
    `mkdir -p 'media/[hd]*' media/hd; echo 1 >rows; echo 1 >index; echo 1 >media/hd/index
    echo 1 >'media/[hd]*/film'; ln 'media/[hd]*/film' ../link; fallocate -l 2M 'media/[hd]*/raw'`,
  )
  return Object.assign(root, { paths })
}

const change = (folder: string): string =>
  shellIn(folder, `echo 2 >rows; echo 2 >index; echo 2 >'media/[hd]*/film'; echo 2 >media/new`)

const contentOf = (folder: string): string =>
  shellIn(folder, `grep -rI . | LC_ALL=C sort | tr '\\n' ' '`).trim()

const restored = 'index:2 media/[hd]*/film:2 media/hd/index:1 rows:1'
const setAside = 'media/hd/index:1 media/new:2 rows:2'

test('a copy lacks the excluded parts, and its restore and the undo of that leave them alone', async () => {
  await using volume = await createVolume()
  const { paths } = volume
  using copy = await preCopy(paths.data, paths.incoming, { clock: systemClock, signal }, parts)
  await copy.finish(signal)
  assert.equal(contentOf(paths.incoming), 'media/hd/index:1 rows:1')
  assert.equal(shellIn(paths.incoming, `ls -A 'media/[hd]*'`), '')

  change(paths.data)
  const changed = contentOf(paths.data)
  const body = { ...unstoredVolume('id', 'data').body, FormerlyExcludedParts: parts }
  const spared = await findSparedParts(body, paths.data, paths.incoming)
  const aside = join(paths.directory, 'aside')
  const undo = await prepareUndo({ paths, device: undefined, spared }, aside, signal)
  await replaceData(paths, undo, signal)
  assert.deepEqual([contentOf(paths.data), contentOf(aside)], [restored, setAside])

  assert.ok(await undoInstall(paths, undo, signal))
  assert.equal(contentOf(paths.data), changed)
})

test('a copy with files in a part replaces that part only if it is no longer excluded', async () => {
  await using volume = await createVolume()
  const { data, incoming } = volume.paths
  shellIn(data, 'cp -a . ../incoming')
  const { body } = unstoredVolume('id', 'data')
  assert.deepEqual(await findSparedParts({ ...body, ExcludedParts: parts }, data, incoming), parts)
  const former = { ...body, FormerlyExcludedParts: parts }
  assert.deepEqual(await findSparedParts(former, data, incoming), [])
})

test('a copy from before the folder of a part existed leaves that part alone', async () => {
  await using volume = await createVolume()
  const { paths } = volume
  shellIn(paths.directory, 'mkdir incoming; echo 0 >incoming/rows')
  const target = { paths, device: undefined, spared: parts }
  await replaceData(
    paths,
    await prepareUndo(target, join(paths.directory, 'aside'), signal),
    signal,
  )
  assert.equal(contentOf(paths.data), 'index:1 media/[hd]*/film:1 rows:0')
})

test('a restore point lacks the excluded parts, and a rollback leaves them alone', async () => {
  await using volume = await createVolume()
  const { paths } = volume
  const copy = new FolderCopy(paths, paths.data, systemClock, parts)
  assert.ok((await copy.liveBytes(signal)) < 2 ** 20)
  await copy.update(signal)
  const finish = await copy.prepareFinish()
  await finish(signal)
  await copy.markFinished('point', signal)
  assert.ok((await copy.usedBytes(signal)) < 2 ** 20)

  change(paths.data)
  await copy.prepareInstall('point', signal)
  await copy.install('point', 'aside', signal)
  const aside = join(paths.directory, 'aside')
  assert.deepEqual([contentOf(paths.data), contentOf(aside)], [restored, setAside])
})
