import type { NodeId } from '../base/ids.ts'
import type { Random } from '../base/random.ts'
import {
  byBestPath,
  byDatagram,
  byStream,
  type EffectQueue,
  type Recipient,
} from './effect-queue.ts'
import type { LocalHealth } from './local-health.ts'
import { toAccusations, toStatement, type MemberEntry, type MemberTable } from './member-table.ts'
import type { MemberUpdate, MessageBody } from './message.ts'
import type { MembershipOptions } from './options.ts'
import { relayedAckText, type MemberSigner } from './signatures.ts'

export interface ProberDeps {
  readonly self: NodeId
  readonly table: MemberTable
  readonly effects: EffectQueue
  readonly health: LocalHealth
  readonly random: Random
  readonly signer: MemberSigner
  readonly options: MembershipOptions
  /**
   * Returns a member that can ping `target` over TCP if this node cannot. See
   * `MembershipDeps.relayFor`.
   */
  readonly relayFor?: ((target: NodeId) => NodeId | null) | undefined
}

interface Probe {
  /**
   * The sequence number of the direct ping. Only the target learns it, so no other member can ack
   * in the target's name.
   */
  readonly seq: number
  /** The sequence number of the ping requests. An ack with it needs the target's signature. */
  readonly relaySeq: number
  readonly target: NodeId
  /** The target's incarnation at the start. */
  readonly incarnation: number
  directUntilMs: number
  endsAtMs: number
  isIndirect: boolean
  /** The target acked over TCP, so it is alive even if UDP is lost. */
  hasStreamAck: boolean
  /** There is no TCP connection to the target, so the relay of `relayFor` was asked. */
  hasStreamRelay: boolean
  /** How many relays got a ping request. Each one that sends no nack lowers local health. */
  relayCount: number
  nacks: number
}

/** A ping that this node sends on behalf of another member. */
interface Relay {
  readonly seq: number
  readonly target: NodeId
  readonly requester: Recipient
  readonly requesterSeq: number
  nackAtMs: number
  endsAtMs: number
  isNacked: boolean
}

const maxSeq = 2 ** 32

type Ack = Extract<MessageBody, { readonly kind: 'ack' }>

/**
 * SWIM's failure detector (SWIM §3.1). A probe starts with a direct UDP ping. If that times out, it
 * sends ping requests to relays and a fallback ping over TCP. Without any ack, the probe fails.
 *
 * It also relays the ping requests of other members.
 */
export class Prober {
  readonly #deps: ProberDeps
  readonly #probes = new Map<NodeId, Probe>()
  readonly #relays = new Map<number, Relay>()
  /** The latest pings without an ack over UDP, by sequence number. They outlast their probes. */
  readonly #unacked = new Map<number, { readonly target: NodeId; readonly sentMs: number }>()

  constructor(deps: ProberDeps) {
    this.#deps = deps
  }

  isProbing(target: NodeId): boolean {
    return this.#probes.has(target)
  }

  /** Starts a probe, unless the member is already being probed or `maxProbes` is reached. */
  start(entry: MemberEntry, nowMs: number): void {
    const { options, health } = this.#deps
    if (this.#probes.has(entry.id) || this.#probes.size >= options.maxProbes) return
    const seq = this.#nextSeq()
    this.#probes.set(entry.id, {
      seq,
      relaySeq: this.#nextSeq(),
      target: entry.id,
      incarnation: entry.incarnation,
      directUntilMs: nowMs + health.scale(options.probeTimeoutMs),
      endsAtMs: nowMs + health.scale(options.probePeriodMs),
      isIndirect: false,
      hasStreamAck: false,
      hasStreamRelay: false,
      relayCount: 0,
      nacks: 0,
    })

