import type { NodeId } from '../../mesh/base/ids.ts'

/**
 * What a leader remembers from pass to pass. Nothing of it is agreed: a new leader starts without,
 * and at worst waits once more.
 */
export interface LeaderState {
  /** Since when nodes are not alive. */
  readonly absentSinceMs: ReadonlyMap<NodeId, number>
  /** Since when the engine or the data path of nodes is unusable. */
  readonly unhealthySinceMs: ReadonlyMap<NodeId, number>
  /** Lost nodes whose tasks were given up; until they are alive and healthy again. */
  readonly givenUp: ReadonlySet<NodeId>
  /** When nodes were given up in the last minute: the budget. */
  readonly givenUpAtMs: readonly number[]
}

export const emptyMemory: LeaderState = {
  absentSinceMs: new Map(),
  unhealthySinceMs: new Map(),
  givenUp: new Set(),
  givenUpAtMs: [],
}
