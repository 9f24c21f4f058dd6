import { unreachable } from '../base/assert.ts'
import type { NodeId } from '../base/ids.ts'
import type { EffectQueue, Recipient } from './effect-queue.ts'
import type { LocalHealth } from './local-health.ts'
import {
  toStatement,
  toUpdates,
  type MemberEntry,
  type MemberTable,
  type RemovedNodes,
} from './member-table.ts'
import { isStatement, type MemberUpdate, type SwimMessage } from './message.ts'
import type { MembershipOptions } from './options.ts'
import type { Prober } from './prober.ts'
import { duplicateAckText, relayedAckText, type MemberSigner } from './signatures.ts'
import type { StateMerge } from './state-merge.ts'

export interface MessageHandlerDeps {
  readonly self: NodeId
  readonly table: MemberTable
  readonly removed: RemovedNodes
  readonly prober: Prober
  readonly merge: StateMerge
  readonly effects: EffectQueue
  readonly signer: MemberSigner
  readonly health: LocalHealth
  readonly options: MembershipOptions
}

/**
 * Handles an incoming SWIM message: merges its piggybacked updates, and replies to pings and ping
 * requests.
 */
export class MessageHandler {
  readonly #deps: MessageHandlerDeps
  /** The outstanding challenge ping, or null. */
  #challenge: { readonly address: string; readonly seq: number } | null = null

  constructor(deps: MessageHandlerDeps) {
    this.#deps = deps
  }

  /**
   * Merges a message's updates, answers it, and corrects the sender if its state is outdated.
   *
   * @param replyTo - The path on which the message arrived.
   */
  receive(message: SwimMessage, replyTo: Recipient, nowMs: number): void {
    const { sender } = message
    if (sender.id === this.#deps.self) return this.#receiveFromDuplicate(message, replyTo)
    if (this.#deps.removed.has(sender.id)) return
    const { merge, effects } = this.#deps
    const isSenderBehind = merge.apply(message.updates, nowMs)
    const corrections = this.#correctionsFor(message)
    if (isSenderBehind) corrections.unshift(toStatement(merge.selfEntry()))
    if (message.kind === 'ping' && message.target === this.#deps.self) {
      return this.#ack(message, replyTo, corrections, nowMs)
    }
    this.#dispatch(message, replyTo, nowMs)
    if (corrections.length > 0 && this.#mayCorrect(sender.id, nowMs)) {
      effects.send(replyTo, { kind: 'gossip' }, corrections)
    }
  }

  /**
   * Whether a correction may be sent to the member now. In a slow cluster, each member gets one per
   * probe period: a slow member reads a backlog of outdated messages, and each correction can cause
   * another.
   */
  #mayCorrect(member: NodeId, nowMs: number): boolean {
    const { table, health, options } = this.#deps
    const entry = table.get(member)
    if (entry === undefined || health.latencyFactor === 1) return true
    if (nowMs < entry.nextCorrectionMs) return false
    entry.nextCorrectionMs = nowMs + options.probePeriodMs * health.latencyFactor
    return true
  }

  #ack(
    { seq, sender, request }: Extract<SwimMessage, { readonly kind: 'ping' }>,
    replyTo: Recipient,
    corrections: readonly MemberUpdate[],
    nowMs: number,
  ): void {
    const { self, table, effects, signer } = this.#deps
    // A healthy sender receives acks, so messages reach it. Its ping counts as a probe of it, but
    // only once between two acks, because another member could have sent it.
    const entry = table.get(sender.id)
    if (sender.health === 0 && entry?.isUdpBlocked === false && !entry.isProbeWaived) {
      entry.lastAckMs = nowMs
      entry.isProbeWaived = true
    }
    const proof = request && { proof: signer.sign(relayedAckText(request.requester, request.seq)) }
    effects.send(replyTo, { kind: 'ack', seq, subject: self, ...proof }, corrections)
  }

  #dispatch(message: SwimMessage, replyTo: Recipient, nowMs: number): void {
    const { prober } = this.#deps
    switch (message.kind) {
      case 'ping-request':
        return prober.relay(replyTo, { ...message, requester: message.sender.id }, nowMs)
      case 'ack':
        return this.#recordAck(prober.onAck(message, replyTo.over, nowMs), replyTo, nowMs)
      case 'nack':
        return prober.onNack(message.seq, message.subject)
      case 'ping':
      case 'gossip':
        return
      default:
        return unreachable(message)
    }
  }

  #recordAck(entry: MemberEntry | null, replyTo: Recipient, nowMs: number): void {
    if (entry === null) return
    // After an ack over TCP only, the member is probed again soon, until UDP counts as blocked.
    const isDirectStream = replyTo.over === 'stream' && replyTo.member === entry.id
    if (!isDirectStream || entry.isUdpBlocked) entry.lastAckMs = nowMs
    entry.isProbeWaived = false
    entry.isPingLost = false
    entry.isRedialRefused = false
  }

  /**
   * Returns what this node knows of the sender, if that is wrong: it is not considered alive, or
   * has another incarnation. The sender then refutes it, or replies with its current statement.
   */
  #correctionsFor({ sender, updates }: SwimMessage): MemberUpdate[] {
    const entry = this.#deps.table.get(sender.id)
    if (entry === undefined) return []
    if (entry.state === 'alive' && entry.incarnation === sender.incarnation) return []
    // To ask again for a statement that was refused would never end.
    const wasRefused = updates.some(
      (it) => isStatement(it) && it.node === sender.id && it.incarnation > entry.incarnation,
    )
    return wasRefused ? [] : toUpdates(entry, this.#deps.self)
  }

  /** Pings `address` under this node's own id, to find out whether a duplicate runs there. */
  challenge(address: string): void {
    this.#challenge = { address, seq: this.#deps.prober.challenge(address) }
  }

  /**
   * Handles a message with this node's own id. Only a signed ack to the challenge proves a
   * duplicate: an earlier run cannot reply, another member lacks the key, and this process would
   * sign its own address.
   */
  #receiveFromDuplicate(message: SwimMessage, replyTo: Recipient): void {
    const { self, merge, effects, signer } = this.#deps
    const ownAddress = merge.selfEntry().meta.gossipAddress
    if (message.kind === 'ping' && message.target === self) {
      const proof = signer.sign(duplicateAckText(ownAddress, message.seq))
      effects.send(replyTo, { kind: 'ack', seq: message.seq, subject: self, proof })
    }
    if (message.kind !== 'ack' || message.seq !== this.#challenge?.seq) return
    const { address, seq } = this.#challenge
    if (address === ownAddress) return
    if (!signer.isSignedBy(self, duplicateAckText(address, seq), message.proof ?? '')) return
    this.#challenge = null
    effects.emitDuplicateIdentity(address)
  }
}
