import assert from 'node:assert/strict'
import { mkdirSync, mkdtempDisposableSync, truncateSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { sleep } from '#mesh/base/clock.ts'
import type { Json } from '#mesh/base/json.ts'
import { measureVolumes, VolumeSizes } from '#node/volumes/volume-sizes.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

const filled = { exists: true, hasData: true }

/** The volume `slow` takes 10 s to measure. */
function start(bytes: Record<string, number>) {
  const clock = new FakeClock()
  const measured: string[] = []
  const published: [string, Json | null][] = []
  const sizes = new VolumeSizes({
    clock,
    publish: (key, value) => {
      published.push([key, value])
      return null
    },
    onChange: () => {},
    measureFileSystem: () => Promise.resolve(Object.values(bytes).reduce((sum, it) => sum + it)),
    dateCopies: async () => [],
    async measure(volumes) {
      const names = volumes.map(({ name }) => name)
      measured.push(names.join())
      if (names.includes('slow')) await sleep(clock, 10_000)
      if (names.includes('broken')) throw new Error('cannot read')
      return names.map((name) => bytes[name] ?? null)
    },
  })
  sizes.start()
  return { clock, sizes, measured, published }
}

test('a size is published when it changes noticeably, and stays in later records', async () => {
  const bytes = { a: 300 * 2 ** 20 }
  const { clock, sizes, published } = start(bytes)
  const sizesOf = () => published.map(([, value]) => (value as { sizeBytes?: number }).sizeBytes)
  sizes.publish('volume/a', filled)
  await clock.run(2000)
  bytes.a += 4096
  await clock.run(100_000)
  assert.deepEqual(sizesOf(), [undefined, 300 * 2 ** 20])
  bytes.a = 2 ** 30
  await clock.run(61_000)
  sizes.publish('volume/a', { ...filled, surveys: ['x'] })
  assert.deepEqual(sizesOf().slice(2), [2 ** 30, 2 ** 30])
})

test('a slow volume is measured rarely, a shared one never, and a failure harms no other', async () => {
  const { clock, sizes, measured, published } = start({ slow: 1, small: 2 })
  for (const name of ['broken', 'slow', 'small']) sizes.publish(`volume/${name}`, filled)
  sizes.publish('volume/nfs', { ...filled, isShared: true })
  await clock.run(600_000)
  const counts = Object.groupBy(measured, (name) => name)
  assert.deepEqual([counts['slow']?.length, counts['nfs']], [1, undefined])
  assert.ok((counts['small']?.length ?? 0) >= 4)
  assert.deepEqual(published.at(-1), ['volume/small', { ...filled, sizeBytes: 2 }])
})

test('volumes that have turned out small are measured together', async () => {
  const bytes = { a: 1, b: 2, c: 3, large: 2 ** 30 }
  const { clock, sizes, measured, published } = start(bytes)
  for (const name of Object.keys(bytes)) sizes.publish(`volume/${name}`, filled)
  await clock.run(3000)
  assert.deepEqual(measured.splice(0), ['a', 'b', 'c', 'large'])

  bytes.b = 20
  await clock.run(4000)
  assert.deepEqual(measured, ['a,b,c', 'large'])
  assert.deepEqual(published.at(-1), ['volume/b', { ...filled, sizeBytes: 20 }])
})

test('new volumes get their first sizes together, also if data has come meanwhile', async () => {
  const { clock, sizes, measured } = start({ a: 1, b: 2, adopted: 3 })
  for (const name of ['a', 'b']) sizes.publish(`volume/${name}`, { exists: true, hasData: false })
  for (const name of ['b', 'adopted']) sizes.publish(`volume/${name}`, filled)
  await clock.run(3000)
  assert.deepEqual(measured, ['a,b', 'adopted'])
})

test('small volumes are measured together after their restore too', async () => {
  const bytes = { a: 1, b: 2, large: 2 ** 30 }
  const { clock, sizes, measured } = start(bytes)
  for (const epoch of [1, 2]) {
    measured.length = 0
    const record = { ...filled, marker: { id: 'id', epoch } }
    for (const name of Object.keys(bytes)) sizes.publish(`volume/${name}`, record)
    await clock.run(2000)
  }
  assert.deepEqual(measured, ['a,b', 'large'])
})

test('an idle volume is measured again only when its file system changes, or after half an hour', async () => {
  const bytes = { a: 2 ** 30, other: 0 }
  const { clock, sizes, measured } = start(bytes)
  sizes.publish('volume/a', filled)
  await clock.run(180_000)
  measured.length = 0
  await clock.run(600_000)
  assert.deepEqual(measured, [])
  bytes.other = 2 ** 21
  await clock.run(61_000)
  assert.deepEqual(measured, ['a'])
  await clock.run(31 * 60_000)
  assert.deepEqual(measured, ['a', 'a'])
})

test('a volume that is removed during its measurement is not published again', async () => {
  const { clock, sizes, published } = start({ slow: 1 })
  sizes.publish('volume/slow', filled)
  await clock.run(2000)
  sizes.publish('volume/slow', null)
  await clock.run(20_000)
  assert.deepEqual(published.at(-1), ['volume/slow', null])
})

test('the size is that of the data on disk, also in the directory of o=bind', async () => {
  using root = mkdtempDisposableSync(join(tmpdir(), 'sizes-'))
  const data = join(root.path, 'volumes/a/_data')
  mkdirSync(data, { recursive: true })
  writeFileSync(join(data, 'file'), crypto.getRandomValues(new Uint8Array(65_536)))
  truncateSync(join(data, 'file'), 2 ** 30)
  const { signal } = new AbortController()
  const plain = ['missing', 'a'].map((name) => ({ name, record: filled }))
  const [missing, bytes] = await measureVolumes(root.path, plain, signal)
  assert.ok(missing === null && bytes && bytes >= 65_536 && bytes < 2 ** 20, String(bytes))
  const bound = { name: 'b', record: { ...filled, device: data } }
  assert.deepEqual(await measureVolumes(root.path, [bound], signal), [bytes])
})
