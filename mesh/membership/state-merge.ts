import { assert } from '../base/assert.ts'
import type { NodeId } from '../base/ids.ts'
import type { Random } from '../base/random.ts'
import type { BroadcastQueue } from './broadcast-queue.ts'
import type { EffectQueue } from './effect-queue.ts'
import {
  isSameMeta,
  toStatement,
  type MemberEntry,
  type MemberTable,
  type RemovedNodes,
} from './member-table.ts'
import {
  isStatement,
  type Accusation,
  type MemberStatement,
  type MemberUpdate,
  type Seed,
} from './message.ts'
import type { MembershipOptions } from './options.ts'
import { statementText, type MemberSigner } from './signatures.ts'
import type { MemberMeta, MemberState } from './types.ts'

export interface StateMergeDeps {
  readonly self: NodeId
  readonly table: MemberTable
  readonly broadcasts: BroadcastQueue
  readonly removed: RemovedNodes
  readonly effects: EffectQueue
  readonly random: Random
  readonly signer: MemberSigner
  readonly options: MembershipOptions
  /**
   * Returns the highest incarnation that is accepted in an update. See
   * `MembershipDeps.maxIncarnation`.
   */
  readonly maxIncarnation: () => number
  /** Called when another member considers this node suspect or dead. This node may be slow. */
  readonly onSuspected: () => void
  /** Called when an update places this node at another address: an earlier run, or a duplicate. */
  readonly onAddressConflict: (address: string) => void
}

/**
 * Least time between two local health penalties for being accused. It bounds how far false
 * accusations can slow down this node's own probes.
 */
const minPenaltyIntervalMs = 1000

/**
 * Applies member updates to the table by SWIM's precedence rules (SWIM §4.2), and refutes false
 * updates about this node. Every update that changes the table is queued for gossip.
 *
 * Unlike in SWIM, other nodes are not trusted. A statement needs its member's signature, which is
 * verified only if it would change something. An accusation only makes this node check the member.
 */
export class StateMerge {
  readonly #deps: StateMergeDeps
  #penalizedAtMs = Number.NEGATIVE_INFINITY

  constructor(deps: StateMergeDeps) {
    this.#deps = deps
  }

  /** Sets this node's own entry and gossips it as alive. */
  announce(meta: MemberMeta, incarnation: number): void {
    const { self, table, broadcasts, effects, signer } = this.#deps
    const signature = signer.sign(statementText({ kind: 'alive', node: self, incarnation, meta }))
    const entry = table.get(self) ?? table.add({ id: self, incarnation, meta, signature }, 0)
    assert(entry !== null, 'the member table has capacity for this node')
    Object.assign(entry, { incarnation, meta, signature })
    broadcasts.add(toStatement(entry))
    effects.emitMemberChanged(entry)
  }

  selfEntry(): MemberEntry {
    const entry = this.#deps.table.get(this.#deps.self)
    assert(entry !== undefined, 'the member table contains this node')
    return entry
  }

  /** Marks this node as left. It refutes nothing afterwards. */
  leave(nowMs: number): MemberStatement {
    const entry = this.selfEntry()
    this.#setState(entry, 'left', nowMs)
    entry.signature = this.#deps.signer.sign(statementText(toStatement(entry)))
    this.#deps.broadcasts.add(toStatement(entry))
    return toStatement(entry)
  }

  /** Adds a member from the catalog, unless it is known. Seeds are not gossiped. */
  addSeed({ id, meta }: Seed, nowMs: number): void {
    const { table, effects } = this.#deps
    if (table.get(id) !== undefined) return
    const added = table.add({ id, incarnation: 0, meta, signature: '' }, nowMs)
    if (added !== null) effects.emitMemberChanged(added)
  }

  /**
   * Applies the updates of one message. It stops at a forged one, so that a message costs at most
   * one failed verification.
   *
   * @returns Whether the sender lacks the current statement of this node.
   */
  apply(updates: readonly MemberUpdate[], nowMs: number): boolean {
    const { self, removed, table, effects, maxIncarnation } = this.#deps
    let isSenderBehind = false
    for (const update of updates) {
      if (removed.has(update.node) || update.incarnation > maxIncarnation()) continue
      const known = table.get(update.node)
      if (!isStatement(update)) {
        if (update.node === self) isSenderBehind = this.#refute(update, nowMs) || isSenderBehind
        else if (known !== undefined) this.#applyAccusation(update, known, nowMs)
      } else if (!isNews(update, known, self)) {
        isSenderBehind ||= update.node === self && update.incarnation < this.selfEntry().incarnation
      } else if (!this.#isAuthentic(update)) {
        // The key of a node that has just joined may be missing. It comes with its seed.
        if (known === undefined) continue
        effects.emitForgedUpdate(update.node)
        break
      } else if (update.node === self) {
        isSenderBehind = this.#refute(update, nowMs) || isSenderBehind
      } else {
        this.#applyStatement(update, known, updates, nowMs)
      }
    }
    return isSenderBehind
  }

  /** Records that this node's own probe of a member has failed. */
  suspect(entry: MemberEntry, nowMs: number): void {
    const { id: node, incarnation } = entry
    this.#applyAccusation({ kind: 'suspect', node, incarnation, by: this.#deps.self }, entry, nowMs)
    this.finishCheck(entry)
  }

