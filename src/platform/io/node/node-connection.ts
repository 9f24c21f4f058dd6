import type { Clock } from '#mesh/base/clock.ts'
import type { KeepAlive } from '../../kernel/sockets.ts'
import {
  abortIfStalled,
  abortWhenFlushed,
  isDeliveryPaused,
  ReadAfterReset,
} from '../connection-close.ts'
import {
  closeCauseOf,
  loopLimits,
  type Address,
  type CloseCause,
  type Conn,
  type ConnectionHandler,
  type Slab,
} from '../loop.ts'
import { NodeSender } from './node-sender.ts'
import { nativeSockets } from './node-socket.ts'
import type { ReadBufferPool } from './read-buffer-pool.ts'
import {
  addressOf,
  attachReader,
  shutDownHandle,
  type HandleReader,
  type TcpHandle,
} from './tcp-handle.ts'

export interface NodeConnectionHost {
  readonly clock: Clock
  readonly readBuffers: ReadBufferPool
  release(slab: Slab): void
  defer(action: () => void): void
  /** Wraps the bytes that were read in a slab and passes it to the connection's handler. */
  deliver(connection: NodeConnection, buffer: Uint8Array, length: number): void
  markClosed(connection: NodeConnection): void
  /** Frees the connection's slot. */
  remove(connection: NodeConnection): void
}

const noTimeout = (): void => {}

/**
 * One TCP connection of the `node` engine, on a libuv handle. A call that could cause an event only
 * records the request, and `#advance` acts on it at the end of the loop iteration.
 */
export class NodeConnection implements HandleReader {
  readonly conn: Conn
  handler: ConnectionHandler
  /** The port of the listener that accepted it. 0 for an outbound connection. */
  listenPort = 0
  /**
   * The socket's descriptor. Negative before the connection is established and after it is closed.
   */
  fd = -1
  /** No more events are delivered: the connection is closed, reset, or only flushing. */
  isDetached = false
  isPaused = true
  readAfterReset: ReadAfterReset | null = null
  readonly #handle: TcpHandle
  readonly #host: NodeConnectionHost
  readonly #sender: NodeSender
  /** The buffer for the next read, and the part of it that libuv was given. */
  #readBuffer: Uint8Array
  #readView: Uint8Array
  #remote: Address | null = null
  #isReading = false
  /** The bytes of the full reads in a row. libuv turns to the next socket after a shorter read, or after 32 reads. */
  #turnBytes = 0
  #hasEof = false
  #fin: 'none' | 'requested' | 'sending' | 'sent' = 'none'
  #isCloseRequested = false
  #isDrainAwaited = false
  #isScheduled = false
  #resetsOnClose = false
  /** The peer reset the connection without a FIN, so EOF must not be reported as a clean end. */
  #isTruncated = false
  /** Why the connection was closed. Null while the handle is open. */
  #cause: CloseCause | null = null
  #cancelTimeout = noTimeout

