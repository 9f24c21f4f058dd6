import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { isFault } from '#mesh/base/mesh-error.ts'
import type { Entry, HardState } from '#mesh/raft/types.ts'
import { RaftStorage } from '#mesh/storage/raft-storage.ts'
import { MemoryDisk } from '#test/support/fakes/memory-disk.ts'

const segmentBytes = 600

const open = (disk: MemoryDisk): Promise<RaftStorage> =>
  RaftStorage.open({ disk, log: silentLog, segmentBytes })

const entry = (index: number): Entry => ({
  term: 1,
  index,
  kind: 'normal',
  data: Buffer.from(`entry ${index}`),
})

const save = (
  storage: RaftStorage,
  hardState: HardState | null,
  entries: Entry[] = [],
): Promise<void> => storage.save({ hardState, entries, snapshot: null, mustSync: true })

const isCorrupt = (error: unknown): boolean => isFault(error, 'storage/corrupt')

async function newestSegment(disk: MemoryDisk): Promise<{ path: string; length: number }> {
  const names = await disk.list('raft/wal')
  const path = `raft/wal/${names.findLast((name) => name.endsWith('.wal'))}`
  return { path, length: (await disk.read(path))?.length ?? 0 }
}

test('detects the loss of a synced vote at the end of the log', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk)
  await save(storage, { term: 1, vote: 1, commit: 0 }, [entry(1)])
  const before = (await newestSegment(disk)).length
  await save(storage, { term: 5, vote: 2, commit: 1 })
  const { path, length } = await newestSegment(disk)
  for (let offset = before; offset < length; offset++) {
    disk.flipBit(path, offset)
    await assert.rejects(open(disk), isCorrupt, `a bit at ${offset}`)
    await assert.rejects(open(disk), isCorrupt, 'the next start fails too')
    disk.flipBit(path, offset)
  }
  assert.deepEqual((await open(disk)).initialState().hardState, { term: 5, vote: 2, commit: 1 })
  await disk.truncate(path, before)
  await assert.rejects(open(disk), isCorrupt, 'truncated')
})

test('a flipped bit in a synced entry fails recovery, even if the hard state did not change', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk)
  await save(storage, { term: 1, vote: 1, commit: 0 }, [entry(1)])
  const before = (await newestSegment(disk)).length
  await save(storage, null, [entry(2)])
  disk.flipBit((await newestSegment(disk)).path, before + 20)
  await assert.rejects(open(disk), isCorrupt)
})

test('detects a newest segment that is missing, empty or truncated within its header', async () => {
  const losses: ((disk: MemoryDisk, path: string) => Promise<void>)[] = [
    (disk, path) => disk.remove(path),
    (disk, path) => disk.truncate(path, 0),
    (disk, path) => disk.truncate(path, 20),
  ]
  for (const lose of losses) {
    const disk = new MemoryDisk()
    const storage = await open(disk)
    for (let index = 1; index <= 12; index++) {
      await save(storage, { term: 1, vote: 1, commit: index - 1 }, [entry(index)])
    }
    const { path } = await newestSegment(disk)
    assert.notEqual(path, 'raft/wal/0000000000000001.wal')
    await lose(disk, path)
    await assert.rejects(open(disk), isCorrupt)
    await assert.rejects(open(disk), isCorrupt, 'the next start fails too')
  }
})

test('after a checkpoint, detects damage to the last write', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk)
  await save(storage, { term: 1, vote: 1, commit: 0 }, [entry(1)])
  const before = (await newestSegment(disk)).length
  await save(storage, { term: 1, vote: 1, commit: 1 }, [entry(2)])
  await storage.checkpoint()
  const { path, length } = await newestSegment(disk)
  for (let offset = before; offset < length; offset++) {
    disk.flipBit(path, offset)
    await assert.rejects(open(disk), isCorrupt, `a bit at ${offset}`)
    disk.flipBit(path, offset)
  }
  assert.equal((await open(disk)).lastIndex(), 2)
  await disk.truncate(path, before)
  await assert.rejects(open(disk), isCorrupt, 'truncated')
})

test('a torn write after a checkpoint is not corruption', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk)
  await save(storage, { term: 1, vote: 1, commit: 0 }, [entry(1)])
  await storage.checkpoint()
  const { path, length } = await newestSegment(disk)
  await save(storage, { term: 1, vote: 1, commit: 1 }, [entry(2)])
  await disk.truncate(path, length + 30)
  assert.equal((await open(disk)).lastIndex(), 1)
})

test('ordinary commits do not write the manifest', async () => {
  const disk = new MemoryDisk()
  let replaced = 0
  const storage = await open(disk)
  disk.pace = (operation) => {
    if (operation === 'replace') replaced++
    return Promise.resolve()
  }
  for (let index = 1; index <= 3; index++) {
    await save(storage, { term: 1, vote: 1, commit: index - 1 }, [entry(index)])
  }
  assert.equal(replaced, 1)
  assert.equal(disk.syncs, 3)
})
