import { assert } from '../../base/assert.ts'
import type { NodeId } from '../../base/ids.ts'
import type { Transaction } from '../../catalog/types.ts'
import { encodeConfChange } from '../../raft/confchange/conf-change.ts'
import type { Entry } from '../../raft/types.ts'
import type { RaftStorage } from '../../storage/raft-storage.ts'
import { encodeTransaction } from '../../wire/transaction.ts'
import { raftIdOf } from './raft-incarnation.ts'

/**
 * Writes the first two entries of a new cluster's log, already committed. The first makes this node
 * the only voter, and the second holds the bootstrap transaction. Managers that join later start
 * with an empty log.
 */
export async function bootstrapLog(
  storage: RaftStorage,
  self: NodeId,
  transaction: Transaction,
): Promise<void> {
  assert(storage.isEmpty, 'bootstrapping requires an empty log')
  const change = encodeConfChange({
    transition: 'auto',
    changes: [{ kind: 'add-node', node: raftIdOf(self) }],
    context: new TextEncoder().encode(self),
  })
  const entries: Entry[] = [
    { term: 1, index: 1, kind: 'conf-change-v2', data: change },
    { term: 1, index: 2, kind: 'normal', data: encodeTransaction(transaction) },
  ]
  const hardState = { term: 1, vote: 0, commit: 2 }
  await storage.save({ hardState, entries, snapshot: null, mustSync: true })
}
