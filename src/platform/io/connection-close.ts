import { backoffMs } from '#mesh/base/backoff.ts'
import type { Clock } from '#mesh/base/clock.ts'

// What the loop and the tunnel streams need to end a connection without losing data: timeouts for
// a close that makes no progress, and the delivery of data that is unread after a peer reset.

/** How long a closing connection may make no progress. */
const closeTimeoutMs = 30_000
/** Bounds of the interval between checks for the last ACK, which usually comes at once. */
const initialPollMs = 5
const maxPollMs = 1000

/** A connection that is being closed and still has data in flight. */
export interface ClosingPeer {
  /** A counter that changes whenever data moves. */
  readonly progressBytes: () => number
  readonly abort: () => void
}

/** Aborts the connection after 30 s without progress. Returns a cancel function. */
export function abortIfStalled(clock: Clock, peer: ClosingPeer): () => void {
  let progress = peer.progressBytes()
  let cancel = clock.after(closeTimeoutMs, check)
  return () => cancel()

  function check(): void {
    const before = progress
    progress = peer.progressBytes()
    if (progress !== before) cancel = clock.after(closeTimeoutMs, check)
    else peer.abort()
  }
}

/**
 * Like `abortIfStalled`, but also aborts as soon as the peer has all data, which may be
 * immediately. An earlier RST would discard what the kernel still holds.
 */
export function abortWhenFlushed(
  clock: Clock,
  peer: ClosingPeer & { readonly isFlushed: () => boolean },
): () => void {
  if (peer.isFlushed()) {
    peer.abort()
    return () => {}
  }
  let polls = 0
  let cancelPoll = clock.after(initialPollMs, check)
  const cancelTimeout = abortIfStalled(clock, { progressBytes: peer.progressBytes, abort })
  return cancel

  function cancel(): void {
    cancelPoll()
    cancelTimeout()
  }

  function abort(): void {
    cancel()
    peer.abort()
  }

  function check(): void {
    if (peer.isFlushed()) return abort()
    polls += 1
    cancelPoll = clock.after(backoffMs(polls, initialPollMs, maxPollMs), check)
  }
}

/**
 * Bytes that are delivered even to a paused reader after a peer reset. Added to a queue at its
 * high-water mark and one more read, this stays below `maxQueuedBytes`.
 */
const maxBytesPastPause = 128 * 1024
/**
 * How much a source may still send to a reset peer before it is paused. This exceeds the kernel's
 * buffers on a path, so a source that reads only after it has finished sending still sees the
 * reset.
 */
const maxDiscardedBytes = 32 * 1024 * 1024

/**
 * Tracks the data that is still unread after the peer reset the connection. The first 128 KiB are
 * delivered even to a paused reader, so that it sees the reset promptly. The rest, which can be
 * megabytes, is delivered at the reader's pace.
 */
export class ReadAfterReset {
  deliveredBytes = 0
  #discardedBytes = 0

  get overridesPause(): boolean {
    return this.deliveredBytes < maxBytesPastPause
  }

  /**
   * Counts bytes that can no longer be sent to the peer. False: the source should pause for good.
   */
  discard(bytes: number): boolean {
    this.#discardedBytes += bytes
    return this.#discardedBytes < maxDiscardedBytes
  }
}

/** Whether received data must be withheld from the connection's handler. */
export const isDeliveryPaused = (connection: {
  readonly isPaused: boolean
  readonly readAfterReset: ReadAfterReset | null
}): boolean => connection.isPaused && connection.readAfterReset?.overridesPause !== true
