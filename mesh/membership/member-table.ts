import type { NodeId } from '../base/ids.ts'
import { shuffled, type Random } from '../base/random.ts'
import type { Accusation, MemberStatement, MemberUpdate } from './message.ts'
import type { Member, MemberMeta, MemberState } from './types.ts'

/** The local state of one member: the gossiped fields, and what this node's own probes found. */
export interface MemberEntry {
  readonly id: NodeId
  state: MemberState
  incarnation: number
  meta: MemberMeta
  /** The signature of the member's last statement, which `toStatement` rebuilds. */
  signature: string
  sinceMs: number
  /** Monotonic time of the last proof that messages travel in both directions. */
  lastAckMs: number
  /**
   * Whether a ping from the member has counted in place of a probe. `lastAckMs` is then the time of
   * that ping, and not of an ack.
   */
  isProbeWaived: boolean
  /**
   * How far this node has checked a suspicion of other nodes. Until it is `done`, the member is
   * reported as alive.
   */
  check: 'due' | 'pinged' | 'done'
  /** Another node has declared this suspect dead. */
  isReportedDead: boolean
  /** The nodes that suspect the current incarnation. Empty unless the state is `suspect`. */
  readonly suspectedBy: Set<NodeId>
  /** Monotonic time at which a suspect is probed again. */
  nextProbeMs: number
  /**
   * Earliest monotonic time at which the member may get another message that only corrects its
   * outdated state.
   */
  nextCorrectionMs: number
  /** Whether the last probe failed. Cleared by the next ack, like `isRedialRefused`. */
  isPingLost: boolean
  /** Whether a TCP redial got `ECONNREFUSED`, which means that the process is gone. */
  isRedialRefused: boolean
  /** Consecutive probes that were acked over TCP but not over UDP. */
  missedUdpAcks: number
  isUdpBlocked: boolean
}

/**
 * All known members, including this node. When the table is full, a new member replaces the one
 * that has been dead or left for longest.
 */
export class MemberTable {
  readonly #capacity: number
  readonly #entries = new Map<NodeId, MemberEntry>()

  constructor(capacity: number) {
    this.#capacity = capacity
  }

  get(id: NodeId): MemberEntry | undefined {
    return this.#entries.get(id)
  }

  all(): MemberEntry[] {
    return [...this.#entries.values()]
  }

  inState(...states: readonly MemberState[]): MemberEntry[] {
    return this.all().filter(({ state }) => states.includes(state))
  }

  /** The number of members that are alive or suspect. */
  get activeCount(): number {
    let count = 0
    for (const { state } of this.#entries.values()) {
      if (state === 'alive' || state === 'suspect') count++
    }
    return count
  }

  /** Returns at most `count` alive members in random order, none of them in `except`. */
  pickRandom(count: number, except: readonly NodeId[], random: Random): MemberEntry[] {
    const alive = this.inState('alive').filter(({ id }) => !except.includes(id))
    return shuffled(alive, random).slice(0, count)
  }

  /** Adds an alive member. Returns null if the table is full of alive and suspect members. */
  add(
    member: Pick<MemberEntry, 'id' | 'incarnation' | 'meta' | 'signature'>,
    nowMs: number,
  ): MemberEntry | null {
    if (this.#entries.size >= this.#capacity && !this.#evictInactive()) return null
    const entry: MemberEntry = {
      ...member,
      state: 'alive',
      sinceMs: nowMs,
      lastAckMs: Number.NEGATIVE_INFINITY,
      isProbeWaived: false,
      check: 'done',
      isReportedDead: false,
      suspectedBy: new Set(),
      nextProbeMs: nowMs,
      nextCorrectionMs: nowMs,
      isPingLost: false,
      isRedialRefused: false,
      missedUdpAcks: 0,
      isUdpBlocked: false,
    }
    this.#entries.set(member.id, entry)
    return entry
  }

  remove(id: NodeId): void {
    this.#entries.delete(id)
  }

  #evictInactive(): boolean {
    const oldest = this.inState('dead', 'left').toSorted((a, b) => a.sinceMs - b.sinceMs)[0]
    if (oldest === undefined) return false
    return this.#entries.delete(oldest.id)
  }
}

/** Returns a snapshot of the entry's public fields. */
export function toMember(entry: MemberEntry): Member {
  const { id, incarnation, meta, sinceMs, isUdpBlocked } = entry
  const state = entry.check === 'done' ? entry.state : 'alive'
  return { id, state, incarnation, meta, sinceMs, isUdpBlocked }
}

/** Returns what the member last said about itself. */
export function toStatement(entry: MemberEntry): MemberStatement {
  const { id: node, state, incarnation, meta, signature } = entry
  return { kind: state === 'left' ? 'left' : 'alive', node, incarnation, meta, signature }
}

/** Returns the update that the member must refute, if it is suspect or dead. */
export function toAccusations(entry: MemberEntry, self: NodeId): Accusation[] {
  const { id: node, state, incarnation, suspectedBy } = entry
  const [by = self] = suspectedBy
  return state === 'suspect' || state === 'dead' ? [{ kind: state, node, incarnation, by }] : []
}

/** Returns the updates that describe the entry's current state. */
export const toUpdates = (entry: MemberEntry, self: NodeId): MemberUpdate[] => [
  toStatement(entry),
  ...toAccusations(entry, self),
]

/** Compares two metadata values field by field. */
export const isSameMeta = (left: MemberMeta, right: MemberMeta): boolean =>
  left.name === right.name &&
  left.gossipAddress === right.gossipAddress &&
  left.controlAddress === right.controlAddress &&
  left.dataPathAddress === right.dataPathAddress

/**
 * Ids of nodes that were removed from the cluster. Gossip about them is ignored, so that a late
 * update cannot bring them back.
 *
 * At capacity the oldest id is dropped, long after gossip about it has ended.
 */
export class RemovedNodes {
  readonly #capacity: number
  readonly #nodes = new Set<NodeId>()

  constructor(capacity: number) {
    this.#capacity = capacity
  }

  has(node: NodeId): boolean {
    return this.#nodes.has(node)
  }

  add(node: NodeId): void {
    this.#nodes.delete(node)
    this.#nodes.add(node)
    const [oldest] = this.#nodes
    if (oldest !== undefined && this.#nodes.size > this.#capacity) this.#nodes.delete(oldest)
  }

  delete(node: NodeId): void {
    this.#nodes.delete(node)
  }
}
