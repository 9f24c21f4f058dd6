import assert from 'node:assert/strict'
import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import {
  dataFolderOf,
  linkProjectFolder,
  unlinkProjectFolder,
} from '#node/volumes/project-folder.ts'
import { volumePaths } from '#node/volumes/volume-files.ts'

/** Creates the data root `docker` with one volume, which has the file `rows`. */
function createVolume() {
  const scratch = fs.mkdtempDisposableSync(join(tmpdir(), 'project-folder-'))
  const root = join(scratch.path, 'docker')
  const paths = volumePaths(root, 'data')
  fs.mkdirSync(paths.data, { recursive: true })
  fs.writeFileSync(join(paths.data, 'rows'), 'order')
  return { ...scratch, root, paths }
}

const rowsIn = (folder: string): string => fs.readFileSync(join(folder, 'rows'), 'utf8')

test("the same folder leaves the engine's volumes, and a copy of the data root has its own", async () => {
  using volume = createVolume()
  const { root, paths } = volume
  const { ino } = fs.statSync(paths.data)
  for (const _ of [1, 2]) await linkProjectFolder(paths)
  assert.equal(await dataFolderOf(paths), join(root, 'meshd-projects/data/_data'))
  assert.equal(fs.statSync(paths.data).ino, ino)

  fs.renameSync(root, `${root}2`)
  assert.equal(rowsIn(volumePaths(`${root}2`, 'data').data), 'order')
})

for (const [when, isRecreated] of [
  ['a crash before the link', false],
  ['the loss of its volume', true],
] as const) {
  test(`the folder is linked again after ${when}`, async () => {
    using volume = createVolume()
    const { paths } = volume
    await linkProjectFolder(paths)
    fs.unlinkSync(paths.data)
    if (isRecreated) fs.mkdirSync(paths.data)

    await linkProjectFolder(paths)
    assert.equal(rowsIn(paths.data), 'order')
  })
}

test('neither of two folders with files replaces the other', async () => {
  using volume = createVolume()
  const { paths } = volume
  await linkProjectFolder(paths)
  const former = await dataFolderOf(paths)
  fs.unlinkSync(paths.data)
  fs.mkdirSync(paths.data)
  fs.writeFileSync(join(paths.data, 'rows'), 'later')

  await assert.rejects(linkProjectFolder(paths), { code: 'ENOTEMPTY' })
  assert.deepEqual([rowsIn(former), rowsIn(paths.data)], ['order', 'later'])
})

test("an unlinked volume is plain again, and an operator's link stays", async () => {
  using volume = createVolume()
  const { root, paths } = volume
  await linkProjectFolder(paths)
  assert.equal(await unlinkProjectFolder(paths), true)
  assert.deepEqual(
    [rowsIn(paths.data), fs.readdirSync(join(root, 'meshd-projects'))],
    ['order', []],
  )

  const disk = join(volume.path, 'disk')
  fs.renameSync(paths.data, disk)
  fs.symlinkSync(disk, paths.data)
  await linkProjectFolder(paths)
  assert.deepEqual([await unlinkProjectFolder(paths), fs.readlinkSync(paths.data)], [false, disk])
})