  /**
   * Ends this node's check of a suspect, which has not answered it either, and reports the member
   * as suspect to watchers.
   */
  finishCheck(entry: MemberEntry): void {
    if (entry.check === 'done') return
    entry.check = 'done'
    this.#deps.effects.emitMemberChanged(entry)
  }

  /** Records that a suspicion has timed out at this node. Nothing else makes a member dead. */
  declareDead(entry: MemberEntry, nowMs: number): void {
    const { id: node, incarnation } = entry
    this.#deps.broadcasts.add({ kind: 'dead', node, incarnation, by: this.#deps.self })
    this.#setState(entry, 'dead', nowMs)
  }

  /**
   * The time between two probes of a suspect by this node. It grows with the cluster, so that the
   * total rate stays constant.
   */
  suspectProbePeriodMs(): number {
    const { options, table } = this.#deps
    return options.probePeriodMs * Math.max(1, table.activeCount / options.suspectProbers)
  }

  #isAuthentic(statement: MemberStatement): boolean {
    const { node, signature } = statement
    return this.#deps.signer.isSignedBy(node, statementText(statement), signature)
  }

  /**
   * Handles an accusation of this node, or a statement of another run of it. Returns whether the
   * sender should get the current statement.
   */
  #refute(update: MemberUpdate, nowMs: number): boolean {
    const { onSuspected, onAddressConflict } = this.#deps
    const entry = this.selfEntry()
    if (entry.state === 'left') return false
    if (update.incarnation < entry.incarnation) return true
    if (isStatement(update)) {
      const address = update.meta.gossipAddress
      if (update.kind === 'alive' && address !== entry.meta.gossipAddress) {
        onAddressConflict(address)
      }
    } else if (update.incarnation > entry.incarnation) {
      return false
    } else if (nowMs - this.#penalizedAtMs >= minPenaltyIntervalMs) {
      this.#penalizedAtMs = nowMs
      onSuspected()
    }
    this.announce(entry.meta, update.incarnation + 1)
    return true
  }

  /**
   * Stores a member's verified statement in the table, and queues it for gossip.
   *
   * @param batch - All updates of the same message.
   */
  #applyStatement(
    statement: MemberStatement,
    known: MemberEntry | undefined,
    batch: readonly MemberUpdate[],
    nowMs: number,
  ): void {
    const { kind, node: id, incarnation, meta, signature } = statement
    if (known === undefined && kind === 'left') return
    const entry = known ?? this.#deps.table.add({ id, incarnation, meta, signature }, nowMs)
    if (entry === null) return
    Object.assign(entry, { incarnation, meta, signature })
    // This node found the member dead before it had its last statement, and the sender agrees.
    const staysDead =
      entry.state === 'dead' &&
      kind === 'alive' &&
      batch.some((it) => it.kind === 'dead' && it.node === id && it.incarnation === incarnation)
    if (!staysDead) this.#deps.broadcasts.add(statement)
    this.#setState(entry, staysDead ? 'dead' : kind, nowMs)
  }

  #applyAccusation({ kind, incarnation, by }: Accusation, known: MemberEntry, nowMs: number): void {
    if (incarnation < known.incarnation || known.state === 'dead' || known.state === 'left') return
    const { random, broadcasts, table, options, self } = this.#deps
    if (known.state === 'alive') {
      // In a small cluster all members probe the suspect at once. In a large one they are staggered.
      const spreadMs = table.activeCount <= options.suspectProbers ? 0 : this.suspectProbePeriodMs()
      known.nextProbeMs = nowMs + (by === self ? 0 : random.below(Math.floor(spreadMs) + 1))
      Object.assign(known, { state: 'suspect', sinceMs: nowMs, check: 'due' })
    }
    known.isReportedDead ||= kind === 'dead'
    // Each confirmation shortens the timeout. Those beyond the expected number are not gossiped.
    if (known.suspectedBy.has(by) || known.suspectedBy.size > options.expectedConfirmations) return
    known.suspectedBy.add(by)
    // Only a signed incarnation is passed on, so that the member can always refute it.
    broadcasts.add({ kind: 'suspect', node: known.id, incarnation: known.incarnation, by })
  }

  #setState(entry: MemberEntry, state: Exclude<MemberState, 'suspect'>, nowMs: number): void {
    if (state !== entry.state) entry.sinceMs = nowMs
    entry.state = state
    entry.check = 'done'
    entry.isReportedDead = false
    entry.suspectedBy.clear()
    if (state === 'alive') {
      entry.isPingLost = false
      entry.isRedialRefused = false
    } else {
      entry.missedUdpAcks = 0
      entry.isUdpBlocked = false
    }
    this.#deps.effects.emitMemberChanged(entry)
  }
}

/** Whether a statement would change something if it is authentic. */
function isNews(statement: MemberStatement, known: MemberEntry | undefined, self: NodeId): boolean {
  const { kind, node, incarnation, meta } = statement
  // A seed is sent only to its own member, to ask for its statement.
  if (incarnation === 0) return false
  if (known === undefined) return true
  if (incarnation !== known.incarnation) return incarnation > known.incarnation
  if (kind === 'left') return known.state !== 'left'
  return node === self && !isSameMeta(meta, known.meta)
}
