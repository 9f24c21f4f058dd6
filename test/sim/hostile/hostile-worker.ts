import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import type { VersionRange } from '#mesh/discovery/types.ts'
import type { MemberUpdate, MessageBody, SwimMessage } from '#mesh/membership/message.ts'
import { relayedAckText, statementText } from '#mesh/membership/signatures.ts'
import type { DiscoveryDriver } from '#mesh/node/gossip/discovery-driver.ts'
import {
  maxClockAheadMs,
  textSigner,
  type MembershipDriver,
} from '#mesh/node/gossip/membership-driver.ts'
import type { RecordSigner } from '#mesh/node/gossip/record-signer.ts'
import {
  differencesCodec,
  encodePublishedRecords,
  encodeSyncRequest,
  encodeSyncResponse,
  recordSumsProtocol,
  recordsProtocol,
  recordsTopic,
  summaryCodec,
} from '#mesh/wire/discovery-message.ts'
import { isRefused } from '#mesh/wire/frames.ts'
import {
  encodeMemberSyncRequest,
  encodeMemberSyncResponse,
  memberSyncProtocol,
  swimProtocol,
} from '#mesh/wire/member-sync-message.ts'
import { decodeSwimMessage, encodeSwimMessage } from '#mesh/wire/swim-message.ts'
import type { MemoryHost } from '#test/support/fakes/memory-network.ts'
import { HostileRecords } from './records.ts'
import type { TargetCluster } from './target-cluster.ts'

/** What a worker has: its own key and sockets, and whatever its honest software learns. */
export interface HostileWorkerDeps {
  readonly host: MemoryHost
  readonly signer: RecordSigner
  readonly membership: MembershipDriver
  readonly discovery: DiscoveryDriver
  readonly cluster: TargetCluster
  readonly clock: Clock
  readonly random: Random
}

const maxKept = 64

/**
 * Sends random well-formed messages of every gossip protocol, in any node's name. It replays what
 * other nodes have signed, unchanged or with other fields, and signs the rest with its own key.
 */
export class HostileWorker {
  /** The messages sent so far. */
  sent = 0
  readonly #deps: HostileWorkerDeps
  readonly #others: readonly NodeId[]
  readonly #updates: MemberUpdate[] = []
  readonly #broadcasts: Uint8Array[] = []
  readonly #records: HostileRecords
  #lastSeq = 0
  #isCovering = false

  constructor(deps: HostileWorkerDeps) {
    this.#deps = deps
    this.#others = [...deps.cluster.members.keys()].filter((id) => id !== deps.host.node)
    this.#records = new HostileRecords(deps.cluster, deps.random)
  }

