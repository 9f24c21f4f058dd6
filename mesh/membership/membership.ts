import { unreachable } from '../base/assert.ts'
import type { NodeId } from '../base/ids.ts'
import type { Random } from '../base/random.ts'
import { BroadcastQueue, retransmitLimit } from './broadcast-queue.ts'
import { byBestPath, EffectQueue, type Recipient, type WireSizes } from './effect-queue.ts'
import { LocalHealth } from './local-health.ts'
import { MemberTable, RemovedNodes, toMember, toUpdates, type MemberEntry } from './member-table.ts'
import { MessageHandler } from './message-handler.ts'
import type {
  MembershipEffect,
  MembershipInput,
  MemberUpdate,
  MessageSender,
  Seed,
} from './message.ts'
import type { MembershipOptions } from './options.ts'
import { Prober } from './prober.ts'
import {
  buildDigest,
  diffDigest,
  fingerprintTable,
  type DigestDiff,
  type MemberVersion,
} from './push-pull.ts'
import type { MemberSigner } from './signatures.ts'
import { StateMerge } from './state-merge.ts'
import { suspicionMinMs, suspicionTimeoutMs } from './suspicion.ts'
import type { Member, MemberMeta } from './types.ts'

/**
 * Longest interval between ticks while a member is suspect. Short, so that a late tick is not
 * mistaken for a pause of the process.
 */
const suspicionTickMs = 100
/**
 * Longest interval between ticks while a probe waits for its ack, for the same reason as
 * `suspicionTickMs`.
 */
const probeTickMs = 200
/**
 * Largest cluster in which the round robin always probes once per period. In a larger cluster, each
 * node's probe of its successor finds a lost member, and the round robin only checks paths.
 */
const maxMembersOfFullRate = 8
const periodsPerCalmProbe = 10

export interface MembershipDeps {
  readonly self: NodeId
  readonly meta: MemberMeta
  /**
   * This node's initial incarnation number. It must be higher than in any earlier run, such as the
   * wall clock at start, so that it refutes this node's previous death.
   */
  readonly incarnation: number
  /**
   * Returns the highest incarnation that is accepted in an update. The limit rises with time, so a
   * member can always refute an accepted update a moment later.
   */
  readonly maxIncarnation: () => number
  readonly random: Random
  readonly signer: MemberSigner
  readonly sizes: WireSizes
  readonly options: MembershipOptions
  /**
   * If this node has no TCP connection to `target`, returns a member that has one to both. Its ping
   * replaces this node's fallback ping over TCP.
   */
  readonly relayFor?: (target: NodeId) => NodeId | null
}

/**
 * SWIM failure detection and dissemination (Das, Gupta and Motivala 2002) with the Lifeguard
 * extensions, as a pure state machine.
 *
 * `step` takes an input and the monotonic time, and returns effects. `MembershipDriver` connects it
 * to sockets and timers.
 */
export class Membership {
  readonly #self: NodeId
  readonly #random: Random
  readonly #options: MembershipOptions
  readonly #table: MemberTable
  readonly #broadcasts: BroadcastQueue
  readonly #removed: RemovedNodes
  readonly #health: LocalHealth
  readonly #effects: EffectQueue
  readonly #prober: Prober
  readonly #merge: StateMerge
  readonly #handler: MessageHandler
  #isLeaving = false
  /** The last tick, or the start of the current wait if that is later. */
  #lastTickMs = 0
  #nextProbeMs = 0
  #periods = 0
  #nextSuccessorProbeMs = 0
  #nextGossipMs = 0
  #nextReconnectMs = 0

