import { unreachable } from '../../base/assert.ts'
import { sleep } from '../../base/clock.ts'
import type { Datagrams } from '../../base/datagrams.ts'
import type { DilatedClock } from '../../base/dilated-clock.ts'
import { parseHostPort } from '../../base/host-port.ts'
import type { NodeId } from '../../base/ids.ts'
import type { Log } from '../../base/log.ts'
import { MeshError } from '../../base/mesh-error.ts'
import { LogThrottle } from '../../base/rate-limit.ts'
import { Membership } from '../../membership/membership.ts'
import type { MembershipEffect, MembershipInput, Seed } from '../../membership/message.ts'
import { lanDefaults, type MembershipOptions } from '../../membership/options.ts'
import type { MemberSigner } from '../../membership/signatures.ts'
import type { Member, MemberMeta } from '../../membership/types.ts'
import type { Detours } from '../../transport/detours.ts'
import type { ConnectionEvent, Transport } from '../../transport/transport.ts'
import { isRefused } from '../../wire/frames.ts'
import { swimProtocol } from '../../wire/member-sync-message.ts'
import {
  decodeSwimMessage,
  encodeSwimMessage,
  maxMetaBytes,
  metaBytes,
  swimSizes,
} from '../../wire/swim-message.ts'
import type { MeshNodeDeps } from '../mesh-node-options.ts'
import { Watchers } from '../watchers.ts'
import { PushPullDriver } from './push-pull-driver.ts'
import type { RecordSigner } from './record-signer.ts'

/**
 * How far an incarnation or epoch may be ahead of the local wall clock. Both start at their node's
 * clock, and a node further ahead than this would see every certificate as expired. The limit rises
 * with time, so a node can always exceed a value that its peers accepted.
 */
export const maxClockAheadMs: number = 90 * 24 * 3600 * 1000

export interface MembershipDriverDeps extends Pick<MeshNodeDeps, 'clock' | 'random' | 'log'> {
  readonly datagrams: Datagrams
  /**
   * Whether a member cannot be dialled. UDP is not expected to reach such a member, so blocked UDP
   * is not logged.
   */
  readonly isOutboundOnly?: (node: NodeId) => boolean
  /** Returns where to send a datagram for the advertised address of a member, or null to send none. */
  readonly datagramAddressOf?: (node: NodeId, address: string) => string | null
  readonly detours?: Pick<Detours, 'reportSource'>
  readonly signer: Pick<RecordSigner, 'sign' | 'isSignedBy'>
  /** The TCP transport, for push-pull, and for probes when UDP is blocked. */
  readonly transport: Omit<Transport, 'openStream' | 'onStream' | 'onConnection'>
  /** Returns the maximum event loop delay since the last call. Null disables the sampling. */
  readonly eventLoopDelayMs: (() => number) | null
  /**
   * The clock for waits on peers, which the driver slows down while the cluster responds late. SWIM
   * itself runs on `clock`, because it measures the delays.
   */
  readonly peerClock?: DilatedClock
}

/** This node as a SWIM member. */
export interface MembershipDriverOptions {
  readonly self: NodeId
  /**
   * The name and addresses that this node gossips. If they leave too little space in a packet, the
   * constructor throws `membership/meta-too-long`.
   */
  readonly meta: MemberMeta
  /** Overrides of `lanDefaults`. */
  readonly membership?: Partial<MembershipOptions>
}

/**
 * Least time between two ticks. Ticks happen when due, but this interval batches updates that
 * arrive close together.
 */
const minTickMs = 25
const samplePeriodMs = 1000
/**
 * How long `leave` waits for the news to spread: three gossip rounds, for the members whose own
 * notice of the leave was lost.
 */
const leaveDelayMs = 300

/**
 * Runs the pure `Membership` state machine: feeds it packets, frames and ticks, and performs its
 * effects.
 */
export class MembershipDriver {
  readonly #membership: Membership
  readonly #deps: MembershipDriverDeps
  readonly #pushPull: PushPullDriver
  #duplicateListener: (address: string) => void = () => {}
  #relayedAckListener: (node: NodeId) => void = () => {}
  /** Members that were last logged as unreachable over UDP. */
  readonly #udpBlocked = new Set<NodeId>()
  readonly #log: Log
  readonly #logThrottle: LogThrottle
  readonly #watchers = new Watchers<Member>()
  #meta: MemberMeta
  #tickedMs: number
  #sampledMs: number
  #nextTick: { readonly atMs: number; readonly cancel: () => void } | null = null
  #isStopped = false

