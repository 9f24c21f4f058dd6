import { afterRunning, type Clock } from '#mesh/base/clock.ts'
import type { PeerIdentity } from '#mesh/identity/verify-peer.ts'
import {
  handshakeTimedOut,
  type ChannelHandler,
  type SecureChannel,
} from '../tls/secure-channel.ts'
import type { Way } from './signal.ts'

/** Receives the events of the channel that opens first, or `onClosed` if none does. */
export interface FirstChannelHandler extends Omit<Required<ChannelHandler>, 'onOpen'> {
  onOpen(peer: PeerIdentity, channel: SecureChannel, way: Way): void
  /** The handshake on one of the ways has missed its time limit. */
  onHandshakeTimeout(): void
}

export interface OpenFirstOptions {
  readonly clock: Clock
  /** The ways to try, in order of preference. */
  readonly ways: readonly Way[]
  /** How long a way is tried alone, unless it fails earlier. */
  readonly delayMs: number
  /**
   * Replaces `delayMs` once the direct way has its TCP connection. The peer is then probably only
   * slow, and a detour would cost it a further handshake.
   */
  readonly connectedDelayMs: number
  /** Starts to open a channel on `way`. It must not call the handler before it returns. */
  connect(way: Way, handler: ChannelHandler): SecureChannel
}

/**
 * Tries several ways to a peer with staggered starts, and keeps the first channel that opens, like
 * Happy Eyeballs (RFC 8305 §5). If all fail, the reason is that of the direct way.
 *
 * @param handler - Its methods are copied, so they must not use `this`.
 * @returns A function that ends all attempts. It has no effect on a channel that has opened.
 */
export function openFirst(options: OpenFirstOptions, handler: FirstChannelHandler): () => void {
  const waiting = [...options.ways]
  const attempts = new Set<SecureChannel>()
  let failure: string | null = null
  let cancelDelay: (() => void) | undefined
  let { delayMs } = options

  const delayNext = (): void => {
    cancelDelay?.()
    if (waiting.length > 0) cancelDelay = afterRunning(options.clock, delayMs, startNext)
  }

  const cancel = (): void => {
    cancelDelay?.()
    for (const attempt of attempts) attempt.destroy()
    attempts.clear()
  }

  const startNext = (): void => {
    cancelDelay?.()
    const way = waiting.shift()
    if (way === undefined) {
      if (attempts.size === 0) handler.onClosed(failure ?? 'no relay reaches it')
      return
    }

    delayNext()
    const channel: SecureChannel = options.connect(way, {
      ...handler,
      onConnected: () => {
        if (way === 'direct') {
          delayMs = options.connectedDelayMs
          delayNext()
        }
        return handler.onConnected()
      },
      onOpen: (peer) => {
        attempts.delete(channel)
        cancel()
        handler.onOpen(peer, channel, way)
      },
      onClosed: (reason) => {
        if (!attempts.delete(channel)) return handler.onClosed(reason)
        if (reason === handshakeTimedOut) handler.onHandshakeTimeout()
        if (way === 'direct') [failure, delayMs] = [reason, options.delayMs]
        startNext()
      },
    })
    attempts.add(channel)
  }

  if (waiting.length > 0) startNext()
  else cancelDelay = options.clock.after(0, startNext)
  return cancel
}
