import assert from 'node:assert/strict'
import { chown, mkdir, mkdtempDisposable, readdir, readFile, stat, symlink } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { duplexPair, Readable } from 'node:stream'
import { test } from 'node:test'
import { localFolder } from '#node/backup/durable-folder.ts'
import { serveRequests } from '#node/backup/relay.ts'
import { TargetSession } from '#node/backup/target-session.ts'

const write = async (root: string, path: string, bytes = 4): Promise<void> =>
  localFolder(root).write?.(path, Readable.from([Buffer.from('pa'), Buffer.from('ck')]), bytes)

test("a pack and its new folders belong to the repository's owner", async () => {
  await using root = await mkdtempDisposable(join(tmpdir(), 'meshd-folder-'))
  if (process.getuid?.() === 0) await chown(root.path, 61_100, 61_100)
  await write(root.path, 'data/ab/abc')
  assert.equal(await readFile(join(root.path, 'data/ab/abc'), 'utf8'), 'pack')
  for (const path of ['data', 'data/ab', 'data/ab/abc']) {
    assert.equal((await stat(join(root.path, path))).uid, (await stat(root.path)).uid)
  }
})

test('a pack is refused if it is incomplete, exists already, or lies behind a link', async () => {
  await using root = await mkdtempDisposable(join(tmpdir(), 'meshd-folder-'))
  await assert.rejects(write(root.path, 'data/ab/abc', 5), /was cut/)
  await assert.rejects(write(root.path, 'data/ab/abc'), /EEXIST/)
  const other = join(root.path, 'other')
  await mkdir(other)
  await symlink(other, join(root.path, 'data/cd'))
  await assert.rejects(write(root.path, 'data/cd/cde'), /ENOTDIR|ELOOP/)
  assert.deepEqual(await readdir(other), [])
})

test("a pack is read only if it is a regular file of the repository's owner, behind no link", async () => {
  await using root = await mkdtempDisposable(join(tmpdir(), 'meshd-folder-'))
  await write(root.path, 'data/ab/abc')
  const read = async (path: string): Promise<string> => {
    await using file = await localFolder(root.path).open?.(path)
    return String(await file?.read(Buffer.alloc(8), 1))
  }
  assert.equal(await read('data/ab/abc'), 'ack')

  await symlink('abc', join(root.path, 'data/ab/abd'))
  await symlink('ab', join(root.path, 'data/cd'))
  for (const path of ['data/ab/abd', 'data/cd/abc', 'data/ab']) {
    await assert.rejects(read(path), /ENOTDIR|ELOOP|no file of the store/)
  }
  if (process.getuid?.() !== 0) return
  await chown(root.path, 61_100, 61_100)
  await assert.rejects(read('data/ab/abc'), /no file of the store/)
})

// A write that never ends keeps its files open, and their garbage collection ends the daemon.
for (const turns of [0, 1, 3, 10, 100]) {
  test(
    `a write fails if its connection is cut after ${turns} turns of the event loop`,
    { timeout: 20_000 },
    async () => {
      await using root = await mkdtempDisposable(join(tmpdir(), 'meshd-folder-'))
      const [client, server] = duplexPair()
      const { promise: written, resolve } = Promise.withResolvers<void>()
      const handle = async (request: Readable): Promise<void> => {
        resolve(localFolder(root.path).write?.('data/ab/abc', request, 2 ** 20))
        for (let turn = 0; turn < turns; turn++) await new Promise((next) => setImmediate(next))
        server.destroy()
      }
      serveRequests(server, handle, assert.fail)
      await using session = new TargetSession(client, new AsyncDisposableStack(), async () => '')
      session.request('POST', '/').write(Buffer.alloc(60_000))
      await assert.rejects(written)
    },
  )
}
