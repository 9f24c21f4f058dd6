import assert from 'node:assert/strict'
import { test } from 'node:test'
import { generateId, nodeId } from '#mesh/base/ids.ts'
import { silentLog } from '#mesh/base/log.ts'
import { isFault } from '#mesh/base/mesh-error.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { RaftPeers } from '#mesh/node/consensus/raft-group.ts'
import {
  clearRaftLog,
  loadRaftIncarnation,
  nextRaftId,
  openRaftLog,
  raftIdOf,
  raftIdsOf,
  saveRaftIncarnation,
} from '#mesh/node/consensus/raft-incarnation.ts'
import { MemoryDisk } from '#test/support/fakes/memory-disk.ts'

const random = new SeededRandom(5)
const generateNodeId = () => nodeId(generateId(random))

test('each promotion gets an unused Raft id, until all 25 are used', () => {
  const node = generateNodeId()
  const ids = [raftIdOf(node)]
  for (let next = nextRaftId(node, ids[0] ?? 0); next !== null; next = nextRaftId(node, next)) {
    ids.push(next)
  }
  assert.equal(ids.length, 25)
  assert.equal(new Set(ids).size, 25)
  assert.deepEqual(ids, raftIdsOf(node))
  assert.ok(ids.every((id) => id > 0 && Number.isSafeInteger(id)))
})

test('maps the Raft id of every incarnation to its node, and lists each node once', () => {
  const peers = new RaftPeers()
  const nodes = [generateNodeId(), generateNodeId()] as const
  for (const node of nodes) for (const id of raftIdsOf(node)) assert.ok(peers.isIdOf(node, id))
  assert.ok(!peers.isIdOf(nodes[0], raftIdOf(nodes[1])))
  assert.deepEqual(peers.known(), [...nodes].sort())
  const [first = 0, second = 0] = raftIdsOf(nodes[0])
  const members = { voters: [first], votersOutgoing: [], learners: [second], learnersNext: [] }
  assert.deepEqual(peers.idsIn({ ...members, autoLeave: false }, nodes[0]), [first, second])
  assert.deepEqual(peers.idsIn({ ...members, autoLeave: false }, nodes[1]), [])
})

const log = silentLog

const isCorrupt = (error: unknown): boolean => isFault(error, 'storage/corrupt')

test('refuses to open an incarnation whose log was removed', async () => {
  const disk = new MemoryDisk()
  await saveRaftIncarnation(disk, { raftId: 7, hasLog: false })
  const incarnation = await loadRaftIncarnation(disk)
  await (await openRaftLog(incarnation, { disk, log })).close()
  const resumed = await loadRaftIncarnation(disk)
  assert.deepEqual(resumed, { raftId: 7, hasLog: true })
  await (await openRaftLog(resumed, { disk, log })).close()
  await clearRaftLog(disk)
  await assert.rejects(openRaftLog(await loadRaftIncarnation(disk), { disk, log }), isCorrupt)
})

test('fails if the Raft id file is missing, without falling back to the first id', async () => {
  const disk = new MemoryDisk()
  await (await openRaftLog({ raftId: 7, hasLog: false }, { disk, log })).close()
  await disk.remove('raft/id.json')
  await assert.rejects(loadRaftIncarnation(disk), /path="raft\/id.json".*--force-new-cluster/)
})

test('a new incarnation creates a new log', async () => {
  const disk = new MemoryDisk()
  await (await openRaftLog({ raftId: 7, hasLog: false }, { disk, log })).close()
  await saveRaftIncarnation(disk, { raftId: 8, hasLog: false })
  await clearRaftLog(disk)
  await (await openRaftLog(await loadRaftIncarnation(disk), { disk, log })).close()
  assert.deepEqual(await loadRaftIncarnation(disk), { raftId: 8, hasLog: true })
})