  constructor(deps: MembershipDeps) {
    const { self, meta, incarnation, maxIncarnation, random, signer, sizes, options } = deps
    this.#self = self
    this.#random = random
    this.#options = options

    this.#table = new MemberTable(options.maxMembers)
    this.#broadcasts = new BroadcastQueue(options.maxBroadcasts, (update) =>
      sizes.updateBytes(update),
    )
    this.#removed = new RemovedNodes(options.maxRemovedNodes)
    this.#health = new LocalHealth(options.healthLevels, options.probeTimeoutMs)
    this.#effects = new EffectQueue({
      sender: () => this.#sender(),
      broadcasts: this.#broadcasts,
      sizes,
      maxPayloadBytes: options.maxPayloadBytes,
      retransmitLimit: () => retransmitLimit(options.retransmitMult, this.#table.activeCount),
    })

    const shared = { self, table: this.#table, effects: this.#effects, random, signer, options }
    this.#prober = new Prober({ ...shared, health: this.#health, relayFor: deps.relayFor })
    this.#merge = new StateMerge({
      ...shared,
      broadcasts: this.#broadcasts,
      removed: this.#removed,
      maxIncarnation,
      onSuspected: () => this.#health.penalize(1),
      onAddressConflict: (address) => this.#handler.challenge(address),
    })
    this.#handler = new MessageHandler({
      ...shared,
      removed: this.#removed,
      health: this.#health,
      prober: this.#prober,
      merge: this.#merge,
    })

    this.#merge.announce(meta, incarnation)
    // There are no watchers yet. A new watcher starts from `members()`.
    this.#effects.drain()
  }

  /** Returns all known members, including this node, in no particular order. */
  members(): Member[] {
    return this.#table.all().map(toMember)
  }

  /** A hash of the member table. It is equal on nodes whose tables agree. */
  get fingerprint(): number {
    return fingerprintTable(this.#table)
  }

  /** Returns the incarnation and state of each member, for a push-pull exchange. */
  digest(): readonly MemberVersion[] {
    return buildDigest(this.#table)
  }

  /** Compares the member table with a peer's digest. */
  diffDigest(digest: readonly MemberVersion[]): DigestDiff {
    return diffDigest(digest, this.#table, this.#self)
  }

  /** Returns the current state of `nodes` as updates. Unknown nodes are skipped. */
  updatesFor(nodes: readonly NodeId[]): readonly MemberUpdate[] {
    const entries = nodes.map((node) => this.#table.get(node))
    return entries.flatMap((entry) => (entry === undefined ? [] : toUpdates(entry, this.#self)))
  }

  /** Lifeguard's local health score. 0 is healthy. */
  get health(): number {
    return this.#health.score
  }

  /**
   * The factor, at least 1, by which waits are lengthened while acks or this process are late. See
   * `LocalHealth.slowdown`.
   */
  get slowdown(): number {
    return this.#health.slowdown
  }

  /** The monotonic time at which a tick next has work to do, unless another input arrives first. It is `Infinity` for the only member. */
  get dueMs(): number {
    const gossipMs = this.#hasUrgentGossip ? 0 : this.#nextGossipMs
    const isAlone = this.#table.inState('alive').length <= 1
    const broadcastMs = this.#broadcasts.length === 0 || isAlone ? Infinity : gossipMs
    if (this.#isLeaving) return broadcastMs
    const hasInactive = this.#table.inState('dead', 'left').length > 0
    if (this.#table.activeCount <= 1 && !hasInactive && !this.#isWaiting) return Infinity

    const suspects = this.#table.inState('suspect').map((suspect) => {
      if (suspect.check === 'due') return 0
      const checkMs = suspect.check === 'done' ? Infinity : this.#checkMs
      const expiresAtMs = suspect.sinceMs + Math.min(checkMs, this.#suspicionMs(suspect))
      return this.#prober.isProbing(suspect.id)
        ? expiresAtMs
        : Math.min(expiresAtMs, suspect.nextProbeMs)
    })

    const timers = [this.#nextProbeMs, hasInactive ? this.#nextReconnectMs : Infinity]
    if (this.#successorToProbe() !== null) timers.push(this.#nextSuccessorProbeMs)
    if (this.#isWaiting) {
      timers.push(this.#lastTickMs + (suspects.length > 0 ? suspicionTickMs : probeTickMs))
    }
    return Math.min(broadcastMs, this.#prober.dueMs, ...timers, ...suspects)
  }

  /**
   * Applies one input. The caller must send a `tick` at `dueMs`.
   *
   * @param nowMs - Monotonic time.
   */
  step(input: MembershipInput, nowMs: number): MembershipEffect[] {
    if (!this.#isWaiting) this.#lastTickMs = nowMs

    switch (input.kind) {
      case 'tick':
        this.#tick(nowMs)
        break
      case 'packet':
      case 'frame':
        this.#handler.receive(input.message, replyRecipient(input), nowMs)
        break
      case 'merge':
        this.#merge.apply(input.updates, nowMs)
        break
      case 'connection':
        this.#onConnection(input.node, input.event, nowMs)
        break
      case 'join':
        this.#join(input.seeds, nowMs)
        break
      case 'challenge':
        this.#handler.challenge(input.address)
        break
      case 'leave':
        this.#leave(nowMs)
        break
      case 'update-meta':
        this.#merge.announce(input.meta, this.#merge.selfEntry().incarnation + 1)
        break
      case 'event-loop-delay':
        this.#health.recordStall(input.delayMs)
        break
      case 'remove':
        this.#remove(input.node, nowMs)
        break
      default:
        return unreachable(input)
    }

    return this.#effects.drain()
  }

  /** Whether a deadline runs that a pause of this process must extend. */
  get #isWaiting(): boolean {
    return this.#prober.dueMs < Infinity || this.#table.inState('suspect').length > 0
  }

  /** The time that an accused member has to answer this node's ping. */
  get #checkMs(): number {
    return this.#options.probeTimeoutMs * this.#health.latencyFactor
  }

  #tick(nowMs: number): void {
    this.#compensateStall(nowMs)
    if (!this.#isLeaving) {
      for (const entry of this.#prober.tick(nowMs)) this.#merge.suspect(entry, nowMs)
      this.#tickSuspects(nowMs)
      this.#tickProbes(nowMs)
      this.#tickSuccessorProbe(nowMs)
      this.#tickReconnects(nowMs)
    }
    this.#tickGossip(nowMs)
  }

  /**
   * Extends all deadlines by the length of a pause of this process, because acks may still be
   * unread in the socket.
   */
  #compensateStall(nowMs: number): void {
    const stallMs = nowMs - this.#lastTickMs
    this.#lastTickMs = nowMs
    if (stallMs <= this.#options.stallToleranceMs) return
    this.#prober.extendDeadlines(stallMs)
    for (const suspect of this.#table.inState('suspect')) suspect.sinceMs += stallMs
  }

  /**
   * Whether the round robin may probe at a reduced rate: the cluster is large and has no suspect. A
   * suspect may have been the only prober of its successor, so a suspicion restores the full rate.
   */
  get #isCalm(): boolean {
    const isLarge = this.#table.activeCount > maxMembersOfFullRate
    return isLarge && this.#table.inState('suspect').length === 0
  }

  #tickProbes(nowMs: number): void {
    if (nowMs < this.#nextProbeMs) return
    const isFirst = this.#nextProbeMs === 0
    const periodMs = this.#health.scale(this.#options.probePeriodMs)
    // Nodes that start together must not probe together.
    this.#nextProbeMs = nowMs + (isFirst ? 1 + this.#random.below(periodMs) : periodMs)
    const skipsRoundRobin = this.#isCalm && ++this.#periods % periodsPerCalmProbe !== 0
    if (skipsRoundRobin) {
      this.#nextSuccessorProbeMs = nowMs
      return
    }
    const target = this.#pickProbeTarget()
    if (target === null) this.#health.reward()
    else this.#prober.start(target, nowMs)
    // Halfway between two regular probes.
    this.#nextSuccessorProbeMs = this.#isCalm ? nowMs : nowMs + periodMs / 2
  }

  /**
   * Probes this node's successor in the order of ids, in addition to the round robin. In a large
   * cluster, random choice alone leaves some member unprobed for longer than the detection target.
   */
  #tickSuccessorProbe(nowMs: number): void {
    if (nowMs < this.#nextSuccessorProbeMs) return
    const successor = this.#successorToProbe()
    this.#nextSuccessorProbeMs = Number.POSITIVE_INFINITY
    if (successor !== null) this.#prober.start(successor, nowMs)
  }

  #successorToProbe(): MemberEntry | null {
    if (this.#nextSuccessorProbeMs === Number.POSITIVE_INFINITY) return null
    let next: MemberEntry | null = null
    let first: MemberEntry | null = null
    for (const entry of this.#table.inState('alive')) {
      if (entry.id === this.#self) continue
      if (first === null || entry.id < first.id) first = entry
      if (entry.id > this.#self && (next === null || entry.id < next.id)) next = entry
    }
    const successor = next ?? first
    if (successor === null) return null
    // In a small cluster, the regular probes already cover every member.
    const ackAgeMs = this.#nextSuccessorProbeMs - successor.lastAckMs
    return ackAgeMs < this.#options.probePeriodMs / 2 ? null : successor
  }

  /**
   * Picks the member with the oldest ack, and breaks ties at random. This is a round robin in which
   * a ping from a healthy member counts as a probe of it, which spreads probes more evenly over
   * time.
   */
  #pickProbeTarget(): MemberEntry | null {
    let oldest: MemberEntry[] = []
    for (const entry of this.#table.inState('alive')) {
      if (entry.id === this.#self || this.#prober.isProbing(entry.id)) continue
      const [best] = oldest
      if (best === undefined || entry.lastAckMs < best.lastAckMs) oldest = [entry]
      else if (entry.lastAckMs === best.lastAckMs) oldest.push(entry)
    }
    if (oldest.length === 0) return null
    return oldest[this.#random.below(oldest.length)] ?? null
  }

  #tickSuspects(nowMs: number): void {
    for (const suspect of this.#table.inState('suspect')) {
      if (nowMs >= suspect.sinceMs + this.#suspicionMs(suspect)) {
        this.#merge.declareDead(suspect, nowMs)
        this.#prober.cancel(suspect.id)
        continue
      }
      this.#checkAccusation(suspect, nowMs)
      if (nowMs < suspect.nextProbeMs || this.#prober.isProbing(suspect.id)) continue
      suspect.nextProbeMs = nowMs + this.#merge.suspectProbePeriodMs() * this.#health.latencyFactor
      this.#prober.start(suspect, nowMs)
    }
  }

  /** Pings a member that only other nodes suspect. It is reported as suspect if it stays silent. */
  #checkAccusation(suspect: MemberEntry, nowMs: number): void {
    if (suspect.check === 'due') {
      suspect.check = 'pinged'
      this.#prober.pingOnce(suspect, nowMs)
    } else if (nowMs >= suspect.sinceMs + this.#checkMs) {
      this.#merge.finishCheck(suspect)
    }
  }

  #suspicionMs(suspect: MemberEntry): number {
    const { suspicionMult, suspicionMaxMult, probePeriodMs, expectedConfirmations } = this.#options
    if (suspect.isPingLost && suspect.isRedialRefused) return this.#options.refusedSuspicionMs
    const members = this.#table.activeCount
    const mult = suspicionMult * this.#health.latencyFactor
    const minMs = suspicionMinMs({ mult, probePeriodMs, members })
    if (suspect.isReportedDead) return minMs
    const others = this.#table.inState('alive').length - 1
    return suspicionTimeoutMs({
      confirmations: Math.max(0, suspect.suspectedBy.size - 1),
      confirmationsNeeded: Math.min(expectedConfirmations, Math.max(0, others)),
      minMs,
      maxMs: minMs * suspicionMaxMult,
    })
  }

  /**
   * Whether a new update should be gossiped at once. In a slow cluster, a new update waits for the
   * next round, and shares its packets with others.
   */
  get #hasUrgentGossip(): boolean {
    return this.#broadcasts.hasUnsent && this.#health.latencyFactor === 1
  }

  #tickGossip(nowMs: number): void {
    if (this.#broadcasts.length === 0) return
    if (nowMs < this.#nextGossipMs && !this.#hasUrgentGossip) return
    this.#nextGossipMs = nowMs + this.#options.gossipPeriodMs * this.#health.latencyFactor
    this.#gossip([], this.#options.gossipFanout)
  }

  #gossip(priority: readonly MemberUpdate[], fanout: number): void {
    const peers = this.#table.pickRandom(fanout, [this.#self], this.#random)
    for (const peer of peers) this.#effects.send(byBestPath(peer), { kind: 'gossip' }, priority)
  }

  #tickReconnects(nowMs: number): void {
    if (nowMs < this.#nextReconnectMs) return
    const periodMs = this.#options.reconnectPeriodMs
    this.#nextReconnectMs = nowMs + periodMs / 2 + this.#random.below(periodMs)
    const inactive = this.#table.inState('dead', 'left')
    const target = inactive.length === 0 ? undefined : inactive[this.#random.below(inactive.length)]
    if (target !== undefined) this.#prober.pingOnce(target, nowMs)
  }

  #onConnection(node: NodeId, event: 'up' | 'down' | 'refused', nowMs: number): void {
    const entry = this.#table.get(node)
    if (entry === undefined || node === this.#self || this.#isLeaving) return
    const isInactive = entry.state === 'dead' || entry.state === 'left'
    if (event === 'up') {
      entry.isRedialRefused = false
      if (isInactive) this.#prober.pingOnce(entry, nowMs)
      return
    }
    if (isInactive) return
    if (event === 'refused') entry.isRedialRefused = true
    this.#prober.start(entry, nowMs)
  }

  #join(seeds: readonly Seed[], nowMs: number): void {
    for (const seed of seeds) {
      this.#removed.delete(seed.id)
      this.#merge.addSeed(seed, nowMs)
    }
  }

  #leave(nowMs: number): void {
    if (this.#isLeaving) return
    this.#isLeaving = true
    // Gossip to random members alone misses one of ten members in about every twentieth leave.
    this.#gossip([this.#merge.leave(nowMs)], this.#table.activeCount)
  }

  #remove(node: NodeId, nowMs: number): void {
    if (node === this.#self) return
    this.#removed.add(node)
    this.#broadcasts.removeFor(node)
    this.#prober.cancel(node)
    const entry = this.#table.get(node)
    if (entry === undefined) return
    this.#table.remove(node)
    entry.state = 'left'
    entry.check = 'done'
    entry.sinceMs = nowMs
    this.#effects.emitMemberChanged(entry)
  }

  #sender(): MessageSender {
    const { id, incarnation } = this.#merge.selfEntry()
    return { id, incarnation, health: this.#health.score }
  }
}

const replyRecipient = (
  input: Extract<MembershipInput, { readonly kind: 'packet' | 'frame' }>,
): Recipient => {
  const member = input.message.sender.id
  return input.kind === 'frame'
    ? { over: 'stream', member }
    : { over: 'datagram', address: input.from, member }
}