  constructor(deps: MembershipDriverDeps, { self, meta, membership }: MembershipDriverOptions) {
    const { datagrams, transport, clock, random, log } = deps
    checkMetaSize(meta)
    this.#meta = meta
    this.#deps = deps
    this.#log = log.child('membership')
    this.#logThrottle = new LogThrottle(clock)

    this.#membership = new Membership({
      self,
      meta,
      incarnation: Math.floor(clock.nowMs()),
      maxIncarnation: () => clock.nowMs() + maxClockAheadMs,
      random,
      signer: textSigner(deps.signer),
      sizes: swimSizes,
      options: { ...lanDefaults, ...membership },
      // A manager is connected to all members.
      relayFor: (target) => {
        const managers = transport.connected().includes(target) ? [] : transport.managers()
        return managers.length === 0 ? null : (managers[random.below(managers.length)] ?? null)
      },
    })

    this.#pushPull = new PushPullDriver({
      ...deps,
      clock: deps.peerClock ?? clock,
      log: this.#log,
      membership: this.#membership,
      merge: (from, updates) => this.#step({ kind: 'merge', updates }, from),
    })

    datagrams.onPacket((from, packet) => this.#receive(from, packet))
    transport.onFrame(swimProtocol, (from, frame) => this.#receiveFrame(from, frame))
    this.#tickedMs = clock.monotonicMs()
    this.#sampledMs = this.#tickedMs
    this.#scheduleTick()
  }

  /** Returns all known members, including this node. */
  members(): readonly Member[] {
    return this.#membership.members()
  }

  /** Lifeguard's local health score. 0 is healthy. */
  get health(): number {
    return this.#membership.health
  }

  /** Emits all members, then batches of changed ones. Returns an unsubscribe function. */
  watch(listener: (members: readonly Member[]) => void): () => void {
    return this.#watchers.add(listener, () => this.members())
  }

  /** Receives the events of `Transport.onConnection`. */
  connectionEvent(node: NodeId, event: ConnectionEvent): void {
    this.#step({ kind: 'connection', node, event })
    if (event === 'up') this.#pushPull.onPeerUp(node)
  }

  /** Adds seeds. Members that are already known are not changed. */
  join(seeds: readonly Seed[]): void {
    this.#step({ kind: 'join', seeds })
  }

  /** The metadata that this node gossips. */
  get meta(): MemberMeta {
    return this.#meta
  }

  /**
   * Gossips new metadata for this node.
   *
   * @throws MeshError `membership/meta-too-long`.
   */
  updateMeta(meta: MemberMeta): void {
    checkMetaSize(meta)
    this.#meta = meta
    this.#step({ kind: 'update-meta', meta })
  }

  /** Drops a node that was removed from the cluster. Watchers see it once more, as `left`. */
  removeMember(node: NodeId): void {
    this.#step({ kind: 'remove', node })
  }

  /** Checks whether a process at `address` uses this node's id. See `onDuplicateIdentity`. */
  challenge(address: string): void {
    this.#step({ kind: 'challenge', address })
  }

  /** Sets the listener for a proven duplicate of this node. It replaces the previous listener. */
  onDuplicateIdentity(listener: (address: string) => void): void {
    this.#duplicateListener = listener
  }

  /** Sets the listener for a live member that this node reaches neither over UDP nor over TCP. */
  onRelayedAck(listener: (node: NodeId) => void): void {
    this.#relayedAckListener = listener
  }

  /**
   * Gossips `left`, and resolves once that has had time to spread. The caller then calls `stop`.
   */
  leave(): Promise<void> {
    this.#step({ kind: 'leave' })
    return sleep(this.#deps.clock, leaveDelayMs)
  }

  stop(): void {
    this.#isStopped = true
    this.#pushPull.stop()
    this.#nextTick?.cancel()
  }

  #receive(from: string, packet: Uint8Array): void {
    const message = decodeSwimMessage(packet)
    if (isRefused(message)) {
      return this.#log.debug({ from, ...message }, 'dropped a malformed packet')
    }
    this.#deps.detours?.reportSource(message.sender.id, 'udp', parseHostPort(from)?.host ?? '')
    this.#step({ kind: 'packet', from, message }, from)
  }

  /**
   * Handles a SWIM message that arrived over TCP. It is dropped unless it names the stream's
   * authenticated peer as its sender.
   */
  #receiveFrame(from: NodeId, frame: Uint8Array): void {
    const message = decodeSwimMessage(frame)
    if (isRefused(message)) this.#log.debug({ node: from, ...message }, 'dropped a malformed frame')
    else if (message.sender.id === from) this.#step({ kind: 'frame', message }, from)
  }

  /**
   * Feeds one input to the state machine, performs its effects and schedules the next tick.
   *
   * @param from - The address or the node that sent the input.
   */
  #step(input: MembershipInput, from = ''): void {
    if (this.#isStopped) return
    this.#sampleDelay(input.kind !== 'tick' && this.#nextTick === null)
    const changed: Member[] = []
    for (const effect of this.#membership.step(input, this.#deps.clock.monotonicMs())) {
      this.#perform(effect, changed, from)
    }
    this.#scheduleTick()
    this.#updatePeerClock()
    this.#watchers.emit(changed)
  }

  #updatePeerClock(): void {
    const { peerClock } = this.#deps
    const factor = this.#membership.slowdown
    if (peerClock === undefined || peerClock.factor === factor) return
    peerClock.factor = factor
    if (factor > 1 && this.#logThrottle.shouldLog('slow')) {
      this.#log.info({ factor }, 'this node or its peers respond late; its timeouts are longer')
    }
  }

  /**
   * Reports the event loop delay to the state machine, at most once per `samplePeriodMs`.
   *
   * @param wasAlone - No tick was due, so the sample covers a long time and says nothing about now.
   */
  #sampleDelay(wasAlone: boolean): void {
    const { eventLoopDelayMs, clock } = this.#deps
    if (eventLoopDelayMs === null) return
    const nowMs = clock.monotonicMs()
    if (nowMs - this.#sampledMs < samplePeriodMs) return
    this.#sampledMs = nowMs
    const delayMs = eventLoopDelayMs()
    if (!wasAlone) this.#membership.step({ kind: 'event-loop-delay', delayMs }, nowMs)
  }

  #tick(): void {
    this.#nextTick = null
    this.#tickedMs = this.#deps.clock.monotonicMs()
    this.#step({ kind: 'tick' })
  }

  /**
   * Sets the timer to when the state machine next has work. That can also postpone a tick, as when
   * an ack has ended the wait for it.
   */
  #scheduleTick(): void {
    const atMs = Math.max(this.#tickedMs + minTickMs, this.#membership.dueMs)
    if (this.#nextTick?.atMs === atMs) return
    this.#nextTick?.cancel()
    this.#nextTick = null
    if (atMs === Infinity) return
    // Timers truncate to whole milliseconds.
    const delayMs = Math.max(0, Math.ceil(atMs - this.#deps.clock.monotonicMs()))
    this.#nextTick = { atMs, cancel: this.#deps.clock.after(delayMs, () => this.#tick()) }
  }

  #perform(effect: MembershipEffect, changed: Member[], from: string): void {
    switch (effect.kind) {
      case 'send': {
        const { datagrams, datagramAddressOf } = this.#deps
        const { member, message } = effect
        // A reply goes to the address from which its request came.
        const isReply = message.kind === 'ack' || message.kind === 'nack'
        const isMapped = !isReply && member !== null && datagramAddressOf !== undefined
        const to = isMapped ? datagramAddressOf(member, effect.to) : effect.to
        return to === null ? undefined : datagrams.send(to, encodeSwimMessage(message))
      }

      case 'send-by-stream':
        // A dropped frame is treated like a lost packet.
        this.#deps.transport.send(effect.to, swimProtocol, encodeSwimMessage(effect.message))
        return

      case 'relayed-ack':
        return this.#relayedAckListener(effect.node)

      case 'member-changed':
        this.#logChange(effect.member)
        changed.push(effect.member)
        return

      case 'forged-update':
        // One key for all senders, because a source address is easy to vary.
        if (!this.#logThrottle.shouldLog('forged')) return
        return this.#log.warn(
          { from, about: effect.node },
          'ignored a forged update about a node; a member of the cluster may be compromised',
        )

      case 'duplicate-identity':
        return this.#duplicateListener(effect.address)

      default:
        return unreachable(effect)
    }
  }

  #logChange({ id: node, state, meta, isUdpBlocked }: Member): void {
    this.#log.debug({ node, name: meta.name, state }, 'member changed')
    const wasBlocked = this.#udpBlocked.has(node)
    if (isUdpBlocked === true && !wasBlocked && this.#deps.isOutboundOnly?.(node) !== true) {
      this.#udpBlocked.add(node)
      const fields = { node, name: meta.name, address: meta.gossipAddress }
      this.#log.warn(fields, 'UDP is blocked to or from a member; probing it over TCP')
    } else if (isUdpBlocked !== true && this.#udpBlocked.delete(node)) {
      this.#log.info({ node, name: meta.name }, 'UDP reaches a member again')
    }
  }
}

/**
 * Adapts the signer of records to sign SWIM's texts. A record's payload is JSON and a SWIM text is
 * not, so a signature of one cannot pass for the other.
 */
export const textSigner = (signer: MembershipDriverDeps['signer']): MemberSigner => ({
  sign: (text) => Buffer.from(signer.sign(Buffer.from(text))).toString('base64url'),
  isSignedBy: (node, text, signature) =>
    signer.isSignedBy(node, Buffer.from(text), Buffer.from(signature, 'base64url')),
})

function checkMetaSize(meta: MemberMeta): void {
  const bytes = metaBytes(meta)
  if (bytes <= maxMetaBytes) return
  throw new MeshError({ code: 'membership/meta-too-long', ...meta, bytes, maxBytes: maxMetaBytes })
}
