import type { Change, NewObject, Transaction } from '#mesh/catalog/types.ts'
import { bootstrapLog } from '#mesh/node/consensus/bootstrap-log.ts'
import { raftIdOf } from '#mesh/node/consensus/raft-incarnation.ts'
import { encodeConfChange } from '#mesh/raft/confchange/conf-change.ts'
import type { ConfChange, ConfChangeSingle, Entry } from '#mesh/raft/types.ts'
import type { RaftStorage } from '#mesh/storage/raft-storage.ts'
import { encodeTransaction } from '#mesh/wire/transaction.ts'
import { createNode, idOf } from '#test/mesh/node/consensus/consensus-cluster.ts'

/** The keys that the simulated clients read and write. */
export const registers: readonly string[] = ['k0', 'k1', 'k2']

/** Stores a register's value as a catalog object. */
export const registerObject = (key: string, value: string): NewObject => ({
  kind: 'service',
  id: key,
  claims: [],
  body: { value },
})

/** Bootstraps the cluster on the first machine. The first `managers` machines become managers. */
export async function bootstrapSimple(
  storage: RaftStorage,
  names: readonly string[],
  managers: number,
): Promise<void> {
  const [first = ''] = names
  // The log is not empty if the machine crashed after bootstrapping.
  if (storage.isEmpty) {
    await bootstrapLog(storage, idOf(first), bootstrapTransaction(names, managers))
  }
}

/**
 * Bootstraps the cluster in a joint configuration of the first three and the last three machines.
 * It is never left, so every election, commit and read needs both majorities.
 */
export async function bootstrapJoint(
  storage: RaftStorage,
  names: readonly string[],
): Promise<void> {
  if (!storage.isEmpty) return
  const change = (kind: ConfChangeSingle['kind'], at: number): ConfChangeSingle => ({
    kind,
    node: raftIdOf(idOf(names[at] ?? '')),
  })
  const steps: ConfChange[] = [0, 1, 2].map((at) => confChange('auto', [change('add-node', at)]))
  const both = [change('remove-node', 0), change('remove-node', 1)]
  both.push(change('add-node', 3), change('add-node', 4))
  steps.push(confChange('joint-explicit', both))
  const data = [
    ...steps.map((step) => ({ kind: 'conf-change-v2' as const, data: encodeConfChange(step) })),
    { kind: 'normal' as const, data: encodeTransaction(bootstrapTransaction(names, names.length)) },
  ]
  const entries = data.map((entry, at): Entry => ({ term: 1, index: at + 1, ...entry }))
  const hardState = { term: 1, vote: 0, commit: entries.length }
  await storage.save({ hardState, entries, snapshot: null, mustSync: true })
}

const confChange = (
  transition: ConfChange['transition'],
  changes: readonly ConfChangeSingle[],
): ConfChange => ({ transition, changes, context: new Uint8Array() })

function bootstrapTransaction(names: readonly string[], managers: number): Transaction {
  const nodes = names.map((name, at) => createNode(name, at < managers ? 'manager' : 'worker'))
  const services = registers.map((key): Change => ({
    kind: 'create',
    object: registerObject(key, 'first'),
  }))
  return { request: 'bootstrap', atMs: 1, changes: [...nodes, ...services] }
}
