import { errorName } from '../../kernel/syscalls.ts'
import { abortIfStalled, abortWhenFlushed, ReadAfterReset } from '../connection-close.ts'
import { closeCauseOf, type CloseCause, type Slab } from '../loop.ts'
import type { RingConnection } from './ring-connection.ts'
import type { RingContext } from './ring-context.ts'

const EPIPE = 32
const ECONNRESET = 104

/** The other parts of the `RingLoop` that a `RingCloser` uses. */
export interface RingCloserDeps extends RingContext {
  readonly flushLater: (connection: RingConnection) => void
  readonly release: (slab: Slab) => void
  readonly resumeReceiving: (connection: RingConnection) => void
  readonly stopSplice: (connection: RingConnection) => void
}

/** Ends the connections of a loop: by an orderly close, a reset from either side, or a timeout. */
export class RingCloser {
  readonly #deps: RingCloserDeps

  constructor(deps: RingCloserDeps) {
    this.#deps = deps
  }

  startConnectTimeout(connection: RingConnection, timeoutMs: number): void {
    if (connection.isConnected || connection.isDetached) return
    const { clock, scheduler } = this.#deps
    connection.cancelTimeout = clock.after(timeoutMs, () => {
      // After a long iteration the connect's CQE may still be unread, so the check is deferred.
      scheduler.defer(() => {
        if (!connection.isConnected) this.fail(connection, 'timed-out')
      })
    })
  }

  close(connection: RingConnection): void {
    const { clock, sockets, flushLater } = this.#deps
    connection.isDetached = true
    if (connection.errno !== 0) return this.reset(connection)
    connection.isCloseRequested = true
    connection.clearTimeout()
    connection.cancelTimeout = abortIfStalled(clock, {
      progressBytes: () => sockets.ackedBytes(connection.fd),
      abort: () => this.reset(connection),
    })
    flushLater(connection)
  }

  resetAfterFlush(connection: RingConnection): void {
    const { clock, sockets } = this.#deps
    const { sendQueue, fd } = connection
    connection.isDetached = true
    if (connection.errno !== 0) return this.reset(connection)
    connection.clearTimeout()
    connection.cancelTimeout = abortWhenFlushed(clock, {
      progressBytes: () => sockets.ackedBytes(fd),
      isFlushed: () => sendQueue.isEmpty && !connection.isFinPending && sockets.isFullyAcked(fd),
      abort: () => this.reset(connection),
    })
  }

  /** Closes the connection if both directions have ended, or if it was reset and is now drained. */
  finishIfDone(connection: RingConnection): void {
    const { isDetached, errno, isEofDelivered, hasSentFin } = connection
    if (isDetached) return
    if (errno !== 0) {
      if (connection.isFullyDelivered) this.failWithErrno(connection, errno)
    } else if (isEofDelivered && hasSentFin) {
      connection.isDetached = true
      this.teardown(connection)
      connection.handler.onClosed(connection.conn, 'ended')
    }
  }

  /**
   * Handles a failed send. After a peer reset the connection is first drained, because data that
   * the peer sent before may still be unread in the kernel.
   */
  onSendFailed(connection: RingConnection, errno: number): void {
    if (connection.errno !== 0) return
    const isPeerReset = errno === -EPIPE || errno === -ECONNRESET
    if (isPeerReset && !connection.isEofDelivered) this.#drainAfterReset(connection, errno)
    else this.failWithErrno(connection, errno)
  }

  onReceiveFailed(connection: RingConnection, errno: number): void {
    connection.hasEof = true
    if (connection.pending.length === 0) this.failWithErrno(connection, errno)
    else this.#drainAfterReset(connection, errno)
  }

  failWithErrno(connection: RingConnection, errno: number): void {
    this.fail(connection, closeCauseOf(errorName(-errno), true))
  }

  /** Resets the connection and reports `cause` to its handler. */
  fail(connection: RingConnection, cause: CloseCause): void {
    if (connection.isClosed) return
    const shouldReport = !connection.isDetached
    this.reset(connection)
    if (shouldReport) connection.handler.onClosed(connection.conn, cause)
  }

  /** Sends RST at once. No event follows. */
  reset(connection: RingConnection): void {
    connection.isDetached = true
    if (connection.isClosed) return
    if (connection.fd >= 0) this.#deps.sockets.disconnect(connection.fd)
    this.teardown(connection)
  }

  /** Closes the descriptor and releases the slabs. Pending operations keep the slot in use. */
  teardown(connection: RingConnection): void {
    const { release, stopSplice, scheduler } = this.#deps
    connection.isClosed = true
    this.#deps.connections.markClosed(connection)
    connection.clearTimeout()
    stopSplice(connection)
    for (const { slab } of connection.pending) release(slab)
    connection.pending = []
    // During a send the kernel may still read these slabs.
    if (!connection.isSending) connection.sendQueue.releaseAll(this.#deps)
    if (connection.fd >= 0) this.closeFd(connection.fd)
    if (!connection.hasPendingOps) scheduler.nextIteration(() => this.freeIfIdle(connection))
  }

  /** Frees the slot of a closed connection once its last CQE has arrived. */
  freeIfIdle(connection: RingConnection): void {
    if (!connection.isClosed || connection.hasPendingOps) return
    if (this.#deps.connections.remove(connection)) connection.sendQueue.releaseAll(this.#deps)
  }

  #drainAfterReset(connection: RingConnection, errno: number): void {
    if (connection.isDetached) return this.failWithErrno(connection, errno)
    connection.errno = errno
    // A reset that follows a FIN is reported as EPIPE. In that case the EOF is real.
    connection.isTruncated = errno !== -EPIPE
    connection.readAfterReset ??= new ReadAfterReset()
    this.#startDrainTimeout(connection, errno)
    this.#deps.resumeReceiving(connection)
    if (!connection.isDrainAwaited) return
    connection.isDrainAwaited = false
    connection.handler.onDrained(connection.conn)
  }

  /**
   * Fails a reset connection if the delivery of its remaining data stalls. The remaining data moves
   * only as fast as its destination reads, which may be never.
   */
  #startDrainTimeout(connection: RingConnection, errno: number): void {
    const { clock, sockets } = this.#deps
    connection.clearTimeout()
    connection.cancelTimeout = abortIfStalled(clock, {
      progressBytes: () =>
        (connection.readAfterReset?.deliveredBytes ?? 0) +
        sockets.ackedBytes(connection.splice?.target.fd ?? -1),
      abort: () => this.failWithErrno(connection, errno),
    })
  }

  /** Closes through the engine, so that the close follows all queued operations on `fd`. */
  closeFd(fd: number): void {
    this.#deps.engine.closeFd(fd)
    this.#deps.scheduler.requestIteration()
  }
}
