import type { Stream, StreamMessageEvent } from '@libp2p/interface'
import { InvariantError } from '../../base/assert.ts'
import type { NodeId } from '../../base/ids.ts'
import type { Log } from '../../base/log.ts'
import { errorMessage } from '../../base/mesh-error.ts'
import { encodeFrame, FrameSplitter } from '../../wire/frames.ts'
import type { FrameStream } from '../transport.ts'
import { batchWindowUpdates } from './window-update.ts'

/** Largest frame on a stream. A longer incoming frame aborts the stream. */
export const maxFrameBytes = 4 * 1024 * 1024
/** The send queue limit for a slow peer. Beyond it, `send` returns false. */
export const maxQueuedBytes = 8 * 1024 * 1024
const closeTimeoutMs = 2000

/** Length-prefixed frames over one libp2p stream. Reading is paused until `onFrame` is called. */
export class FramedStream implements FrameStream {
  readonly peer: NodeId
  readonly #stream: Stream
  readonly #log: Log
  readonly #splitter = new FrameSplitter(maxFrameBytes)
  readonly #closeListeners: (() => void)[] = []
  #frameListener: ((frame: Uint8Array) => void) | null = null
  #isClosed = false

  constructor(stream: Stream, peer: NodeId, log: Log) {
    this.peer = peer
    this.#stream = stream
    this.#log = log
    if (stream.status !== 'open') {
      this.#isClosed = true
      return
    }
    // Without the pause, libp2p would buffer 4 MiB and then reset the stream.
    stream.pause()
    batchWindowUpdates(stream)
    stream.addEventListener('close', () => this.#markClosed())
    // No protocol here uses half-close.
    stream.addEventListener('remoteCloseWrite', () => this.close())
    this.#closeIfEnded()
  }

  get isClosed(): boolean {
    return this.#isClosed
  }

  send(frame: Uint8Array): boolean {
    if (this.#isClosed || frame.length > maxFrameBytes) return false
    const queuedBytes = this.#stream.writeBufferLength
    if (queuedBytes > 0 && queuedBytes + frame.length > maxQueuedBytes) return false
    try {
      this.#stream.send(encodeFrame(frame))
      return true
    } catch {
      // The stream is closing. Its `close` event follows.
      return false
    }
  }

  onFrame(listener: (frame: Uint8Array) => void): void {
    const isFirst = this.#frameListener === null
    this.#frameListener = listener
    if (!isFirst || this.#isClosed) return
    this.#stream.addEventListener('message', (event) => this.#onMessage(event))
    this.#stream.resume()
    this.#closeIfEnded()
  }

  /**
   * Calls `listener` once when the stream closes. If it is already closed, the listener runs in a
   * microtask.
   */
  onClose(listener: () => void): void {
    if (this.#isClosed) queueMicrotask(listener)
    else this.#closeListeners.push(listener)
  }

  close(): void {
    if (this.#isClosed) return
    this.#markClosed()
    const signal = AbortSignal.timeout(closeTimeoutMs)
    const abort = (error: unknown): void => this.#stream.abort(error as Error)
    void this.#stream.close({ signal }).catch(abort)
    void this.#stream.closeRead({ signal }).catch(abort)
  }

  /**
   * Closes the stream if the peer has closed it and nothing is left to read. A peer's FIN can arrive
   * together with the protocol negotiation, before anything listens for `remoteCloseWrite`.
   * See `test/findings/libp2p-close-before-dial-returns.sh`.
   */
  #closeIfEnded(): void {
    const { remoteWriteStatus, readBufferLength } = this.#stream
    if (remoteWriteStatus === 'closed' && readBufferLength === 0) this.close()
  }

  #onMessage(event: StreamMessageEvent): void {
    const { data } = event
    const chunks = data instanceof Uint8Array ? [data] : data
    for (const chunk of chunks) {
      const frames = this.#splitter.push(chunk)
      if ('refused' in frames) return this.#abort(frames.refused)
      for (const frame of frames) {
        if (this.#isClosed) return
        const isHandled = catchHandlerErrors(this.#log, this.#stream.protocol, () =>
          this.#frameListener?.(frame),
        )
        if (!isHandled) return this.#abort('a frame could not be handled')
      }
    }
  }

  #abort(reason: string): void {
    this.#log.warn({ node: this.peer, protocol: this.#stream.protocol, reason }, 'stream aborted')
    this.#markClosed()
    this.#stream.abort(new Error(reason))
  }

  #markClosed(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    for (const listener of this.#closeListeners.splice(0)) {
      catchHandlerErrors(this.#log, this.#stream.protocol, listener)
    }
  }
}

interface LongLivedStreamEvents {
  readonly onFrame: (frame: Uint8Array) => void
  /** Called once, when the stream has closed or failed to open. It cannot be reopened. */
  readonly onClose: () => void
}

/** Wraps a `FrameStream` that is still being opened, and queues frames until it is ready. */
export class LongLivedStream {
  readonly #events: LongLivedStreamEvents
  #stream: FrameStream | null = null
  #queued: Uint8Array[] = []
  #queuedBytes = 0
  #isClosed = false

  constructor(open: () => Promise<FrameStream>, events: LongLivedStreamEvents) {
    this.#events = events
    open().then(
      (stream) => this.#onOpen(stream),
      () => this.close(),
    )
  }

  send(frame: Uint8Array): boolean {
    if (this.#isClosed || frame.length > maxFrameBytes) return false
    if (this.#stream !== null) return this.#stream.send(frame)
    if (this.#queuedBytes > 0 && this.#queuedBytes + frame.length > maxQueuedBytes) return false
    this.#queued.push(frame)
    this.#queuedBytes += frame.length
    return true
  }

  close(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#queued = []
    this.#stream?.close()
    this.#events.onClose()
  }

  #onOpen(stream: FrameStream): void {
    if (this.#isClosed) return stream.close()
    this.#stream = stream
    stream.onFrame(this.#events.onFrame)
    stream.onClose(() => this.close())
    const queued = this.#queued
    this.#queued = []
    for (const frame of queued) stream.send(frame)
  }
}

/**
 * Runs a handler of peer input, and logs what it throws. Under libp2p an exception would end the
 * process, so one bad broadcast could crash every node. An `InvariantError` is rethrown.
 *
 * @returns False if `action` threw.
 */
export function catchHandlerErrors(log: Log, handler: string, action: () => void): boolean {
  try {
    action()
    return true
  } catch (error) {
    if (error instanceof InvariantError) throw error
    log.error({ handler, reason: errorMessage(error) }, 'handler failed')
    return false
  }
}
