// The identity of a folder on real file systems.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync, rmdirSync } from 'node:fs'
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { hasData, identifyFolder } from '#node/volumes/volume-folder.ts'

test('a disk is known on another device, and is told from one that was formatted with it', async () => {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'identity-'))
  using mounts = new DisposableStack()
  const env = { ...process.env, E2FSPROGS_FAKE_TIME: '1700000000' }
  const run = (program: string, ...args: string[]): void =>
    void execFileSync(program, args, { cwd: folder.path, env, stdio: 'pipe' })
  const mount = (image: string, point: string): string => {
    mkdirSync(join(folder.path, point))
    run('mount', '-o', 'loop', image, point)
    mounts.defer(() => run('umount', point))
    return join(folder.path, point)
  }
  for (const image of ['first', 'second']) run('mkfs.ext4', '-q', '-I', '256', image, '8m')
  run('cp', 'first', 'again')
  const first = mount('first', 'a')
  const second = mount('second', 'b')
  const again = mount('again', 'c')
  assert.equal(await identifyFolder(first), await identifyFolder(again))
  assert.notEqual(await identifyFolder(first), await identifyFolder(second))
  assert.equal(await hasData(first), false)

  // ext4 gives the new folder the inode of the former one. Its times advance once in each tick of the kernel.
  const data = join(first, 'data')
  mkdirSync(data)
  const before = await identifyFolder(data)
  rmdirSync(data)
  await setTimeout(20)
  mkdirSync(data)
  assert.notEqual(await identifyFolder(data), before)
})
