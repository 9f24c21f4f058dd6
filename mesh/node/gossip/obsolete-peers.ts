import * as z from 'zod'
import type { Clock } from '../../base/clock.ts'
import type { Datagrams } from '../../base/datagrams.ts'
import type { NodeId } from '../../base/ids.ts'
import type { MemberAddress } from '../../catalog/policy.ts'
import type { MemberMeta } from '../../membership/types.ts'
import { decodeJson, encodeJson, isRefused } from '../../wire/frames.ts'
import { nodeIdText } from '../../wire/member-address.ts'
import { wireMeta } from '../../wire/swim-message.ts'

const pingPeriodMs = 1000
const silenceMs = 5000

const obsoletePacket = z.tuple(
  [z.literal(1), z.tuple([z.string()], z.unknown()), z.tuple([nodeIdText], z.unknown())],
  z.unknown(),
)

export interface ObsoletePeersDeps {
  readonly self: NodeId
  readonly clock: Clock
  readonly datagrams: Pick<Datagrams, 'send'>
  readonly meta: () => MemberMeta
  /** The members that last ran meshd 0.5. Only a manager's catalog tells. */
  readonly members: () => readonly Pick<MemberAddress, 'node' | 'gossipAddress'>[]
  /** Called when `isRunning` has changed for a node. */
  readonly onChange: (node: NodeId) => void
}

/**
 * Exchanges pings and acks with nodes of meshd 0.5, whose packets are not signed, so that neither
 * version replaces the other's tasks during an upgrade. It takes nothing else from those packets.
 */
export class ObsoletePeers {
  readonly #deps: ObsoletePeersDeps
  readonly #lastSeenMs = new Map<NodeId, number>()
  readonly stop: () => void

  constructor(deps: ObsoletePeersDeps) {
    this.#deps = deps
    this.stop = deps.clock.every(pingPeriodMs, () => this.#tick())
  }

  isRunning(node: NodeId): boolean {
    return this.#lastSeenMs.has(node)
  }

  /** Returns false unless the packet has the format of 0.5. */
  receive(from: string, bytes: Uint8Array): boolean {
    const packet = decodeJson(obsoletePacket, bytes)
    if (isRefused(packet)) return false
    const { self, clock, members, onChange } = this.#deps
    const [, [kind, seq, target], [sender]] = packet
    if (kind === 'ping' && target === self) this.#send(from, ['ack', seq, self])
    if (!members().some(({ node }) => node === sender)) return true
    const wasRunning = this.isRunning(sender)
    this.#lastSeenMs.set(sender, clock.monotonicMs())
    if (!wasRunning) onChange(sender)
    return true
  }

  #tick(): void {
    const { self, clock, members, onChange } = this.#deps
    for (const { node, gossipAddress } of members()) {
      if (node !== self) this.#send(gossipAddress, ['ping', 0, node])
    }
    for (const [node, atMs] of this.#lastSeenMs) {
      if (clock.monotonicMs() - atMs < silenceMs) continue
      this.#lastSeenMs.delete(node)
      onChange(node)
    }
  }

  /** The incarnation is the time, so that every packet refutes any suspicion. */
  #send(to: string, body: readonly unknown[]): void {
    const { self, clock, datagrams, meta } = this.#deps
    const sender = [self, Math.floor(clock.nowMs()), 0, wireMeta(meta())]
    datagrams.send(to, encodeJson([1, body, sender, [], [], [], []]))
  }
}