    this.#startTiming(seq, entry, nowMs)
    // UDP is tried even while it is blocked, to detect when it works again.
    this.#ping(entry, seq, byDatagram(entry))
    if (entry.isUdpBlocked) this.#ping(entry, seq, byStream(entry))
  }

  /** Pings a member that is not alive, without a deadline. If it runs, it refutes in its ack. */
  pingOnce(entry: MemberEntry, nowMs: number): void {
    const seq = this.#nextSeq()
    this.#startTiming(seq, entry, nowMs)
    this.#ping(entry, seq, byDatagram(entry))
    // Every node does this for each accusation, which a slow cluster cannot afford twice.
    if (entry.state === 'suspect' && !entry.isUdpBlocked && this.#deps.health.latencyFactor > 1) {
      return
    }
    this.#ping(entry, seq, byStream(entry))
  }

  cancel(target: NodeId): void {
    this.#probes.delete(target)
  }

  /** Postpones all deadlines after a pause of this process. */
  extendDeadlines(byMs: number): void {
    for (const probe of this.#probes.values()) {
      probe.directUntilMs += byMs
      probe.endsAtMs += byMs
    }
    for (const relay of this.#relays.values()) {
      relay.nackAtMs += byMs
      relay.endsAtMs += byMs
    }
  }

  /** The earliest deadline of any probe or relay, or `Infinity`. */
  get dueMs(): number {
    let dueMs = Infinity
    for (const probe of this.#probes.values()) {
      const isRefused = this.#deps.table.get(probe.target)?.isRedialRefused === true
      const isDirect = !probe.isIndirect || isRefused
      dueMs = Math.min(dueMs, isDirect ? probe.directUntilMs : probe.endsAtMs)
    }
    for (const { isNacked, nackAtMs, endsAtMs } of this.#relays.values()) {
      dueMs = Math.min(dueMs, isNacked ? endsAtMs : nackAtMs)
    }
    return dueMs
  }

  /** Advances probes and relays. Returns the members whose probe has failed. */
  tick(nowMs: number): MemberEntry[] {
    this.#tickRelays(nowMs)
    const failed: MemberEntry[] = []
    for (const probe of this.#probes.values()) {
      const entry = this.#deps.table.get(probe.target)
      if (entry === undefined) this.#probes.delete(probe.target)
      else if (this.#hasFailed(probe, entry, nowMs)) failed.push(entry)
      else if (!probe.isIndirect && nowMs >= probe.directUntilMs) {
        this.#probeIndirectly(probe, entry)
      }
    }
    return failed
  }

  /** Returns the member that the ack proves alive, or null if it matches no probe or relay. */
  onAck(
    { seq, subject, proof = '' }: Ack,
    over: Recipient['over'],
    nowMs: number,
  ): MemberEntry | null {
    const entry = this.#deps.table.get(subject)
    if (entry === undefined) return null

    const ping = this.#unacked.get(seq)
    if (ping?.target === subject && over === 'datagram') {
      this.#unacked.delete(seq)
      this.#deps.health.recordAck(subject, nowMs - ping.sentMs, nowMs)
    }

    // The ack may answer a ping that this node sent for another member.
    const relay = this.#relays.get(seq)
    if (relay?.target === subject) return this.#forwardAck(relay, entry, proof)

    // It may have come through a relay, and then needs the target's signature.
    const probe = this.#probes.get(subject)
    if (probe?.relaySeq === seq) {
      const { signer, self } = this.#deps
      if (!signer.isSignedBy(subject, relayedAckText(self, seq), proof)) return null
      if (probe.hasStreamRelay) this.#deps.effects.emitRelayedAck(subject)
      this.#succeed(probe, entry)
      return entry
    }

    // Otherwise it must answer this node's direct ping.
    if (probe?.seq !== seq) return null
    if (over === 'stream') {
      // The probe stays open, to find out whether a UDP ack arrives too.
      probe.hasStreamAck = true
      return entry
    }
    this.#succeed(probe, entry)
    this.#onUdpAck(entry)
    return entry
  }

  onNack(seq: number, subject: NodeId): void {
    const probe = this.#probes.get(subject)
    if (probe?.relaySeq === seq && probe.nacks < probe.relayCount) probe.nacks++
  }

  /** Handles a ping request: pings the target, then forwards its ack or sends a nack. */
  relay(
    requester: Recipient,
    request: { seq: number; target: NodeId; requester: NodeId },
    nowMs: number,
  ): void {
    const { table, options, effects } = this.#deps
    if (this.#relays.size >= options.maxProbes) return
    const seq = this.#nextSeq()
    this.#relays.set(seq, {
      seq,
      target: request.target,
      requester,
      requesterSeq: request.seq,
      nackAtMs: nowMs + options.nackAfterMs * this.#deps.health.latencyFactor,
      endsAtMs: nowMs + options.probePeriodMs * options.healthLevels,
      isNacked: false,
    })

    const entry = table.get(request.target)
    if (entry === undefined) return
    const signed = { requester: request.requester, seq: request.seq }
    const body = { kind: 'ping', seq, target: entry.id, request: signed } as const
    effects.send(byDatagram(entry), body, this.#suspicions(entry))
    if (entry.isUdpBlocked || requester.over === 'stream') {
      effects.send(byStream(entry), body, this.#suspicions(entry))
    }
  }

  /** Pings `address` with this node's own id as the target. Returns the sequence number. */
  challenge(address: string): number {
    const { effects, self } = this.#deps
    const seq = this.#nextSeq()
    const to = { over: 'datagram', address, member: self } as const
    effects.send(to, { kind: 'ping', seq, target: self })
    return seq
  }

  #startTiming(seq: number, entry: MemberEntry, nowMs: number): void {
    this.#unacked.set(seq, { target: entry.id, sentMs: nowMs })
    const [oldest = seq] = this.#unacked.keys()
    if (this.#unacked.size > this.#deps.options.maxProbes) this.#unacked.delete(oldest)
  }

  #ping(entry: MemberEntry, seq: number, to: Recipient): void {
    const body = { kind: 'ping', seq, target: entry.id } as const
    this.#deps.effects.send(to, body, this.#suspicions(entry))
  }

  /** Ends an acked probe. The ack also shows that this node receives messages. */
  #succeed(probe: Probe, entry: MemberEntry): void {
    this.#probes.delete(probe.target)
    this.#deps.health.reward()
    if (probe.hasStreamAck) this.#onStreamOnlyAck(entry)
  }

  #onUdpAck(entry: MemberEntry): void {
    entry.missedUdpAcks = 0
    if (!entry.isUdpBlocked) return
    entry.isUdpBlocked = false
    this.#deps.effects.emitMemberChanged(entry)
  }

  #onStreamOnlyAck(entry: MemberEntry): void {
    entry.missedUdpAcks++
    if (entry.isUdpBlocked || entry.missedUdpAcks < this.#deps.options.udpBlockedAfter) return
    entry.isUdpBlocked = true
    this.#deps.effects.emitMemberChanged(entry)
  }

  #hasFailed(probe: Probe, entry: MemberEntry, nowMs: number): boolean {
    // After a refused redial, a missing direct ack is enough evidence. Relays are not needed.
    const isExpired = entry.isRedialRefused ? nowMs >= probe.directUntilMs : nowMs >= probe.endsAtMs
    if (!isExpired) return false
    if (probe.hasStreamAck) {
      this.#succeed(probe, entry)
      return false
    }

    this.#probes.delete(probe.target)
    // It has refuted a suspicion meanwhile. To accuse it again would keep a slow member busy for ever.
    if (entry.incarnation > probe.incarnation && probe.incarnation > 0) return false
    entry.isPingLost = true
    const isConfirmedByOthers = entry.suspectedBy.size > this.#deps.options.expectedConfirmations
    if (entry.isRedialRefused || isConfirmedByOthers) return true
    this.#deps.health.penalize(probe.relayCount > 0 ? probe.relayCount - probe.nacks : 1)
    return true
  }

  /**
   * Continues a probe whose direct ping timed out: sends ping requests to relays, and pings over
   * TCP, which is not affected by a UDP firewall or by packet loss. The relays are asked over TCP
   * if UDP to them is blocked. That takes several probes to find out, so after a failed probe they
   * are asked both ways.
   */
  #probeIndirectly(probe: Probe, entry: MemberEntry): void {
    const { table, options, effects, random, self, health, relayFor } = this.#deps
    probe.isIndirect = true
    // Several members miss it, so the fault is not this node's link. If it is only slow, the pings
    // and signatures for all of their relays would keep it from refuting.
    if (entry.suspectedBy.size > options.expectedConfirmations && entry.missedUdpAcks === 0) return

    if (!entry.isUdpBlocked) this.#ping(entry, probe.seq, byStream(entry))
    const body = { kind: 'ping-request', seq: probe.relaySeq, target: probe.target } as const
    // While acks are only late, UDP works, and the few relays for TCP would be overrun.
    const member = health.latencyFactor > 1 ? null : (relayFor?.(entry.id) ?? null)
    probe.hasStreamRelay = member !== null
    if (member !== null) effects.send({ over: 'stream', member }, body, this.#suspicions(entry))

    for (const relay of table.pickRandom(options.indirectProbes, [self, probe.target], random)) {
      effects.send(byBestPath(relay), body, this.#suspicions(entry))
      if (entry.isPingLost && !relay.isUdpBlocked) {
        effects.send(byStream(relay), body, this.#suspicions(entry))
      }
      probe.relayCount++
    }
  }

  #forwardAck(relay: Relay, entry: MemberEntry, proof: string): MemberEntry {
    this.#relays.delete(relay.seq)
    // The ack carries the target's latest statement, which may be a refutation.
    const body = { kind: 'ack', seq: relay.requesterSeq, subject: entry.id, proof } as const
    this.#deps.effects.send(relay.requester, body, [toStatement(entry)])
    return entry
  }

  #tickRelays(nowMs: number): void {
    for (const relay of this.#relays.values()) {
      if (nowMs >= relay.endsAtMs) this.#relays.delete(relay.seq)
      if (relay.isNacked || nowMs < relay.nackAtMs) continue
      relay.isNacked = true
      const body = { kind: 'nack', seq: relay.requesterSeq, subject: relay.target } as const
      this.#deps.effects.send(relay.requester, body)
    }
  }

  /**
   * Returns the updates that say that a member is suspect, dead or has left. A ping carries them,
   * so that the member can refute in its ack (Lifeguard's Buddy System).
   */
  #suspicions(entry: MemberEntry): MemberUpdate[] {
    return entry.state === 'left' ? [toStatement(entry)] : toAccusations(entry, this.#deps.self)
  }

  #nextSeq(): number {
    return this.#deps.random.below(maxSeq)
  }
}
