import { generateId } from '../../base/ids.ts'
import { MeshError } from '../../base/mesh-error.ts'
import type { NodeIdentity } from '../../identity/node-identity.ts'
import { emptyConfState } from '../../raft/tracker/configuration.ts'
import { RaftStorage } from '../../storage/raft-storage.ts'
import { encodeTransaction } from '../../wire/transaction.ts'
import type { MeshNodeDeps } from '../mesh-node-options.ts'
import { nextRaftId, raftIdOf, saveRaftIncarnation } from './raft-incarnation.ts'
import { StateMachine } from './state-machine.ts'

/**
 * The number of indexes that a recovery skips. The lost managers may have committed entries that
 * the survivor never received. Its new entries must have higher indexes than those.
 */
export const recoveryIndexGap = 1_000_000

/**
 * Implements `--force-new-cluster`: rewrites a surviving manager's log so that it is the only
 * manager. Every entry in its log is applied. It takes a new Raft id, so that it ignores messages
 * from the old group. It is safe to repeat after a crash.
 *
 * @throws MeshError `recovery/not-a-manager`, `recovery/no-state`, `recovery/too-often` or
 *   `recovery/refused`.
 */
export async function forceNewCluster(identity: NodeIdentity, deps: MeshNodeDeps): Promise<void> {
  const { disk, log, policy } = deps
  const self = identity.nodeId
  if (identity.role !== 'manager') throw new MeshError({ code: 'recovery/not-a-manager' })

  await using cleanup = new AsyncDisposableStack()
  const storage = await RaftStorage.open({ disk, log: log.child('raft'), mustExist: true })
  cleanup.defer(() => storage.close())
  const state = replayLog(storage)
  const former = policy.members(state.catalog).find(({ node }) => node === self)
  if (former === undefined) throw new MeshError({ code: 'recovery/no-state' })

  // Take the current id from the catalog, because the id file may be lost.
  const raftId = nextRaftId(self, former.raftId ?? raftIdOf(self))
  if (raftId === null) throw new MeshError({ code: 'recovery/too-often' })
  // Save the id first. With the new id and the old log, this node is not a member of any group.
  await saveRaftIncarnation(disk, { raftId, hasLog: true })

  // Apply the transaction that makes this node the only manager.
  const index = storage.lastIndex() + recoveryIndexGap
  const term = storage.initialState().hardState.term + 1
  const request = generateId(deps.random)
  const changes = policy.forceNewCluster(state.catalog, { node: self, raftId })
  const data = encodeTransaction({ request, atMs: deps.clock.nowMs(), changes })
  const { outcome } = state.apply({ term, index, kind: 'normal', data })
  if (outcome?.result.kind !== 'applied') throw new MeshError({ code: 'recovery/refused' })

  // Replace the log with a snapshot of the result, in which this node is the only voter.
  const confState = { ...emptyConfState, voters: [raftId] }
  const peers = policy.members(state.catalog).map(({ node }) => node)
  await storage.save({
    snapshot: { meta: { index, term, confState }, data: await state.encode(peers) },
    hardState: { term, vote: 0, commit: index },
    entries: [],
    mustSync: true,
  })
  log.warn({ index, term, raftId }, 'forced a new cluster: this node is the only manager')
}

/**
 * Applies the full log, including entries not known to be committed. They may have been
 * acknowledged by the lost leader, and the log is always a prefix of some leader's log.
 */
function replayLog(storage: RaftStorage): StateMachine {
  const state = new StateMachine()
  const snapshot = storage.snapshot()
  if (snapshot !== null) state.restore(snapshot.data)
  const from = (snapshot?.meta.index ?? 0) + 1
  const entries = storage.entries(from, storage.lastIndex() + 1, Infinity)
  if (typeof entries === 'string') return state
  for (const entry of entries) state.apply(entry)
  return state
}
