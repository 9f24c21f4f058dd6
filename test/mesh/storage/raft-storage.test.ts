import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silentLog, type Log, type LogFields } from '#mesh/base/log.ts'
import { isFault } from '#mesh/base/mesh-error.ts'
import type { Entry, Snapshot } from '#mesh/raft/types.ts'
import { RaftStorage } from '#mesh/storage/raft-storage.ts'
import { MemoryDisk } from '#test/support/fakes/memory-disk.ts'
import { entries, entry, open, save, snapshotAt, textsOf } from './storage-fixtures.ts'

const walPath = 'raft/wal/0000000000000001.wal'

test('entries and hard state survive a crash', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk)
  assert.ok(storage.isEmpty)
  const change: Entry = { ...entry(3, 2), kind: 'conf-change-v2' }
  const hardState = { term: 2, vote: 7, commit: 2 }
  await save(storage, { entries: [entry(1), entry(2), change], hardState })
  disk.crash()
  const again = await open(disk)
  assert.ok(!again.isEmpty)
  assert.deepEqual(again.initialState().hardState, hardState)
  const [first, , third] = again.entries(1, 4, Infinity) as readonly Entry[]
  assert.deepEqual([first?.term, third?.term, third?.kind], [1, 2, 'conf-change-v2'])
  assert.deepEqual(textsOf(again), ['e1', 'e2', 'e3'])
})

test('an entry overwrites the entries at its index and after it', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk)
  await save(storage, { entries: entries(1, 5) })
  await save(storage, { entries: [entry(3, 2, 'new')] })
  assert.deepEqual(textsOf(storage), ['e1', 'e2', 'new'])
  assert.deepEqual(textsOf(await open(disk)), ['e1', 'e2', 'new'])
})

test('a crash loses only unsynced writes', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk)
  await save(storage, { entries: [entry(1)] })
  await save(storage, { hardState: { term: 1, vote: 1, commit: 1 }, mustSync: false })
  disk.crash()
  const again = await open(disk)
  assert.equal(again.lastIndex(), 1)
  assert.equal(again.initialState().hardState.commit, 0)
})

test('defers a change of only the commit index until the next write or close', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk)
  await save(storage, { entries: entries(1, 2), hardState: { term: 1, vote: 1, commit: 0 } })
  const before = (await disk.read(walPath))?.length
  await save(storage, { hardState: { term: 1, vote: 1, commit: 1 }, mustSync: false })
  assert.equal((await disk.read(walPath))?.length, before)
  assert.equal(storage.initialState().hardState.commit, 1)
  await save(storage, { entries: [entry(3)] })
  assert.equal((await open(disk)).initialState().hardState.commit, 1)
  await save(storage, { hardState: { term: 1, vote: 1, commit: 3 }, mustSync: false })
  await storage.close()
  assert.equal((await open(disk)).initialState().hardState.commit, 3)
})

test('truncates a torn tail of any length, logs a warning and continues', async () => {
  for (let tornBytes = 1; tornBytes < 130; tornBytes += 16) {
    const disk = new MemoryDisk()
    const storage = await open(disk)
    await save(storage, { entries: entries(1, 3) })
    await save(storage, { entries: entries(4, 9), mustSync: false })
    disk.crash(tornBytes)
    const warnings: LogFields[] = []
    const log: Log = { ...silentLog, warn: (fields) => warnings.push(fields) }
    const again = await open(disk, undefined, log)
    assert.ok(again.lastIndex() >= 3 && again.lastIndex() < 9, `torn at ${tornBytes}`)
    assert.ok(warnings.length === 1 || again.lastIndex() > 3)
    const next = again.lastIndex() + 1
    await save(again, { entries: [entry(next, 2)] })
    assert.equal((await open(disk)).lastIndex(), next)
  }
})

test('treats garbage after the last record as a torn tail', async () => {
  const disk = new MemoryDisk()
  await save(await open(disk), { entries: entries(1, 3) })
  disk.appendGarbage(walPath, new Uint8Array(300))
  assert.equal((await open(disk)).lastIndex(), 3)
})

