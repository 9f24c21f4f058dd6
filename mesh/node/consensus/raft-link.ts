import type { NodeId } from '../../base/ids.ts'
import type { DriverDeps } from '../../base/log.ts'
import type { Message, RaftId } from '../../raft/types.ts'
import type { Transport } from '../../transport/transport.ts'
import { isRefused } from '../../wire/frames.ts'
import {
  splitRaftMessage,
  decodeRaftMessage,
  encodeRaftMessage,
  RaftAssembler,
} from '../../wire/raft-message.ts'

/** The protocol id of Raft messages. */
export const raftProtocol = '/mesh/raft/2'

/**
 * Pause between two bursts of a multi-part message, such as a snapshot. Heartbeats can pass between
 * the bursts.
 */
const burstIntervalMs = 20
const partsPerBurst = 4
/** How many bursts the transport may refuse before a multi-part message is given up: about 30 s. */
const maxFailedSends = 1500

export interface RaftLinkDeps extends DriverDeps {
  readonly raftId: RaftId
  readonly transport: Transport
  /** Whether to accept Raft messages from the node. */
  readonly isAdmitted: (node: NodeId) => boolean
  readonly isIdOf: (node: NodeId, id: RaftId) => boolean
  readonly onMessage: (from: NodeId, message: Message) => void
  /** Reports every failed send. Success is reported only for snapshots and multi-part messages. */
  readonly onSendResult: (message: Message, isSent: boolean) => void
}

interface OutgoingMessage {
  readonly message: Message
  readonly parts: Uint8Array[]
  failedSends: number
}

/** Sends and receives Raft messages over the transport. Messages may be lost; Raft retries. */
export class RaftLink {
  readonly #deps: RaftLinkDeps
  readonly #assemblers = new Map<NodeId, RaftAssembler>()
  /** The multi-part message that is in flight to each peer. A peer has at most one at a time. */
  readonly #outgoing = new Map<NodeId, OutgoingMessage>()
  #nextId = 0
  #stopBursts: (() => void) | null = null

  constructor(deps: RaftLinkDeps) {
    this.#deps = deps
    deps.transport.onFrame(raftProtocol, (from, frame) => this.#receive(from, frame))
  }

  send(to: NodeId, message: Message): void {
    const parts = splitRaftMessage(encodeRaftMessage(message), this.#nextId)
    this.#nextId = (this.#nextId + 1) % 2 ** 32
    const [only] = parts
    if (parts.length === 1 && only !== undefined) {
      const isSent = this.#deps.transport.send(to, raftProtocol, only)
      // Even a small snapshot must be reported, or Raft keeps that peer's appends paused.
      if (!isSent || message.kind === 'snapshot') this.#deps.onSendResult(message, isSent)
      return
    }
    if (this.#outgoing.has(to)) return this.#deps.onSendResult(message, false)
    this.#outgoing.set(to, { message, parts, failedSends: 0 })
    this.#stopBursts ??= this.#deps.clock.every(burstIntervalMs, () => this.#sendBursts())
  }

  /** Drops the unsent parts and stops the timer. A later `send` starts it again. */
  stop(): void {
    this.#stopBursts?.()
    this.#stopBursts = null
    this.#outgoing.clear()
  }

  #sendBursts(): void {
    for (const [to, outgoing] of this.#outgoing) this.#sendBurst(to, outgoing)
    if (this.#outgoing.size === 0) this.stop()
  }

  #sendBurst(to: NodeId, outgoing: OutgoingMessage): void {
    for (let sent = 0; sent < partsPerBurst; sent++) {
      const part = outgoing.parts[0]
      if (part === undefined) return this.#end(to, outgoing, true)
      if (!this.#deps.transport.send(to, raftProtocol, part)) {
        outgoing.failedSends++
        const isDisconnected = !this.#deps.transport.connected().includes(to)
        if (isDisconnected || outgoing.failedSends > maxFailedSends) this.#end(to, outgoing, false)
        return
      }
      outgoing.parts.shift()
    }
  }

  #end(to: NodeId, outgoing: OutgoingMessage, isSent: boolean): void {
    this.#outgoing.delete(to)
    this.#deps.onSendResult(outgoing.message, isSent)
  }

  #receive(from: NodeId, frame: Uint8Array): void {
    const { log, raftId } = this.#deps
    if (!this.#deps.isAdmitted(from)) {
      log.debug({ from }, 'ignored a raft message: not a manager')
      this.#assemblers.delete(from)
      return
    }

    const assembler = this.#assemblers.getOrInsertComputed(from, () => new RaftAssembler())
    const bytes = assembler.push(frame)
    if (bytes === null) return
    const message = decodeRaftMessage(bytes)
    if (isRefused(message)) {
      log.warn({ from, reason: message.refused }, 'ignored a raft message: malformed')
      return
    }

    // The transport authenticated the peer, so drop messages with another node's Raft id.
    if (!this.#deps.isIdOf(from, message.from) || message.to !== raftId) {
      log.warn(
        { from, claimed: message.from, to: message.to },
        'ignored a raft message: wrong sender or recipient',
      )
      return
    }
    this.#deps.onMessage(from, message)
  }
}
