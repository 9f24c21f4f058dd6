import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import type { CatalogDelta } from '#mesh/catalog/types.ts'
import {
  loadCatalogCache,
  removeCatalogCache,
  CatalogCache,
} from '#mesh/node/replica/catalog-cache.ts'
import { EncryptedFile } from '#mesh/storage/encrypted-file.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { MemoryDisk } from '#test/support/fakes/memory-disk.ts'

const catalogOf = (index: number, objects: number): CatalogDelta => ({
  index,
  reset: true,
  removals: [],
  upserts: Array.from({ length: objects }, (_, at) => ({
    kind: 'task',
    id: `t${at}`,
    claims: [],
    body: { Secret: 'a secret of a task' },
    version: at + 1,
    createdAtMs: 1,
    updatedAtMs: 2,
  })),
})

function cacheOn(disk: MemoryDisk, snapshot: () => CatalogDelta) {
  const clock = new FakeClock()
  const warnings: string[] = []
  const log = { ...silentLog, warn: (_: object, message: string) => warnings.push(message) }
  return { clock, warnings, cache: new CatalogCache({ disk, clock, log, snapshot }) }
}

test('the catalog round-trips through an encrypted file', async () => {
  for (const objects of [0, 1, 256, 700]) {
    const disk = new MemoryDisk()
    const { cache } = cacheOn(disk, () => catalogOf(42, objects))
    cache.scheduleSave()
    await cache.stop()
    assert.deepEqual(await loadCatalogCache(disk, silentLog), catalogOf(42, objects))
    const file = await disk.read('table.sealed')
    assert.ok(file !== null && !Buffer.from(file).includes('a secret'))
  }
})

test('coalesces frequent changes, and saves the last one on stop', async () => {
  const disk = new MemoryDisk()
  let index = 0
  let written = 0
  const { clock, cache } = cacheOn(disk, () => {
    written++
    return catalogOf(index, 3)
  })
  for (; index < 100; index++) {
    cache.scheduleSave()
    await clock.run(100)
  }
  cache.scheduleSave()
  await cache.stop()
  assert.equal((await loadCatalogCache(disk, silentLog))?.index, 100)
  assert.ok(written <= 7, `${written} times in 10 s`)
})

test('treats a damaged file or a missing key as no cache', async () => {
  const disk = new MemoryDisk()
  assert.equal(await loadCatalogCache(disk, silentLog), null)
  const { cache } = cacheOn(disk, () => catalogOf(42, 5))
  cache.scheduleSave()
  await cache.stop()
  const intact = (await disk.read('table.sealed')) as Uint8Array
  for (const at of [0, 9, 13, 20, 40, intact.length - 1]) {
    const damaged = intact.slice()
    damaged[at] = (damaged[at] ?? 0) ^ 1
    await disk.replace('table.sealed', damaged)
    assert.equal(await loadCatalogCache(disk, silentLog), null, `byte ${at}`)
  }
  for (const length of [0, 10, 40, intact.length - 3]) {
    await disk.replace('table.sealed', intact.subarray(0, length))
    assert.equal(await loadCatalogCache(disk, silentLog), null, `${length} bytes`)
  }
  await disk.replace('table.sealed', intact)
  await disk.remove('storage.key')
  assert.equal(await loadCatalogCache(disk, silentLog), null)
  await removeCatalogCache(disk)
  assert.equal(await disk.read('table.sealed'), null)
})

test('an oversized save leaves the previous file intact', async () => {
  const disk = new MemoryDisk()
  const file = new EncryptedFile({ disk, path: 'f', purpose: 'test', maxBytes: 2000 })
  assert.ok(await file.save([new Uint8Array(1000)]))
  assert.ok(!(await file.save([new Uint8Array(1000), new Uint8Array(1000)])))
  assert.equal((await file.load())?.length, 1000)
})
