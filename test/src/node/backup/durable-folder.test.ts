import assert from 'node:assert/strict'
import { chown, mkdir, mkdtempDisposable, readdir, readFile } from 'node:fs/promises'
import { rmdir, stat, symlink } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { duplexPair, Readable, type Duplex } from 'node:stream'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { localFolder, type DurableFolder } from '#node/backup/durable-folder.ts'
import { relayRequest, respondEmpty, serveRequests } from '#node/backup/relay.ts'
import { responseOf, TargetSession } from '#node/backup/target-session.ts'

const write = async (root: string, path: string, bytes = 4): Promise<void> =>
  localFolder(root).local?.write(path, Readable.from([Buffer.from('pa'), Buffer.from('ck')]), bytes)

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
    await using file = await localFolder(root.path).local?.open(path)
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

const open = (server: Duplex | (() => Duplex), folder?: DurableFolder) =>
  new TargetSession(server, new AsyncDisposableStack(), async () => '', folder)

test('a store serves a backup without rclone, and leaves it the other requests and what lies behind a link', async () => {
  await using root = await mkdtempDisposable(join(tmpdir(), 'meshd-folder-'))
  const passedOn: string[] = []
  const refuse: Parameters<typeof serveRequests>[1] = async (request, head) => {
    passedOn.push(`${head[':method']} ${head[':path']}`)
    respondEmpty(request, 403)
  }
  const startRclone = (): Duplex => {
    const [ours, theirs] = duplexPair()
    serveRequests(theirs, refuse, assert.fail)
    return ours
  }
  await using store = open(startRclone, localFolder(root.path))
  const [client, server] = duplexPair()
  serveRequests(
    server,
    (request, head) => relayRequest(request, head, store),
    () => {},
  )
  await using restic = open(client)

  const id = 'a'.repeat(64)
  const post = async (path: string, body: string) => {
    const request = restic.request('POST', path, { 'content-length': body.length }).end(body)
    return (await responseOf(request.resume()))[':status']
  }
  const read = (path: string) => text(restic.request('GET', path))
  assert.equal(await restic.statusOf('GET', '/file-123'), 404)
  assert.deepEqual([await restic.has('config'), await store.has('config')], [false, false])
  assert.equal(await read('/locks/'), '[]')
  for (const type of ['locks', 'snapshots']) assert.equal(await post(`/${type}/${id}`, 'one'), 200)
  assert.equal(await post(`/snapshots/${id}`, 'other'), 502)
  assert.equal(await read(`/snapshots/${id}`), 'one')
  assert.equal(await store.has(`snapshots/${id}`), true)
  assert.deepEqual(JSON.parse(await read('/snapshots/')), [{ name: id, size: 3 }])
  const head = await responseOf(restic.request('HEAD', `/locks/${id}`).resume())
  assert.equal(head['content-length'], '3')
  assert.equal(await restic.statusOf('DELETE', `/locks/${id}`), 200)
  assert.deepEqual([await read('/locks/'), passedOn], ['[]', []])

  await rmdir(join(root.path, 'locks'))
  await symlink('snapshots', join(root.path, 'locks'))
  const others = [
    `DELETE /snapshots/${id}`,
    `DELETE /locks/${id}`,
    `GET /locks/${id}`,
    'GET /locks/',
  ]
  for (const line of others) await restic.statusOf(...(line.split(' ') as ['GET', string]))
  assert.deepEqual(passedOn, others)
  assert.deepEqual(await readdir(join(root.path, 'snapshots')), [id])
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
        resolve(localFolder(root.path).local?.write('data/ab/abc', request, 2 ** 20))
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