  /** Keeps the updates of a packet, and acks a ping request without asking its target. */
  onPacket(from: string, packet: Uint8Array): void {
    const message = decodeSwimMessage(packet)
    if (isRefused(message)) return
    for (const update of message.updates) this.#keep(this.#updates, update)
    if (message.kind !== 'gossip') this.#lastSeq = message.seq
    if (message.kind !== 'ping-request' && !(message.kind === 'ping' && this.#isCovering)) return
    const { seq, target: subject, sender } = message
    const proof = textSigner(this.#deps.signer).sign(relayedAckText(sender.id, seq))
    const ack = this.#message({ kind: 'ack', seq, subject, proof }, subject)
    this.#deps.host.datagrams.send(from, encodeSwimMessage(ack))
  }

  /** Stops all accusations, also those of its honest software, so that a crash might go unnoticed. */
  coverUp(): void {
    this.#isCovering = true
    this.#deps.membership.stop()
  }

  onBroadcast(bytes: Uint8Array): void {
    this.#keep(this.#broadcasts, bytes)
  }

  /** Sends one message. */
  act(): void {
    const { host, signer, membership } = this.#deps
    const to = this.#pick(this.#others)
    const address = membership.members().find(({ id }) => id === to)?.meta.gossipAddress ?? ''
    const request = (protocol: string, frame: Uint8Array): void =>
      void host.transport.request(to, protocol, frame, 1000).catch(() => {})
    const swim = (sender: NodeId): Uint8Array =>
      encodeSwimMessage(this.#message(this.#body(to), sender))
    const actions = [
      () => host.datagrams.send(address, swim(this.#anyNode())),
      () => host.datagrams.send(address, swim(this.#anyNode())),
      () => host.transport.send(to, swimProtocol, swim(this.#anyNode())),
      () => {
        const updates = this.#someUpdates()
        request(memberSyncProtocol, encodeMemberSyncRequest({ kind: 'updates', updates }))
      },
      () => {
        const range = this.#range()
        const digest = [{ node: to, epoch: this.#epoch(), through: range.through }]
        request(recordsProtocol, encodeSyncRequest({ groups: [], digest, ranges: [range] }))
      },
      () => {
        const payload = encodePublishedRecords(this.#range())
        host.transport.publish(recordsTopic, Buffer.concat([signer.sign(payload), payload]))
      },
      () =>
        host.transport.publish(recordsTopic, this.#pick([new Uint8Array(), ...this.#broadcasts])),
      () => request(recordSumsProtocol, summaryCodec.encode({ salt: this.sent, sums: [1, 2] })),
    ]
    this.#pick(actions)()
    this.#deps.discovery.publish(...this.#records.next())
    this.sent += 2
  }

  /** Returns a forged response to another node's request, or null to let the honest software respond. */
  respond(protocol: string): Uint8Array | null {
    if (this.#isCovering || this.#deps.random.below(2) === 0) return null
    this.sent++
    if (protocol === recordSumsProtocol) return differencesCodec.encode([0, 1])
    if (protocol === memberSyncProtocol) {
      return encodeMemberSyncResponse({
        isSame: false,
        updates: this.#someUpdates(),
        wanted: this.#others,
      })
    }
    const range = this.#range()
    const digest = [{ node: range.node, epoch: range.epoch, through: range.through }]
    return encodeSyncResponse({ digest, ranges: [range], isComplete: true })
  }

  #message(body: MessageBody, id: NodeId): SwimMessage {
    const sender = { id, incarnation: this.#incarnation(id), health: 0 }
    return { ...body, sender, updates: this.#someUpdates() }
  }

  #body(to: NodeId): MessageBody {
    const seq = (this.#lastSeq + this.#deps.random.below(4)) % 2 ** 32
    const node = this.#anyNode()
    return this.#pick<MessageBody>([
      { kind: 'gossip' },
      { kind: 'ping', seq, target: to },
      { kind: 'ping', seq, target: to, request: { requester: node, seq } },
      { kind: 'ping-request', seq, target: node },
      { kind: 'ack', seq, subject: node },
      { kind: 'nack', seq, subject: node },
    ])
  }

  #someUpdates(): MemberUpdate[] {
    return Array.from({ length: this.#isCovering ? 0 : this.#deps.random.below(3) }, () =>
      this.#update(),
    )
  }

  #update(): MemberUpdate {
    const node = this.#pick(this.#others)
    const incarnation = this.#incarnation(node)
    const kind = this.#pick(['alive', 'suspect', 'dead', 'left'] as const)
    if (kind === 'suspect' || kind === 'dead') {
      return { kind, node, incarnation, by: this.#anyNode() }
    }
    const { meta } = this.#deps.membership
    const stated = { kind, node, incarnation, meta }
    const signed = {
      ...stated,
      signature: textSigner(this.#deps.signer).sign(statementText(stated)),
    }
    const kept = this.#pick([signed, ...this.#updates])
    if (!('signature' in kept)) return kept
    const next = kept.incarnation + 1
    return this.#pick([signed, kept, { ...kept, kind }, { ...kept, incarnation: next, meta }])
  }

  #incarnation(node: NodeId): number {
    const known = this.#deps.membership.members().find(({ id }) => id === node)?.incarnation ?? 0
    return this.#pick([known, known, known + 1, 0, this.#epoch()])
  }

  #epoch(): number {
    const nowMs = this.#deps.clock.nowMs()
    return this.#pick([nowMs, nowMs + maxClockAheadMs, 2 ** 52])
  }

  /** Records in the name of another node. */
  #range(): VersionRange {
    const [key, value] = this.#records.next()
    const records = [{ version: 1000, key, value }]
    const node = this.#pick(this.#others)
    return { node, epoch: this.#epoch(), since: 0, through: 1000, isComplete: true, records }
  }

  /** The first items are always kept, because the oldest are the most useful to replay. */
  #keep<Item>(items: Item[], item: Item): void {
    const half = maxKept / 2
    items[items.length < maxKept ? items.length : half + this.#deps.random.below(half)] = item
  }

  #anyNode(): NodeId {
    return this.#pick([...this.#others, this.#deps.host.node])
  }

  #pick<Item>(items: readonly Item[]): Item {
    return items[this.#deps.random.below(items.length)] as Item
  }
}
