import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isFault } from '#mesh/base/mesh-error.ts'
import { MemoryDisk } from '#test/support/fakes/memory-disk.ts'
import { confState, entries, entry, open, save, snapshotAt, textsOf } from './storage-fixtures.ts'

test('a snapshot removes old entries, segments and snapshots, and a restart loads it', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk, 300)
  for (let index = 1; index <= 40; index++) {
    await save(storage, { entries: [entry(index)], hardState: { term: 1, vote: 1, commit: index } })
    if (index % 10 !== 0) continue
    await storage.saveSnapshotFile(snapshotAt(index))
    await storage.commitSnapshot(snapshotAt(index), 5)
  }
  assert.equal(storage.firstIndex(), 36)
  assert.equal((await disk.list('raft/snapshots')).length, 2)
  const names = await disk.list('raft/wal')
  assert.ok(names[0] !== undefined && names[0] > '0000000000000002.wal')
  disk.crash()
  const again = await open(disk, 300)
  assert.equal(Buffer.from(again.snapshot()?.data ?? []).toString(), 'state at 40')
  assert.deepEqual(again.initialState().confState, confState)
  assert.equal(again.lastIndex(), 40)
  assert.equal(again.initialState().hardState.commit, 40)
})

test('a snapshot from the leader replaces a conflicting log', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk)
  await save(storage, { entries: entries(1, 30) })
  const hardState = { term: 3, vote: 0, commit: 20 }
  await save(storage, { snapshot: snapshotAt(20, 3), hardState })
  await save(storage, { entries: [entry(21, 3)] })
  disk.crash()
  const again = await open(disk)
  assert.deepEqual([again.firstIndex(), again.lastIndex()], [21, 21])
  assert.deepEqual(textsOf(again), ['e21'])
})

test('a local snapshot does not remove the leader’s snapshot before its marker is synced', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk)
  await save(storage, { entries: entries(1, 30) })
  const release = disk.holdSyncs()
  const saved = save(storage, { snapshot: snapshotAt(40, 3) })
  await storage.saveSnapshotFile(snapshotAt(20))
  release()
  await saved
  disk.crash()
  assert.equal((await open(disk)).lastIndex(), 40)
})

test('recovery fails if the leader’s snapshot is missing', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk)
  await save(storage, { snapshot: snapshotAt(10) })
  await save(storage, { snapshot: snapshotAt(40, 3) })
  const [, newest] = await disk.list('raft/snapshots')
  await disk.remove(`raft/snapshots/${newest}`)
  await assert.rejects(open(disk), (error) => isFault(error, 'storage/corrupt'))
})

test('keeps the entries after a snapshot whose own segment was removed', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk, 200)
  for (let index = 1; index <= 12; index++) await save(storage, { entries: [entry(index)] })
  await storage.saveSnapshotFile(snapshotAt(4))
  await storage.commitSnapshot(snapshotAt(4), 0)
  assert.ok(!(await disk.list('raft/wal')).includes('0000000000000001.wal'))
  const again = await open(disk, 200)
  assert.deepEqual([again.firstIndex(), again.lastIndex()], [5, 12])
})

test('falls back to the previous snapshot if the newest is damaged and the log covers the gap', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk)
  await save(storage, { entries: entries(1, 30) })
  for (const index of [10, 20]) {
    await storage.saveSnapshotFile(snapshotAt(index))
    await storage.commitSnapshot(snapshotAt(index), 0)
  }
  const [, newest] = await disk.list('raft/snapshots')
  disk.flipBit(`raft/snapshots/${newest}`, 60)
  const again = await open(disk)
  assert.deepEqual([again.firstIndex(), again.lastIndex()], [11, 30])
})

test('removes unmarked and temporary snapshot files at the next start', async () => {
  const disk = new MemoryDisk()
  const first = await open(disk)
  await save(first, { entries: entries(1, 60) })
  await first.saveSnapshotFile(snapshotAt(20))
  await first.commitSnapshot(snapshotAt(20), 0)
  // Simulate kills before these two got markers, and during the write of a third.
  await first.saveSnapshotFile(snapshotAt(50))
  await first.saveSnapshotFile(snapshotAt(52))
  const [valid = ''] = await disk.list('raft/snapshots')
  await disk.replace('raft/snapshots/0000000000000037-0000000000000001.snap.tmp', Buffer.alloc(9))
  const second = await open(disk)
  assert.deepEqual(await disk.list('raft/snapshots'), [valid])
  await second.saveSnapshotFile(snapshotAt(48))
  await second.commitSnapshot(snapshotAt(48), 0)
  assert.equal((await disk.list('raft/snapshots')).length, 2)
  assert.equal((await open(disk)).snapshot()?.meta.index, 48)
})

test('keeps at most two snapshots, including the one being written', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk)
  await save(storage, { entries: entries(1, 60) })
  const counts: number[] = []
  for (const index of [10, 20, 30, 40]) {
    disk.pace = async () => void counts.push((await disk.list('raft/snapshots')).length + 1)
    await Promise.all([
      storage.saveSnapshotFile(snapshotAt(index - 1)),
      storage.saveSnapshotFile(snapshotAt(index)),
    ])
    disk.pace = null
    await storage.commitSnapshot(snapshotAt(index), 5)
  }
  assert.equal(Math.max(...counts), 2)
  assert.equal((await open(disk)).snapshot()?.meta.index, 40)
})

test('an unmarked snapshot never displaces a marked one', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk)
  await save(storage, { entries: entries(1, 60) })
  for (const index of [50, 52]) await storage.saveSnapshotFile(snapshotAt(index))
  await storage.saveSnapshotFile(snapshotAt(48))
  await storage.commitSnapshot(snapshotAt(48), 0)
  assert.equal((await open(disk)).snapshot()?.meta.index, 48)
})

test('rejects a snapshot stored under the name of a newer one', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk)
  await save(storage, { entries: entries(1, 30) })
  for (const index of [10, 20]) {
    await storage.saveSnapshotFile(snapshotAt(index))
    await storage.commitSnapshot(snapshotAt(index), 30)
  }
  const [older, newer] = await disk.list('raft/snapshots')
  const stale = await disk.read(`raft/snapshots/${older}`)
  await disk.replace(`raft/snapshots/${newer}`, stale ?? new Uint8Array())
  await disk.remove(`raft/snapshots/${older}`)
  assert.equal((await open(disk)).snapshot(), null)
})

test('a flipped bit at any offset makes a snapshot unreadable', async () => {
  const disk = new MemoryDisk()
  const storage = await open(disk)
  await save(storage, { entries: entries(1, 5) })
  await storage.saveSnapshotFile(snapshotAt(4))
  await storage.commitSnapshot(snapshotAt(4), 30)
  const [name] = await disk.list('raft/snapshots')
  const length = (await disk.read(`raft/snapshots/${name}`))?.length ?? 0
  for (let offset = 0; offset < length; offset++) {
    disk.flipBit(`raft/snapshots/${name}`, offset)
    assert.equal((await open(disk)).snapshot(), null, `at ${offset}`)
    disk.flipBit(`raft/snapshots/${name}`, offset)
  }
})
