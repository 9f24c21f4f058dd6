import assert from 'node:assert/strict'
import { mkdir, mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { removeTree } from '#node/copy/programs.ts'
import { FileCopy } from '#node/restore-points/file-copy.ts'
import { FolderCopy } from '#node/restore-points/folder-copy.ts'
import { copyPathsOf } from '#node/volumes/restore-point-state.ts'
import { volumePaths } from '#node/volumes/volume-files.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { buildTree, changeTree, describeTree, shellIn } from '#test/support/volumes/file-tree.ts'

const { signal } = new AbortController()

for (const kind of ['volume', 'folder']) {
  test(`a ${kind} returns exactly to its restore point, and its later files are set aside`, async () => {
    await using root = await mkdtempDisposable(join(tmpdir(), 'point-'))
    const paths = volumePaths(root.path, 'data')
    const live = kind === 'volume' ? paths.data : join(root.path, 'folder')
    for (const path of [paths.directory, live]) await mkdir(path, { recursive: true })
    buildTree(live)
    shellIn(live, 'echo good >rows; mkdir uploads; echo 1 >uploads/a')

    // Each step has an object of its own, as after a restart of the daemon.
    const copy = () => new FolderCopy(paths, live, systemClock)
    await copy().update(signal)
    changeTree(live)
    await (
      await copy().prepareFinish()
    )(signal)
    await assert.rejects(copy().prepareInstall('point', signal), /copy-failed|no longer there/)
    await copy().markFinished('point', signal)
    const good = describeTree(live)

    shellIn(
      live,
      'touch -r rows time; echo evil >rows; touch -r time rows; rm -r uploads; echo 2 >uploads',
    )
    const damaged = describeTree(live)
    await copy().prepareInstall('point', signal)
    assert.deepEqual(describeTree(live), damaged)

    for (let attempt = 0; attempt < 2; attempt++) await copy().install('point', 'aside', signal)
    await removeTree(copyPathsOf(paths).root)
    assert.deepEqual(describeTree(live), good)
    assert.deepEqual(describeTree(join(paths.directory, 'aside')), damaged)
  })
}

test('a kept file returns to its restore point in place', async () => {
  await using root = await mkdtempDisposable(join(tmpdir(), 'point-'))
  const live = join(root.path, 'app.db')
  const paths = volumePaths(root.path, live)
  await mkdir(paths.directory, { recursive: true })
  const inode = shellIn(root.path, 'echo good >app.db; stat -c %i app.db')

  const copy = new FileCopy(paths, live, systemClock)
  await copy.update(signal)
  await (
    await copy.prepareFinish()
  )(signal)
  await copy.markFinished('point', signal)
  shellIn(root.path, 'echo damaged >app.db')
  await copy.prepareInstall('point', signal)
  await copy.install('point', 'aside', signal)

  assert.equal(shellIn(root.path, 'stat -c %i app.db'), inode)
  assert.match(shellIn(paths.directory, `cat ${live} aside/app.db`), /^good\ndamaged/)
})
