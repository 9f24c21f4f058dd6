import type { NodeId } from '../base/ids.ts'
import type { BroadcastQueue } from './broadcast-queue.ts'
import { toMember, type MemberEntry } from './member-table.ts'
import type {
  MembershipEffect,
  MessageBody,
  MemberUpdate,
  MessageSender,
  SwimMessage,
} from './message.ts'

/** Encoded sizes in bytes. The codec supplies them, so that this folder does not depend on it. */
export interface WireSizes {
  messageBytes(message: SwimMessage): number
  /** Includes the separator from the next update. */
  updateBytes(update: MemberUpdate): number
}

/** Where a message goes, and whether over UDP (`datagram`) or TCP (`stream`). */
export type Recipient =
  | { readonly over: 'datagram'; readonly address: string; readonly member: NodeId | null }
  | { readonly over: 'stream'; readonly member: NodeId }

export interface EffectQueueDeps {
  readonly sender: () => MessageSender
  readonly broadcasts: BroadcastQueue
  readonly sizes: WireSizes
  readonly maxPayloadBytes: number
  /** How many times an update is transmitted before it is dropped. */
  readonly retransmitLimit: () => number
}

/**
 * Collects the effects of one membership step, and piggybacks queued updates on every outgoing
 * message.
 */
export class EffectQueue {
  readonly #deps: EffectQueueDeps
  #effects: MembershipEffect[] = []

  constructor(deps: EffectQueueDeps) {
    this.#deps = deps
  }

  /**
   * Queues a message for sending, with as many piggybacked updates as fit.
   *
   * @param priority - Updates that this recipient needs now. They go before the queued updates.
   */
  send(to: Recipient, body: MessageBody, priority: readonly MemberUpdate[] = []): void {
    const { sender, broadcasts, sizes, maxPayloadBytes, retransmitLimit } = this.#deps
    const bare: SwimMessage = { ...body, sender: sender(), updates: [] }
    let message = bare
    // Measuring a message encodes it, which an idle member can spare.
    if (priority.length > 0 || broadcasts.length > 0) {
      const budgetBytes = maxPayloadBytes - sizes.messageBytes(bare)
      message = { ...bare, updates: broadcasts.take(budgetBytes, priority, retransmitLimit()) }
    }
    if (to.over === 'stream') {
      this.#effects.push({ kind: 'send-by-stream', to: to.member, message })
    } else {
      this.#effects.push({ kind: 'send', to: to.address, message, member: to.member })
    }
  }

  emitMemberChanged(entry: MemberEntry): void {
    this.#effects.push({ kind: 'member-changed', member: toMember(entry) })
  }

  emitRelayedAck(node: NodeId): void {
    this.#effects.push({ kind: 'relayed-ack', node })
  }

  emitForgedUpdate(node: NodeId): void {
    this.#effects.push({ kind: 'forged-update', node })
  }

  emitDuplicateIdentity(address: string): void {
    this.#effects.push({ kind: 'duplicate-identity', address })
  }

  /** Returns the collected effects in order, and empties the queue. */
  drain(): MembershipEffect[] {
    const effects = this.#effects
    this.#effects = []
    return effects
  }
}

/** Addresses a member over UDP. */
export const byDatagram = ({ id, meta }: MemberEntry): Recipient => ({
  over: 'datagram',
  address: meta.gossipAddress,
  member: id,
})

/** Addresses a member over TCP. */
export const byStream = ({ id }: MemberEntry): Recipient => ({ over: 'stream', member: id })

/** Addresses a member over UDP, or over TCP if UDP is blocked. */
export const byBestPath = (entry: MemberEntry): Recipient =>
  entry.isUdpBlocked ? byStream(entry) : byDatagram(entry)
