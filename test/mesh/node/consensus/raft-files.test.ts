import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silentLog } from '../../../../mesh/base/log.ts'
import { isFault } from '../../../../mesh/base/mesh-error.ts'
import {
  clearRaftLog,
  loadRaftIncarnation,
  openRaftLog,
  saveRaftIncarnation,
} from '../../../../mesh/node/consensus/raft-incarnation.ts'
import { MemoryDisk } from '../../../support/fakes/memory-disk.ts'

const log = silentLog

const isCorrupt = (error: unknown): boolean => isFault(error, 'storage/corrupt')

test('an emptied log is no empty log: what was voted under its number is forgotten', async () => {
  const disk = new MemoryDisk()
  await saveRaftIncarnation(disk, { raftId: 7, hasLog: false })
  const life = await loadRaftIncarnation(disk)
  await (await openRaftLog(life, { disk, log })).close()
  const resumed = await loadRaftIncarnation(disk)
  assert.deepEqual(resumed, { raftId: 7, hasLog: true })
  await (await openRaftLog(resumed, { disk, log })).close()
  await clearRaftLog(disk)
  await assert.rejects(openRaftLog(await loadRaftIncarnation(disk), { disk, log }), isCorrupt)
})

test('a manager that has lost the number of its life does not take that of its first', async () => {
  const disk = new MemoryDisk()
  await (await openRaftLog({ raftId: 7, hasLog: false }, { disk, log })).close()
  await disk.remove('raft/id.json')
  await assert.rejects(loadRaftIncarnation(disk), /path="raft\/id.json".*--force-new-cluster/)
})

test('another life begins another log', async () => {
  const disk = new MemoryDisk()
  await (await openRaftLog({ raftId: 7, hasLog: false }, { disk, log })).close()
  await saveRaftIncarnation(disk, { raftId: 8, hasLog: false })
  await clearRaftLog(disk)
  await (await openRaftLog(await loadRaftIncarnation(disk), { disk, log })).close()
  assert.deepEqual(await loadRaftIncarnation(disk), { raftId: 8, hasLog: true })
})
