import { headroom, slabBytes } from '../../kernel/arena.ts'
import { cancelled, noBuffer, type Completion } from '../../kernel/io-engine.ts'
import { isDeliveryPaused } from '../connection-close.ts'
import { highLoadReadBytes, loopLimits, type Slab } from '../loop.ts'
import type { RingConnection } from './ring-connection.ts'
import type { RingContext } from './ring-context.ts'
import type { Splicer } from './splicer.ts'

/** The other parts of the `RingLoop` that a `Receiver` uses. */
export interface ReceiverDeps extends RingContext {
  readonly splicer: Splicer
  /** Called when a receive fails. `result` is a negative errno. */
  readonly onFailed: (connection: RingConnection, result: number) => void
  /**
   * Called when nothing more will be received. If the peer sent a FIN, the handler has had `onEnd`.
   */
  readonly onEnded: (connection: RingConnection) => void
}

/** Receives data for the connections of a loop and delivers it, respecting pauses. */
export class Receiver {
  readonly #deps: ReceiverDeps

  constructor(deps: ReceiverDeps) {
    this.#deps = deps
  }

  /** Continues after a pause, starting with the data that arrived during it. */
  resume(connection: RingConnection): void {
    if (connection.pending.length === 0 && !connection.hasEof) this.receive(connection)
    else this.#deliverLater(connection)
  }

  /**
   * Asks for more data. A bulk transfer with unread data waits for its turn, usually only until the
   * end of this iteration. Otherwise 64 downloads could take all provided buffers in every iteration.
   */
  receive(connection: RingConnection): void {
    const mustWait = connection.isBulk && !connection.isEmpty
    if (!mustWait) return this.receiveNow(connection)
    if (!connection.canReceive || this.#deps.splicer.tryStart(connection)) return
    this.#deps.bufferWaiters.add(connection)
    this.#deps.scheduler.requestIteration()
  }

  /**
   * Queues a receive if the connection wants data. A quiet connection gets a multishot receive. A
   * bulk transfer gets one slab at a time, and so does every connection under high load, because
   * whatever a multishot receive reads before it is cancelled must be buffered.
   */
  receiveNow(connection: RingConnection): void {
    if (!connection.canReceive) return
    if (this.#deps.splicer.tryStart(connection)) return
    const { isHighLoad } = this.#deps.connections
    connection.isReceiving = true
    connection.burstBytes = 0
    connection.isMultishot = connection.isEmpty && !connection.isBulk && !isHighLoad
    if (connection.isMultishot) this.#deps.engine.recvMultishot(connection)
    else this.#deps.engine.recv(connection, isHighLoad ? highLoadReadBytes : 0)
    this.#deps.scheduler.requestIteration()
  }

  onCompletion(connection: RingConnection, completion: Completion): void {
    const { result, slab, hasMore } = completion
    if (!hasMore) connection.isReceiving = false
    connection.isEmpty = !completion.hasPendingData && result !== noBuffer
    if (slab >= 0 && (result <= 0 || connection.isDetached)) this.#deps.engine.arena.release(slab)
    if (connection.isClosed) return
    if (result > 0) this.#onData(connection, slab, result)
    else if (result === 0) connection.hasEof = true
    else if (result === noBuffer) this.#deps.bufferWaiters.add(connection)
    else if (result !== cancelled && !connection.isDetached) {
      return this.#deps.onFailed(connection, result)
    }
    this.advance(connection)
  }

  #onData(connection: RingConnection, arenaSlab: number, length: number): void {
    const { isHighLoad } = this.#deps.connections
    const hasLowThreshold = connection.isBulk || isHighLoad
    connection.isBulk = length >= (hasLowThreshold ? highLoadReadBytes : slabBytes - headroom)
    if (connection.isDetached) return
    const slab = this.#deps.slabs.adoptReceived(arenaSlab, length)

    const hasHadTurn = connection.burstBytes >= loopLimits.maxTurnBytes
    if (!connection.isMultishot) connection.burstBytes += length
    if (hasHadTurn) this.#deliverLater(connection)

    const mustQueue = hasHadTurn || isDeliveryPaused(connection) || connection.pending.length > 0
    if (mustQueue) connection.pending = [...connection.pending, { slab, length }]
    const shouldCancel = mustQueue || isHighLoad || connection.isBulk
    if (connection.isReceiving && connection.isMultishot && shouldCancel) {
      connection.isMultishot = false
      this.#deps.engine.cancelMultishot(connection)
    }
    if (!mustQueue) this.#emit(connection, slab, length)
  }

  #emit({ conn, handler, readAfterReset }: RingConnection, slab: Slab, length: number): void {
    if (readAfterReset !== null) readAfterReset.deliveredBytes += length
    handler.onReceive(conn, slab, headroom, length)
  }

  #deliverLater(connection: RingConnection): void {
    if (connection.isDeliveryScheduled) return
    connection.isDeliveryScheduled = true
    this.#deps.scheduler.nextIteration(() => {
      connection.isDeliveryScheduled = false
      this.#deliverPending(connection)
    })
  }

  #deliverPending(connection: RingConnection): void {
    let turnBytes = 0
    while (!isDeliveryPaused(connection) && !connection.isDetached) {
      const [first, ...others] = connection.pending
      if (first === undefined) break
      if (turnBytes >= loopLimits.maxTurnBytes) return this.#deliverLater(connection)
      turnBytes += first.length
      connection.pending = others
      this.#emit(connection, first.slab, first.length)
    }
    this.advance(connection)
  }

  /** Once all received data is delivered, receives more or reports EOF. */
  advance(connection: RingConnection): void {
    if (connection.isDetached || isDeliveryPaused(connection) || connection.pending.length > 0) {
      return
    }
    if (!connection.hasEof) {
      if (!connection.isReceiving && !connection.isAwaitingBuffer) this.receive(connection)
      return
    }
    if (!connection.isEofDelivered && !connection.isTruncated) {
      connection.isEofDelivered = true
      connection.handler.onEnd(connection.conn)
    }
    this.#deps.onEnded(connection)
  }
}
