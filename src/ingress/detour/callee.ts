import { isIPv4 } from 'node:net'
import { crc32 } from 'node:zlib'
import type { NodeId } from '#mesh/base/ids.ts'
import { BidirectionalCopy } from '#platform/io/bidirectional-copy.ts'
import type { ByteStream } from '#platform/io/byte-stream.ts'
import type { Address, Loop } from '#platform/io/loop.ts'
import { UpstreamSocket, type UpstreamDialOptions } from '#platform/io/socket-stream.ts'
import { encodePreface } from '#wire/detour-preface.ts'
import { openTimeoutMs, type PeerAddress, type SecureChannels } from '../tls/secure-channel.ts'
import type { IncomingCall } from './broker-message.ts'
import { unreportedCounters } from './detour-relay.ts'

/**
 * Limit on the open calls to each port of the daemon, for one caller through one relay. A daemon's
 * pools hold about 300 connections to a control port.
 */
export const maxDaemonCalls = { control: 384, gossip: 8 }
/**
 * Limit on the open calls to the daemon that one relay carries for other callers. The relay's own
 * call-backs count apart, so that they cannot be crowded out.
 */
const maxDaemonCallsPerRelay = 576
/**
 * The range of source addresses from which calls reach the daemon: 127.128.0.0/9. It is on the
 * loopback interface, and no operator is likely to use it.
 */
const sourcePrefix = 0x7f80_0000
const sourceMask = 0x7f_fffe

interface DaemonCall {
  readonly call: IncomingCall
  /** Ends the dial that is in progress, or the copying. */
  abort: () => void
}

/** One worker's part of a callee. It dials the relay, and takes that connection as an inbound one. */
export class Callee {
  readonly #loop: Loop
  readonly #channels: Pick<SecureChannels, 'dialBack'>
  /** The calls for the daemon's ports. */
  readonly #open = new Set<DaemonCall>()
  readonly #traffic = unreportedCounters()

  constructor(loop: Loop, channels: Pick<SecureChannels, 'dialBack'>) {
    this.#loop = loop
    this.#channels = channels
  }

  /**
   * Answers a call: dials the relay, presents the token, and joins the connection to the called
   * port.
   *
   * @param relay - The relay's data path.
   * @param daemon - The port to join the connection to. Null for this node's data path.
   */
  dialBack(call: IncomingCall, relay: PeerAddress, daemon: Address | null): void {
    const preface = encodePreface(call.token)
    if (daemon === null) return this.#channels.dialBack(relay, preface, sourceOf(call))
    if (!this.#hasCapacity(call)) return
    const taken: DaemonCall = { call, abort: () => {} }
    this.#open.add(taken)
    // The relay is dialled first, so that the caller learns at once if the daemon is not there.
    this.#dial(taken, { address: relay, preface }, null, (left) => {
      // The daemon limits handshakes by address, so each caller gets one of its own.
      const address = sourcePrefix | (crc32(sourceOf(call)) & sourceMask)
      const source = isIPv4(daemon.host) && process.platform === 'linux' ? { address } : undefined
      this.#dial(taken, { address: daemon, preface: null, source }, left, (right) => {
        const onFinished = (): void => void this.#open.delete(taken)
        const copy = new BidirectionalCopy({ left, right }, { onFinished })
        taken.abort = () => copy.reset('reset')
        copy.start()
      })
    })
  }

  /** Resets the calls whose caller or relay is not a member any more. */
  keepOnly(isMember: (node: NodeId) => boolean): void {
    for (const { call, abort } of this.#open) {
      if (!isMember(call.node) || !isMember(call.relay)) abort()
    }
  }

  #hasCapacity({ relay, node, port }: IncomingCall): boolean {
    const ofRelay = [...this.#open].filter(({ call }) => call.relay === relay)
    const ofCaller = ofRelay.filter(({ call }) => call.node === node && call.port === port)
    const maxOfCaller = port === 'gossip' ? maxDaemonCalls.gossip : maxDaemonCalls.control
    const relayed = node === relay ? [] : ofRelay.filter(({ call }) => call.node !== relay)
    return relayed.length < maxDaemonCallsPerRelay && ofCaller.length < maxOfCaller
  }

  /**
   * Opens one of the two connections of a call to the daemon. A failure ends the call.
   *
   * @param held - The connection to the relay, which is reset if this dial fails.
   */
  #dial(
    taken: DaemonCall,
    to: Pick<UpstreamDialOptions, 'address' | 'preface' | 'source'>,
    held: ByteStream | null,
    onOpen: (stream: ByteStream) => void,
  ): void {
    const options = { ...to, timeoutMs: openTimeoutMs, traffic: this.#traffic, onExhausted() {} }
    const abort = (): void => {
      socket.cancel()
      held?.reset()
      this.#open.delete(taken)
    }
    taken.abort = abort
    const socket = new UpstreamSocket(this.#loop, options, { onOpen, onFailed: abort })
    held?.setHandler({
      onReceive: (_stream, slab) => this.#loop.release(slab),
      onEnd() {},
      onDrained() {},
      onClosed: abort,
    })
  }
}

/**
 * Returns the key under which a caller's handshakes are limited. It includes the relay, so that a
 * relay cannot use up what a caller may have through another relay.
 */
const sourceOf = ({ node, relay }: IncomingCall): string => `${node} through ${relay}`
