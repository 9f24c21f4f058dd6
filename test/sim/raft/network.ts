import type { NodeId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import { raftProtocol } from '#mesh/node/consensus/raft-link.ts'
import type { Message } from '#mesh/raft/types.ts'
import { isRefused } from '#mesh/wire/frames.ts'
import { decodeRaftMessage } from '#mesh/wire/raft-message.ts'
import type { NetworkFaults, SentFrame } from '#test/support/fakes/memory-transport.ts'
import type { EventCounts } from '../seed-search.ts'

/** What a `FaultyNetwork` needs from the simulated world. */
export interface FaultyNetworkDeps {
  readonly random: Random
  readonly faultCounts: EventCounts
  readonly deliver: (to: NodeId, action: () => void) => void
  readonly onMessage: (from: NodeId, to: NodeId, message: Message) => void
}

/** Probabilities, out of 10,000 frames. */
export interface FrameFaultRates {
  readonly lossChance: number
  readonly duplicateChance: number
  readonly reorderChance: number
}

/** The background rates while faults are injected. */
export const normalFaultRates: FrameFaultRates = {
  lossChance: 30,
  duplicateChance: 40,
  reorderChance: 30,
}
/** The rates after the faults are healed. */
export const noFaultRates: FrameFaultRates = { lossChance: 0, duplicateChance: 0, reorderChance: 0 }

const baseDelayMs = 1
/** The maximum extra delay of a reordered frame. */
const maxReorderMs = 60
const snapshotDuplicateChance = 3000
/** The maximum extra delay of a duplicate. */
const maxDuplicateDelayMs = 12_000

/** Drops, delays, duplicates and blocks frames, and shows each Raft message to the checker. */
export class FaultyNetwork implements NetworkFaults {
  readonly #deps: FaultyNetworkDeps
  readonly #blocked = new Map<string, number>()
  readonly #slow = new Map<NodeId, number>()
  faultRates: FrameFaultRates = normalFaultRates

  constructor(deps: FaultyNetworkDeps) {
    this.#deps = deps
  }

  travel(from: NodeId, to: NodeId, sending: SentFrame | null): readonly number[] {
    const message = sending?.protocol === raftProtocol ? readMessage(sending.frame) : null
    if (message !== null) this.#deps.onMessage(from, to, message)
    const { random, faultCounts } = this.#deps
    const { lossChance, reorderChance } = this.faultRates
    const duplicateChance = this.#duplicateChance(message)
    const slowMs = Math.max(this.#slow.get(from) ?? 0, this.#slow.get(to) ?? 0)
    const delayMs = baseDelayMs + (slowMs === 0 ? 0 : random.below(slowMs))
    const roll = random.below(10_000)
    if (roll < lossChance) {
      faultCounts.count('frame lost')
      return []
    }
    if (roll < lossChance + duplicateChance) {
      faultCounts.count('frame duplicated')
      return [delayMs, delayMs + random.below(maxDuplicateDelayMs)]
    }
    if (roll < lossChance + duplicateChance + reorderChance) {
      faultCounts.count('frame out of order')
      return [delayMs + 1 + random.below(maxReorderMs)]
    }
    return [delayMs]
  }

  /** Snapshots are rare, so duplicate them more often to exercise stale snapshots. */
  #duplicateChance(message: Message | null): number {
    const { duplicateChance } = this.faultRates
    const isRare = message?.kind === 'snapshot' && duplicateChance > 0
    return isRare ? Math.max(duplicateChance, snapshotDuplicateChance) : duplicateChance
  }

  passes(from: NodeId, to: NodeId): boolean {
    return this.#blocked.size === 0 || !this.#blocked.has(from + to)
  }

  deliver(to: NodeId, action: () => void): void {
    this.#deps.deliver(to, action)
  }

  /** Blocks the directed links until the returned function is called. Blocks may overlap. */
  block(links: readonly (readonly [NodeId, NodeId])[]): () => void {
    const keys = links.map(([from, to]) => from + to)
    for (const key of keys) this.#blocked.set(key, (this.#blocked.get(key) ?? 0) + 1)
    return () => {
      for (const key of keys) {
        const left = (this.#blocked.get(key) ?? 0) - 1
        if (left > 0) this.#blocked.set(key, left)
        else this.#blocked.delete(key)
      }
    }
  }

  /** Delays the frames from and to these nodes by up to `ms`. */
  slowDown(nodes: readonly NodeId[], ms: number): () => void {
    for (const node of nodes) this.#slow.set(node, ms)
    return () => {
      for (const node of nodes) this.#slow.delete(node)
    }
  }

  heal(): void {
    this.#blocked.clear()
    this.#slow.clear()
    this.faultRates = noFaultRates
  }
}

const partHeaderBytes = 12

/**
 * Decodes a Raft frame. Returns null for a multi-part message, which the simulation never sends.
 */
function readMessage(frame: Uint8Array): Message | null {
  const message = decodeRaftMessage(frame.subarray(partHeaderBytes))
  return isRefused(message) ? null : message
}
