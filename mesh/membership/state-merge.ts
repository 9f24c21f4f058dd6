import { assert, unreachable } from '../base/assert.ts'
import type { NodeId } from '../base/ids.ts'
import type { Random } from '../base/random.ts'
import type { BroadcastQueue } from './broadcast-queue.ts'
import type { EffectQueue } from './effect-queue.ts'
import {
  isSameMeta,
  type MemberEntry,
  type MemberTable,
  type RemovedNodes,
} from './member-table.ts'
import type { MemberUpdate } from './message.ts'
import type { MembershipOptions } from './options.ts'
import { stateRank } from './push-pull.ts'
import type { MemberMeta, MemberState } from './types.ts'

export interface StateMergeDeps {
  readonly self: NodeId
  readonly table: MemberTable
  readonly broadcasts: BroadcastQueue
  readonly removed: RemovedNodes
  readonly effects: EffectQueue
  readonly random: Random
  readonly options: MembershipOptions
  /** See `MembershipDeps.maxIncarnation`. */
  readonly maxIncarnation: () => number
  /** Called when another member considers this node suspect or dead. This node may be slow. */
  readonly onSuspected: () => void
  /** Called when an update places this node at another address: an earlier run, or a duplicate. */
  readonly onAddressConflict: (address: string) => void
}

type UpdateOf<Kind extends MemberUpdate['kind']> = Extract<MemberUpdate, { readonly kind: Kind }>

/**
 * Applies member updates to the table by SWIM's precedence rules (SWIM §4.2), and refutes false
 * updates about this node. Every update that changes the table is queued for gossip.
 */
export class StateMerge {
  readonly #deps: StateMergeDeps
  #wasRefuted = false

  constructor(deps: StateMergeDeps) {
    this.#deps = deps
  }

  /** Sets this node's own entry and gossips it as alive. */
  announce(meta: MemberMeta, incarnation: number): void {
    const { self, table, broadcasts, effects } = this.#deps
    const known = table.get(self)
    const entry = known ?? table.add({ id: self, incarnation, meta }, 0)
    assert(entry !== null, 'the member table has capacity for this node')
    entry.incarnation = incarnation
    entry.meta = meta
    broadcasts.add({ kind: 'alive', node: self, incarnation, meta })
    effects.emitMemberChanged(entry)
  }

  selfEntry(): MemberEntry {
    const entry = this.#deps.table.get(this.#deps.self)
    assert(entry !== undefined, 'the member table contains this node')
    return entry
  }

  /** Marks this node as left. It refutes nothing afterwards. */
  leave(nowMs: number): MemberEntry {
    const entry = this.selfEntry()
    this.#deps.broadcasts.add({ kind: 'left', node: entry.id, incarnation: entry.incarnation })
    this.#setState(entry, 'left', nowMs)
    return entry
  }

  /** Returns whether an update was refuted since the last call. */
  takeRefuted(): boolean {
    const wasRefuted = this.#wasRefuted
    this.#wasRefuted = false
    return wasRefuted
  }

  apply(update: MemberUpdate, nowMs: number): void {
    const { self, removed, table, maxIncarnation } = this.#deps
    if (removed.has(update.node) || update.incarnation > maxIncarnation()) return
    const entry = table.get(update.node)
    if (update.node === self) return this.#refute(update)
    switch (update.kind) {
      case 'alive':
        return this.#applyAlive(update, entry, nowMs)
      case 'suspect':
        return this.#applySuspect(update, entry, nowMs)
      case 'dead':
      case 'left':
        return this.#applyDeadOrLeft(update, entry, nowMs)
      default:
        return unreachable(update)
    }
  }

  /**
   * The time between two probes of a suspect by this node. It grows with the cluster, so that the
   * total rate stays constant.
   */
  suspectProbePeriodMs(): number {
    const { options, table } = this.#deps
    return options.probePeriodMs * Math.max(1, table.activeCount / options.suspectProbers)
  }