test('a flipped bit before the last record fails recovery with file, offset and remedy', async () => {
  const disk = new MemoryDisk()
  const hardState = { term: 1, vote: 1, commit: 0 }
  await save(await open(disk), { entries: entries(1, 3), hardState })
  // The offsets are in the frame's length, checksum and payload.
  for (const offset of [46, 50, 70]) {
    disk.flipBit(walPath, offset)
    await assert.rejects(open(disk), (error) => {
      assert.ok(isFault(error, 'storage/corrupt'))
      assert.equal(error.fault['path'], walPath)
      assert.equal(error.fault['offset'], 44)
      assert.match(String(error.fault.hint), /join again/)
      return true
    })
    disk.flipBit(walPath, offset)
  }
  assert.equal((await open(disk)).lastIndex(), 3)
})

async function fillSegments(): Promise<MemoryDisk> {
  const disk = new MemoryDisk()
  const storage = await open(disk, 200)
  for (let index = 1; index <= 12; index++) await save(storage, { entries: [entry(index)] })
  return disk
}

test('recovery fails if an earlier segment is damaged or missing', async () => {
  const missing = await fillSegments()
  const names = await missing.list('raft/wal')
  assert.ok(names.length >= 3)
  await missing.remove(`raft/wal/${names[1]}`)
  await assert.rejects(open(missing), (error) => isFault(error, 'storage/corrupt'))
  const torn = await fillSegments()
  await torn.truncate(walPath, 100)
  await assert.rejects(open(torn), (error) => isFault(error, 'storage/corrupt'))
})

test('a crash while a segment is created loses nothing', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk, 200)
  for (let index = 1; index <= 6; index++) await save(storage, { entries: [entry(index)] })
  const names = await disk.list('raft/wal')
  const next = (names.length + 1).toString(16).padStart(16, '0')
  disk.appendGarbage(`raft/wal/${next}.wal`, Buffer.from('MESHWAL1 and no'))
  const again = await open(disk, 200)
  assert.equal(again.lastIndex(), 6)
  await save(again, { entries: entries(7, 20) })
  await save(again, { entries: entries(21, 22) })
  assert.equal((await open(disk, 200)).lastIndex(), 22)
})

test('entries and snapshots are encrypted on disk', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk)
  await save(storage, { entries: [entry(1, 1, 'a very secret word')] })
  const secret: Snapshot = { ...snapshotAt(1), data: Buffer.from('a very secret word') }
  await storage.saveSnapshotFile(secret)
  for (const folder of ['raft/wal', 'raft/snapshots']) {
    for (const name of await disk.list(folder)) {
      const bytes = Buffer.from((await disk.read(`${folder}/${name}`)) ?? [])
      assert.equal(bytes.indexOf('secret word'), -1)
    }
  }
})

test('refuses to open a log with a missing or wrong key', async () => {
  const disk = new MemoryDisk()
  await save(await open(disk), { entries: [entry(1)] })
  const key = (await disk.read('storage.key')) ?? new Uint8Array()
  await disk.remove('storage.key')
  await assert.rejects(open(disk), (error) => isFault(error, 'storage/key-missing'))
  const other = new MemoryDisk()
  await open(other)
  await disk.replace('storage.key', (await other.read('storage.key')) ?? key)
  await assert.rejects(open(disk), (error) => isFault(error, 'storage/wrong-key'))
})

test('reports a failed sync as storage/sync-failed', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk)
  disk.failSyncs(1)
  await assert.rejects(save(storage, { entries: [entry(1)] }), (error) =>
    isFault(error, 'storage/sync-failed'),
  )
})

test('distinguishes a created but empty log from a missing one', async () => {
  const disk = new MemoryDisk()
  await (await open(disk)).create()
  disk.crash()
  const again = await RaftStorage.open({ disk, log: silentLog, mustExist: true })
  assert.ok(again.isEmpty)
  await again.close()
  await disk.remove(walPath)
  await assert.rejects(RaftStorage.open({ disk, log: silentLog, mustExist: true }), (error) => {
    assert.ok(isFault(error, 'storage/corrupt'))
    assert.match(String(error.fault.hint), /remove this node .* join again/)
    return true
  })
})