  constructor(conn: Conn, handle: TcpHandle, handler: ConnectionHandler, host: NodeConnectionHost) {
    this.conn = conn
    this.handler = handler
    this.#handle = handle
    this.#host = host
    this.#sender = new NodeSender(handle, host)
    this.#readBuffer = host.readBuffers.addConnection()
    this.#readView = host.readBuffers.viewOf(this.#readBuffer)
    attachReader(handle, this.#readView, this)
  }

  get isDialling(): boolean {
    return this.fd < 0 && this.#cause === null
  }

  get queuedBytes(): number {
    return this.#sender.queuedBytes
  }

  /**
   * Whether the peer still lacks data that was sent. A detached connection stays open only while it
   * has data to deliver.
   */
  get hasUnsent(): boolean {
    return this.#cause === null && (this.isDetached || this.queuedBytes > 0)
  }

  /** Bytes that the peer has acknowledged or, without `node:ffi`, that the kernel has accepted. */
  get ackedBytes(): number {
    return this.fd < 0 ? 0 : (nativeSockets()?.ackedBytes(this.fd) ?? this.#sender.writtenBytes)
  }

  get remoteAddress(): Address {
    return (this.#remote ??= addressOf(this.#handle, 'getpeername'))
  }

  get localAddress(): Address {
    return addressOf(this.#handle, 'getsockname')
  }

  /** The connection is closed or the peer has reset it, so sent data is discarded. */
  get isDiscarding(): boolean {
    return this.#cause !== null || this.readAfterReset !== null
  }

  markConnected(fd: number): void {
    this.fd = fd
    if (!this.isDetached) this.#replaceTimeout(noTimeout)
    this.#updateReading()
    if (this.queuedBytes > 0 || this.#fin === 'requested') this.#schedule()
  }

  startConnectTimeout(timeoutMs: number): void {
    if (!this.isDialling || this.isDetached) return
    const abort = (): void => {
      if (this.isDialling) this.fail('timed-out')
    }
    // After a long iteration the connect's result may still be unread, so the check is deferred.
    this.#replaceTimeout(this.#host.clock.after(timeoutMs, () => this.#host.defer(abort)))
  }

  /**
   * Sets the options that only a long-lived connection needs: keepalive, and reset on close. Node
   * closes the sockets of a thread that hung or ran out of heap, and a FIN would then make a
   * truncated stream look complete.
   */
  enableKeepAlive({ idleSeconds, intervalSeconds, count }: KeepAlive): void {
    if (this.#cause !== null) return
    this.#handle.setKeepAlive(true, idleSeconds, intervalSeconds, count)
    this.#setResetOnClose(this.#fin === 'none' || this.#fin === 'requested')
  }

  /** Writes at once if nothing is queued. Returns the number of bytes that need not be queued. */
  sendNow(bytes: Uint8Array, offset: number, length: number): number {
    if (this.fd < 0 || this.queuedBytes > 0) return 0
    const written = this.#sender.sendNow(this.fd, bytes, offset, length)
    if (typeof written === 'number') return written
    this.#onSendFailed(written)
    return length
  }

  /**
   * Queues a chunk for the next write, as `NodeSender.queue` does. Returns false if the source
   * should pause.
   */
  queue(chunk: Uint8Array, slab: Slab | null): boolean {
    this.#sender.queue(chunk, slab)
    this.#schedule()
    if (this.queuedBytes < loopLimits.highWaterBytes) return true
    this.#isDrainAwaited = true
    return false
  }

  setPaused(isPaused: boolean): void {
    this.isPaused = isPaused
    this.#updateReading()
  }

  shutdown(): void {
    if (this.#fin === 'none') this.#fin = 'requested'
    this.#schedule()
  }

  close(): void {
    this.isDetached = true
    if (this.isDiscarding) return this.fail('reset')
    this.#isCloseRequested = true
    this.shutdown()
    if (this.fd >= 0 && this.queuedBytes === 0) return
    const abort = (): void => this.fail('timed-out')
    this.#replaceTimeout(
      abortIfStalled(this.#host.clock, { progressBytes: () => this.ackedBytes, abort }),
    )
  }

  reset(): void {
    this.isDetached = true
    this.fail('reset')
  }

  resetAfterFlush(): void {
    if (this.isDiscarding) return this.reset()
    this.isDetached = true
    this.#replaceTimeout(
      abortWhenFlushed(this.#host.clock, {
        progressBytes: () => this.ackedBytes,
        isFlushed: () => this.#isFlushed(),
        abort: () => this.reset(),
      }),
    )
  }

  /**
   * Closes the connection with RST, for the reason `cause`. libuv refuses a reset during a
   * shutdown, but then a plain close loses no data.
   */
  fail(cause: CloseCause): void {
    if (this.#cause !== null) return
    if (this.#fin === 'sending' || this.#handle.fd < 0) this.#handle.close()
    else this.#handle.reset()
    this.#markClosed(cause)
  }

  onRead(length: number): Uint8Array | undefined {
    const { readBuffers } = this.#host
    const buffer = this.#readBuffer
    if (this.readAfterReset !== null) this.readAfterReset.deliveredBytes += length
    this.#turnBytes = length < this.#readView.length ? 0 : this.#turnBytes + length
    if (this.#turnBytes >= loopLimits.maxTurnBytes) this.#awaitNextTurn()

    this.#readBuffer = readBuffers.bufferAfter(length)
    if (this.isDetached) readBuffers.release(buffer)
    else this.#host.deliver(this, buffer, length)
    this.#updateReading()
    const view = readBuffers.viewOf(this.#readBuffer)
    return view === this.#readView ? undefined : (this.#readView = view)
  }

  onReadEnd(code: string): void {
    if (code !== 'EOF') return this.fail(closeCauseOf(code, true))
    this.#hasEof = true
    if (!this.isDetached && !this.#isTruncated) this.handler.onEnd(this.conn)
    if (this.readAfterReset !== null) this.fail('reset')
    else if (this.#fin === 'sending' || this.#fin === 'sent') this.#closeCleanly()
  }

  readonly #advance = (): void => {
    this.#isScheduled = false
    if (this.#cause !== null) return this.#reportClosed(this.#cause)
    if (this.fd < 0) return
    if (this.queuedBytes > 0) return this.#sender.flush((code) => this.#onWritten(code))
    if (this.#fin === 'requested' && this.readAfterReset === null) this.#sendFin()
    else if (this.#fin === 'sent' && this.#isCloseRequested) this.#closeCleanly()
  }

  #onWritten(code: string | null): void {
    if (code !== null) this.#onSendFailed(code)
    if (this.#cause !== null) return
    if (this.queuedBytes > 0 || this.#fin === 'requested') this.#schedule()
    if (this.queuedBytes > 0 || !this.#isDrainAwaited) return
    this.#isDrainAwaited = false
    if (!this.isDetached) this.handler.onDrained(this.conn)
  }

  #setResetOnClose(isOn: boolean): void {
    if (isOn === this.#resetsOnClose) return
    this.#resetsOnClose = isOn
    nativeSockets()?.setResetOnClose(this.#handle.fd, isOn)
  }

  #sendFin(): void {
    this.#setResetOnClose(false)
    // The peer has already sent its FIN, so `close` has the same effect with fewer calls.
    if (this.#hasEof) return this.#closeCleanly()
    this.#fin = 'sending'
    shutDownHandle(this.#handle, () => {
      this.#fin = 'sent'
      if (this.#isCloseRequested) this.#closeCleanly()
    })
  }

  /**
   * Handles a failed write. After a peer reset the connection keeps reading, because data that the
   * peer sent before may still be unread. EPIPE means that the peer sent a FIN too.
   */
  #onSendFailed(code: string): void {
    if (this.#cause !== null) return
    const isPeerReset = code === 'EPIPE' || code === 'ECONNRESET'
    if (!isPeerReset || this.#hasEof || this.isDetached) return this.fail(closeCauseOf(code, true))
    const readAfterReset = new ReadAfterReset()
    this.readAfterReset = readAfterReset
    this.#isTruncated = code === 'ECONNRESET'
    const abort = (): void => this.fail('reset')
    const progressBytes = (): number => readAfterReset.deliveredBytes
    this.#replaceTimeout(abortIfStalled(this.#host.clock, { progressBytes, abort }))
    this.#updateReading()
    this.#sender.drop()
  }

  /**
   * Whether the peer has acknowledged everything that was sent. Without `node:ffi`, data counts as
   * delivered once the kernel has accepted it.
   */
  #isFlushed(): boolean {
    if (this.queuedBytes > 0 || this.#fin === 'requested' || this.#fin === 'sending') return false
    return nativeSockets()?.isFullyAcked(this.fd) ?? true
  }

  #awaitNextTurn(): void {
    this.#host.defer(() => {
      this.#turnBytes = 0
      this.#updateReading()
    })
  }

  #updateReading(): void {
    const isWanted = !isDeliveryPaused(this) && this.#turnBytes < loopLimits.maxTurnBytes
    if (isWanted === this.#isReading || this.fd < 0 || this.#hasEof) return
    this.#isReading = isWanted
    if (isWanted) this.#handle.readStart()
    else this.#handle.readStop()
  }

  #replaceTimeout(cancelTimeout: () => void): void {
    this.#cancelTimeout()
    this.#cancelTimeout = cancelTimeout
  }

  #closeCleanly(): void {
    if (this.#cause !== null) return
    this.#handle.close()
    this.#markClosed('ended')
  }

  #markClosed(cause: CloseCause): void {
    this.#cause = cause
    this.fd = -1
    this.#host.markClosed(this)
    this.#replaceTimeout(noTimeout)
    this.#schedule()
  }

  #reportClosed(cause: CloseCause): void {
    const shouldReport = !this.isDetached
    this.isDetached = true
    this.#host.readBuffers.removeConnection(this.#readBuffer)
    this.#host.remove(this)
    this.#sender.drop()
    if (shouldReport) this.handler.onClosed(this.conn, cause)
  }

  #schedule(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    this.#host.defer(this.#advance)
  }
}
