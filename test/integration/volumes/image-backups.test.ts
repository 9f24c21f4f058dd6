// Runs the real restic against an S3 server.
import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { mkdirSync, mkdtempDisposableSync, mkdtempSync, readdirSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { test } from 'node:test'
import { zstdCompressSync } from 'node:zlib'
import { silentLog } from '#mesh/base/log.ts'
import { removeRestoreScratch, restoreImages, saveImages } from '#node/backup/image-backups.ts'
import { BlobStore } from '#node/images/blob-store.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { Restic } from '#node/backup/restic.ts'
import { startS3Server } from '#test/support/backup/target-servers.ts'

const blobOf = (content: string) => ({
  Digest: `sha256:${hash('sha256', content)}`,
  Size: content.length,
})
const stored = ['base', 'first', 'second', 'unused']

test('each backup of the state gets its own images back, for as long as it is listed', async () => {
  await using server = await startS3Server()
  using folder = mkdtempDisposableSync(join(tmpdir(), 'meshd-images-'))
  const restic = new Restic({
    address: server.address,
    secret: server.secret,
    name: 'images',
    password: 'p',
  })
  const storeIn = (name: string) =>
    new BlobStore(join(mkdtempSync(join(folder.path, name)), 'images'), {
      clock: systemClock,
      log: silentLog,
    })

  const store = storeIn('own')
  for (const content of stored) {
    await store.write(blobOf(content), Readable.from([zstdCompressSync(content)]))
  }
  const all = stored.map(blobOf)
  const locate = async (digests: readonly string[]) =>
    new Map(
      all
        .filter((it) => digests.includes(it.Digest))
        .map((it) => [it.Digest, { ...it, holders: [] }]),
    )
  const save = (contents: string[], statesAtMs: number[]) =>
    saveImages(
      restic,
      { store, locate, copy: async () => {} },
      { wanted: contents.map(blobOf), clusterId: 'c', statesAtMs },
    )
  const recovered = async (name: string, stateAtMs: number) => {
    const fresh = storeIn(name)
    await restoreImages(restic, fresh, all, stateAtMs)
    return new Set((await fresh.list()).keys())
  }
  const digestsOf = (...contents: string[]) => new Set(contents.map((it) => blobOf(it).Digest))

  const firstAtMs = Date.now()
  await save(['base', 'first'], [firstAtMs])
  await save(['base', 'first'], [firstAtMs])
  assert.equal((await restic.snapshots()).length, 1)

  await save(['base', 'second'], [Date.now(), firstAtMs])
  assert.deepEqual(await recovered('earlier', firstAtMs), digestsOf('base', 'first'))

  await save(['base', 'second'], [Date.now()])
  assert.deepEqual(await recovered('later', firstAtMs), digestsOf('base', 'second'))
})

test('the scratch folder of a killed recovery is deleted, and the store stays', async () => {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'meshd-images-'))
  const store = new BlobStore(join(folder.path, 'images'), { clock: systemClock, log: silentLog })
  mkdirSync(store.directory)
  mkdirSync(join(folder.path, 'images-restored-abc123/images'), { recursive: true })

  await removeRestoreScratch(store)
  assert.deepEqual(readdirSync(folder.path), ['images'])
})
