// What a copy of several places costs, and whom it pauses. The programs are real, and the tasks are fakes.
import assert from 'node:assert/strict'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { runCommands } from '#node/copy/commands.ts'
import { catchUp, findStaleCopies, finishCopies } from '#node/data/consistent-copy.ts'
import type { Quieting } from '#node/data/consistent-copy.ts'
import { FolderCopy } from '#node/data/folder-copy.ts'
import { placeAt } from '#node/data/place.ts'
import { volumePaths } from '#node/volumes/volume-files.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { waitFor } from '#test/support/eventually.ts'
import { describeTree, shellIn } from '#test/support/volumes/file-tree.ts'

const { signal } = new AbortController()
/** A file counts as just changed for 0.1 s. */
const clock = { ...systemClock, nowMs: () => Date.now() + 1900 }
const context = { clock, clockWatch: { wasClockSet: () => false }, signal }

/** Folders with one file each, whose names a shell would misread. */
async function createFolders(count: number) {
  const root = await mkdtempDisposable(join(tmpdir(), "copies-' $x-"))
  shellIn(root.path, `for i in $(seq ${count}); do mkdir $i; echo row >$i/rows; done`)
  const copies: FolderCopy[] = []
  for (let at = 1; at <= count; at++) {
    const path = join(root.path, String(at))
    const place = await placeAt(String(at), volumePaths(root.path, path), path)
    copies.push(new FolderCopy(place, `${path}.copy`))
  }
  await sleep(150)

  /** The names of the places of each pause. */
  const pauses: string[] = []
  const finish = (onPause = (): unknown => null): Promise<void> => {
    const whileQuiet: Quieting['whileQuiet'] = (places, step) => {
      pauses.push(places.map(({ name }) => name).join())
      onPause()
      return step(signal)
    }
    return finishCopies(copies, { whileQuiet, isForAll: false }, context)
  }
  const update = async () => catchUp(await findStaleCopies(copies, context), context)
  const assertEqual = (): void => {
    for (const { place, folder } of copies) {
      assert.deepEqual(describeTree(folder), describeTree(place.path))
    }
  }
  return Object.assign(root, { copies, pauses, update, finish, assertEqual })
}

/** Returns the number of launchers that an action starts. */
async function launchersOf(action: () => Promise<unknown>): Promise<number> {
  const children: { spawnargs?: string[] }[] = []
  const onChild = (message: unknown) => void children.push((message as { process: never }).process)
  subscribe('child_process', onChild)
  await action().finally(() => unsubscribe('child_process', onChild))
  return children.filter(({ spawnargs }) => spawnargs?.includes(process.execPath)).length
}

test('the launchers do not grow with the places, and only the writers of a changed one are paused', async () => {
  await using folders = await createFolders(30)
  const { path, copies, pauses, update, finish } = folders
  const stale = await findStaleCopies(copies, context)
  assert.ok((await launchersOf(() => catchUp(stale, context))) <= 3)
  assert.deepEqual([await launchersOf(update), await launchersOf(finish), pauses], [1, 1, []])

  shellIn(path, 'echo more >>7/rows; rm 9/rows')
  assert.deepEqual([await launchersOf(finish), pauses], [4, ['7,9']])
  folders.assertEqual()
})

test('a place that changes while others are paused is copied with them, in a pause of all', async () => {
  await using folders = await createFolders(2)
  await folders.update()
  shellIn(folders.path, 'echo more >>1/rows')
  await folders.finish(() => shellIn(folders.path, 'echo more >>2/rows'))
  assert.deepEqual(folders.pauses, ['1', '1,2'])
  folders.assertEqual()
})

test('a place that changes during a shared first copy is copied again alone', async () => {
  await using folders = await createFolders(3)
  const stale = await findStaleCopies(folders.copies, context)
  shellIn(folders.path, 'echo more >>2/rows')
  assert.ok((await launchersOf(() => catchUp(stale, context))) >= 5)
  await folders.finish()
  folders.assertEqual()
})

test('large files are overwritten in the pause, whatever their names and their new sizes', async () => {
  await using folders = await createFolders(1)
  const live = join(folders.path, '1')
  const files = `same longer shorter "$(printf 'caf\\351')"`
  shellIn(live, `mkdir ../other; for it in ${files} ../other/table; do yes | head -c 5M >$it; done`)
  shellIn(live, 'ln -s ../other linked')
  await folders.update()
  const inodes = () => shellIn(`${live}.copy`, 'stat -c %i same longer caf*')
  const before = inodes()

  shellIn(
    live,
    `touch -r same time; for it in ${files}; do echo new 1<>$it; done; touch -r time same
    echo more >>longer; truncate -s 4500K shorter; rm linked; mkdir linked; cp longer linked/table`,
  )
  await folders.finish()
  folders.assertEqual()
  assert.equal(inodes(), before)
  assert.equal(shellIn(folders.path, 'head -n 1 other/table'), 'y\n')
})

test('the scan of a place ends at the limit of size, and the others are scanned whole', async () => {
  await using folders = await createFolders(3)
  shellIn(folders.path, 'for i in $(seq 9); do fallocate -l 1M 2/$i; done')
  const stale = await findStaleCopies(folders.copies, context, { maxBytes: 1_500_000 })
  const sizes = stale.map(
    ({ copy, scan }) => `${copy.place.name}: ${Math.floor(scan.bytes / 2 ** 20)}`,
  )
  assert.deepEqual(sizes.toSorted(), ['1: 0', '2: 2', '3: 0'])
})

test('an abort ends the running command of a launcher, and starts no further one', async () => {
  await using root = await mkdtempDisposable(join(tmpdir(), 'commands-'))
  shellIn(root.path, 'mkfifo pipe; echo >file')
  const job = { access: 'copy', write: [root.path] } as const
  const copying = (from: string) =>
    ({
      program: 'cp',
      args: [join(root.path, from), join(root.path, `${from}.copy`)],
      job,
    }) as const
  const announcing = { program: 'find', args: [root.path, '-name', 'file'], job } as const

  const abort = new AbortController()
  let output = ''
  const onOutput = (text: string) => void (output += text)
  const run = runCommands([announcing, copying('pipe'), copying('file')], {
    signal: abort.signal,
    onOutput,
  })
  await waitFor('the first command has run', () => output !== '')
  abort.abort(new Error('enough'))
  await assert.rejects(run, /enough/)
  assert.equal(shellIn(root.path, 'ls'), 'file\npipe\n')
})
