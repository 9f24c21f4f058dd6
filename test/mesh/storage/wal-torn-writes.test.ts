import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { isFault } from '#mesh/base/mesh-error.ts'
import type { Entry } from '#mesh/raft/types.ts'
import { RaftStorage } from '#mesh/storage/raft-storage.ts'
import { MemoryDisk } from '#test/support/fakes/memory-disk.ts'

const sectorBytes = 512
const segmentBytes = 20_000

const open = (disk: MemoryDisk): Promise<RaftStorage> =>
  RaftStorage.open({ disk, log: silentLog, segmentBytes })

/** Creates entries large enough that a write spans several sectors. */
const entries = (from: number, to: number, bytes = 3000): Entry[] =>
  Array.from({ length: to - from + 1 }, (_, at) => ({
    term: 1,
    index: from + at,
    kind: 'normal',
    data: Buffer.alloc(bytes, 7),
  }))

const save = (storage: RaftStorage, added: Entry[], mustSync = true): Promise<void> =>
  storage.save({
    hardState: { term: 1, vote: 1, commit: 0 },
    entries: added,
    snapshot: null,
    mustSync,
  })

const isCorrupt = (error: unknown): boolean => isFault(error, 'storage/corrupt')

test('recovers from an unsynced write with any one sector missing', async () => {
  // Vary the offset within a sector at which the tail starts.
  for (let first = 1; first < sectorBytes; first += 37) {
    for (let missingSector = 0; missingSector < 15; missingSector++) {
      const disk = new MemoryDisk()
      const storage = await open(disk)
      await save(storage, entries(1, 1, first))
      await save(storage, entries(2, 3), false)
      disk.crash({ bytes: Infinity, missingSector })
      const again = await open(disk)
      // The write is recovered entirely or not at all.
      assert.ok([1, 3].includes(again.lastIndex()), `${first}, ${missingSector}`)
      await save(again, entries(again.lastIndex() + 1, 5))
      disk.crash()
      assert.equal((await open(disk)).lastIndex(), 5)
    }
  }
})

test('recovers when the missing sector ends within the length field of the next frame', async () => {
  for (let first = 1; first <= sectorBytes; first++) {
    const disk = new MemoryDisk()
    const storage = await open(disk)
    await save(storage, entries(1, 1, first))
    await save(storage, entries(2, 2, 1), false)
    disk.crash({ bytes: Infinity, missingSector: 0 })
    assert.ok([1, 2].includes((await open(disk)).lastIndex()), `${first}`)
  }
})

test('recovers when the missing sector holds the header of a new segment', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk)
  await save(storage, entries(1, 7))
  await save(storage, entries(8, 9), false)
  assert.equal((await disk.list('raft/wal')).filter((name) => name.endsWith('.wal')).length, 2)
  disk.crash({ bytes: Infinity, missingSector: 0 })
  const again = await open(disk)
  assert.equal(again.lastIndex(), 7)
  await save(again, entries(8, 8))
  assert.equal((await open(disk)).lastIndex(), 8)
})

test('a missing sector is corruption if a later write follows it', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk)
  await save(storage, entries(1, 1))
  await save(storage, entries(2, 3))
  await save(storage, entries(4, 4, 10))
  const path = 'raft/wal/0000000000000001.wal'
  const intact = (await disk.read(path)) ?? new Uint8Array()
  for (let sector = 0; (sector + 2) * sectorBytes < intact.length; sector++) {
    const damaged = Buffer.from(intact)
    damaged.fill(0, sector * sectorBytes, (sector + 1) * sectorBytes)
    await disk.replace(path, damaged)
    await assert.rejects(open(disk), isCorrupt, `sector ${sector}`)
  }
})

test('recovery syncs the entries that it finds', async () => {
  const disk = new MemoryDisk()
  await save(await open(disk), entries(1, 3), false)
  // The process is killed and restarted. The machine loses power only afterwards.
  assert.equal((await open(disk)).lastIndex(), 3)
  disk.crash()
  assert.equal((await open(disk)).lastIndex(), 3)
})

test('recovery raises the commit index to that of a durable snapshot', async () => {
  const confState = {
    voters: [1],
    votersOutgoing: [],
    learners: [],
    learnersNext: [],
    autoLeave: false,
  }
  const snapshot = { meta: { index: 4, term: 1, confState }, data: Buffer.from('state') }
  let marked = 0
  for (let bytes = 0; bytes < 200; bytes++) {
    const disk = new MemoryDisk()
    const storage = await open(disk)
    await save(storage, entries(1, 5, 10))
    await storage.saveSnapshotFile(snapshot)
    disk.holdSyncs()
    void storage.commitSnapshot(snapshot, 10)
    await new Promise((resolve) => setImmediate(resolve))
    disk.crash(bytes)
    const again = await open(disk)
    if (again.snapshot() === null) continue
    marked++
    assert.ok(again.initialState().hardState.commit >= 4, `${bytes} bytes of the marker's write`)
  }
  assert.ok(marked > 0)
})
