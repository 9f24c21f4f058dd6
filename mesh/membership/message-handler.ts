import { unreachable } from '../base/assert.ts'
import type { NodeId } from '../base/ids.ts'
import type { EffectQueue, Recipient } from './effect-queue.ts'
import { toUpdate, type MemberEntry, type MemberTable, type RemovedNodes } from './member-table.ts'
import type { MemberUpdate, MessageSender, SwimMessage } from './message.ts'
import type { Prober } from './prober.ts'
import type { StateMerge } from './state-merge.ts'

export interface MessageHandlerDeps {
  readonly self: NodeId
  readonly table: MemberTable
  readonly removed: RemovedNodes
  readonly prober: Prober
  readonly merge: StateMerge
  readonly effects: EffectQueue
}

/**
 * Handles an incoming SWIM message: merges its piggybacked updates, and replies to pings and ping
 * requests.
 */
export class MessageHandler {
  readonly #deps: MessageHandlerDeps
  /** Sequence number of the outstanding challenge ping, or null. */
  #challengeSeq: number | null = null

  constructor(deps: MessageHandlerDeps) {
    this.#deps = deps
  }

  /** @param replyTo - The path on which the message arrived. */
  receive(message: SwimMessage, replyTo: Recipient, nowMs: number): void {
    const { sender } = message
    if (sender.id === this.#deps.self) return this.#receiveFromDuplicate(message, replyTo)
    if (this.#deps.removed.has(sender.id)) return
    const { id: node, incarnation, meta } = sender
    this.#deps.merge.apply({ kind: 'alive', node, incarnation, meta }, nowMs)
    for (const update of message.updates) this.#deps.merge.apply(update, nowMs)
    const wasRefuted = this.#deps.merge.takeRefuted()
    const hasReplied = this.#dispatch(message, replyTo, nowMs)
    if (!hasReplied) this.#sendCorrections(sender, replyTo, wasRefuted)
  }

  /** Returns true if a reply was sent, which then carried the corrections for the sender. */
  #dispatch(message: SwimMessage, replyTo: Recipient, nowMs: number): boolean {
    const { sender } = message
    switch (message.kind) {
      case 'ping': {
        if (message.target !== this.#deps.self) return false
        // A healthy sender receives acks, so messages reach it. Its ping counts as a probe of it.
        const entry = this.#deps.table.get(sender.id)
        const isHealthy = sender.health === 0 && entry?.isUdpBlocked === false
        if (entry !== undefined && isHealthy) entry.lastAckMs = nowMs
        const body = { kind: 'ack', seq: message.seq, subject: this.#deps.self } as const
        this.#deps.effects.send(replyTo, body, this.#correctionsFor(sender))
        return true
      }
      case 'ping-request': {
        const request = { seq: message.seq, target: message.target, address: message.targetAddress }
        if (!this.#deps.removed.has(message.target))
          this.#deps.prober.relay(replyTo, request, nowMs)
        return false
      }
      case 'ack': {
        const { seq, subject } = message
        const ack = { seq, subject, sender: sender.id, over: replyTo.over }
        this.#recordAck(this.#deps.prober.onAck(ack), replyTo, nowMs)
        return false
      }
      case 'nack':
        this.#deps.prober.onNack(message.seq, message.subject)
        return false
      case 'gossip':
        return false
      default:
        return unreachable(message)
    }
  }

  #recordAck(entry: MemberEntry | null, replyTo: Recipient, nowMs: number): void {
    if (entry === null) return
    // After an ack over TCP only, the member is probed again soon, until UDP counts as blocked.
    if (replyTo.over === 'datagram' || entry.isUdpBlocked) entry.lastAckMs = nowMs
    entry.isPingLost = false
    entry.isRedialRefused = false
  }

  /**
   * Replies at once if this node refuted the sender's update, or if the sender has something to
   * refute.
   */
  #sendCorrections(sender: MessageSender, replyTo: Recipient, wasRefuted: boolean): void {
    const corrections = this.#correctionsFor(sender)
    if (!wasRefuted && corrections.length === 0) return
    this.#deps.effects.send(replyTo, { kind: 'gossip' }, corrections)
  }

  /**
   * Returns the update that the sender must refute: it is not considered alive, or an earlier run
   * had a higher incarnation because its clock went back across a restart.
   */
  #correctionsFor(sender: MessageSender): MemberUpdate[] {
    const entry = this.#deps.table.get(sender.id)
    if (entry === undefined) return []
    const isStale = entry.state !== 'alive' || entry.incarnation > sender.incarnation
    return isStale ? [toUpdate(entry, this.#deps.self)] : []
  }

  /** Pings `address` under this node's own id, to find out whether a duplicate runs there. */
  challenge(address: string): void {
    this.#challengeSeq = this.#deps.prober.challenge(address)
  }

  /**
   * Handles a message with this node's own id. Only an ack to the challenge proves a duplicate: an
   * earlier run cannot reply, and a replayed packet has another sequence number.
   */
  #receiveFromDuplicate(message: SwimMessage, replyTo: Recipient): void {
    const { self, merge, effects } = this.#deps
    const address = message.sender.meta.gossipAddress
    if (address === merge.selfEntry().meta.gossipAddress) return
    if (message.kind === 'ping' && message.target === self) {
      effects.send(replyTo, { kind: 'ack', seq: message.seq, subject: self })
    }
    if (message.kind !== 'ack' || message.seq !== this.#challengeSeq) return
    this.#challengeSeq = null
    effects.emitDuplicateIdentity(address)
  }
}