  #refute(update: MemberUpdate): void {
    const { onSuspected, onAddressConflict } = this.#deps
    const entry = this.selfEntry()
    if (entry.state === 'left' || update.incarnation < entry.incarnation) return
    const isAlive = update.kind === 'alive'
    const isCurrent = isAlive && update.incarnation === entry.incarnation
    if (isCurrent && isSameMeta(update.meta, entry.meta)) return
    if (!isAlive) onSuspected()
    if (isAlive && update.meta.gossipAddress !== entry.meta.gossipAddress) {
      onAddressConflict(update.meta.gossipAddress)
    }
    this.#wasRefuted = true
    this.announce(entry.meta, update.incarnation + 1)
  }

  #applyAlive(update: UpdateOf<'alive'>, known: MemberEntry | undefined, nowMs: number): void {
    const { table, effects, broadcasts } = this.#deps
    const { node: id, incarnation, meta } = update
    if (known === undefined) {
      const added = table.add({ id, incarnation, meta }, nowMs)
      if (added === null) return
      // A seed comes from the catalog. Only state that the member announced itself is gossiped.
      if (incarnation > 0) broadcasts.add(update)
      return effects.emitMemberChanged(added)
    }
    if (incarnation <= known.incarnation) return
    known.incarnation = incarnation
    known.meta = meta
    broadcasts.add(update)
    this.#setState(known, 'alive', nowMs)
  }

  #applySuspect(update: UpdateOf<'suspect'>, known: MemberEntry | undefined, nowMs: number): void {
    if (known === undefined || update.incarnation < known.incarnation) return
    const isNewer = update.incarnation > known.incarnation
    if (known.state === 'suspect' && !isNewer) return this.#confirm(update, known)
    if (known.state !== 'alive' && !isNewer) return
    const { random, broadcasts, table, options, self } = this.#deps
    known.incarnation = update.incarnation
    known.suspectedBy.clear()
    known.suspectedBy.add(update.by)
    // In a small cluster all members probe the suspect at once. In a large one they are staggered.
    const spreadMs = table.activeCount <= options.suspectProbers ? 0 : this.suspectProbePeriodMs()
    known.nextProbeMs = nowMs + (update.by === self ? 0 : random.below(Math.floor(spreadMs) + 1))
    broadcasts.add(update)
    this.#setState(known, 'suspect', nowMs)
  }

  /**
   * Each confirmation shortens the suspicion timeout. Those beyond the expected number are not
   * gossiped.
   */
  #confirm(update: UpdateOf<'suspect'>, known: MemberEntry): void {
    const { options, broadcasts } = this.#deps
    if (known.suspectedBy.has(update.by)) return
    if (known.suspectedBy.size > options.expectedConfirmations) return
    known.suspectedBy.add(update.by)
    broadcasts.add(update)
  }

  #applyDeadOrLeft(
    update: UpdateOf<'dead' | 'left'>,
    known: MemberEntry | undefined,
    nowMs: number,
  ): void {
    if (known === undefined || update.incarnation < known.incarnation) return
    const isNewer = update.incarnation > known.incarnation
    if (!isNewer && stateRank[update.kind] <= stateRank[known.state]) return
    known.incarnation = update.incarnation
    this.#deps.broadcasts.add(update)
    this.#setState(known, update.kind, nowMs)
  }

  #setState(entry: MemberEntry, state: MemberState, nowMs: number): void {
    if (state !== entry.state || state === 'suspect') entry.sinceMs = nowMs
    entry.state = state
    if (state !== 'suspect') entry.suspectedBy.clear()
    if (state === 'alive') {
      entry.isPingLost = false
      entry.isRedialRefused = false
    }
    if (state === 'dead' || state === 'left') {
      entry.missedUdpAcks = 0
      entry.isUdpBlocked = false
    }
    this.#deps.effects.emitMemberChanged(entry)
  }
}
