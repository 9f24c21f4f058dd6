import { Fifo } from '#mesh/base/fifo.ts'
import { slabBytes } from '../../kernel/arena.ts'
import { wouldBlock } from '../../kernel/syscalls.ts'
import type { IovecBuilder } from '../../kernel/iovec-builder.ts'
import { MSG_EOR, MSG_MORE } from '../../kernel/io-engine.ts'
import type { Slab } from '../loop.ts'
import type { SliceQueue } from '../slice-queue.ts'
import type { RingConnection } from './ring-connection.ts'
import type { RingContext } from './ring-context.ts'
import type { SlabAllocator } from './slab-allocator.ts'

/** `onDrained` is called when the send queue falls to this size. */
const lowWaterBytes = 64 * 1024
/** A payload size that fits one TCP segment on any path. */
const singleSegmentBytes = 1200

/** The other parts of the `RingLoop` that a `Sender` uses. */
export interface SenderDeps extends RingContext {
  readonly batcher: SendBatcher
  /** Called when a send fails. `result` is a negative errno. */
  readonly onFailed: (connection: RingConnection, result: number) => void
  /** Called when a send has completed without a CQE. */
  readonly onSendDone: (connection: RingConnection) => void
  readonly onFinSent: (connection: RingConnection) => void
  /** Called when the send queue of a closing connection is empty. */
  readonly onFlushed: (connection: RingConnection) => void
  /**
   * Called when the send queue that `source` waited for is empty, so that `source` can start to
   * splice.
   */
  readonly onSpliceReady: (source: RingConnection) => void
}

/** Sends for the connections of a loop. Each has one send in flight while more data accumulates. */
export class Sender {
  readonly #deps: SenderDeps
  readonly #toFlush = new Fifo<RingConnection>()
  /** The connections with a send since the last `completeSubmitted`. */
  readonly #sending: RingConnection[] = []
  #sendingCount = 0

  constructor(deps: SenderDeps) {
    this.#deps = deps
  }

  flushLater(connection: RingConnection): void {
    if (connection.isFlushScheduled || connection.isClosed) return
    connection.isFlushScheduled = true
    this.#toFlush.push(connection)
    this.#deps.scheduler.requestIteration()
  }

  /** Whether the kernel may still read slabs for a send. */
  get isSending(): boolean {
    return this.#sendingCount > 0
  }

  /** Whether there is more to send, or work that waits for a send. The engine must not sleep then. */
  get hasUrgentWork(): boolean {
    if (this.#toFlush.length > 0) return true
    if (this.isSending && !this.#deps.bufferWaiters.isEmpty) return true
    for (let at = 0; at < this.#sendingCount; at++) {
      const connection = this.#sending[at]
      if (connection === undefined || !connection.isSending || connection.isClosed) continue
      if (connection.hasWorkAfterSend || this.#deps.batcher.hasWaitingOwner(connection.sendQueue)) {
        return true
      }
    }
    return false
  }

  /** Sends what was queued in this iteration. */
  flush(): void {
    // Connections that are added during the loop are flushed too.
    while (this.#toFlush.length > 0) this.#flushOne(this.#toFlush.shift())
  }

  /**
   * Completes the sends that posted no CQE. Call it when all SQEs are submitted: a send without a
   * CQE by then has succeeded in full.
   */
  completeSubmitted(): void {
    const count = this.#sendingCount
    this.#sendingCount = 0
    for (let at = 0; at < count; at++) {
      const connection = this.#sending[at]
      if (connection === undefined || !connection.isSending) continue
      this.onCompletion(connection, connection.sendingBytes)
      this.#deps.onSendDone(connection)
    }
  }

  /** Polls until the socket is connected or has buffer space. */
  awaitWritable(connection: RingConnection): void {
    connection.isAwaitingWritable = true
    if (connection.isConnected) this.#deps.engine.pollWritable(connection, 'writable')
    else this.#deps.engine.pollConnected(connection)
    this.#deps.scheduler.requestIteration()
  }

  onCompletion(connection: RingConnection, result: number): void {
    const { sendQueue, sendingCopy } = connection
    connection.isSending = false
    if (sendingCopy >= 0) this.#deps.engine.arena.release(sendingCopy)
    if (connection.isClosed) return
    if (result > 0) this.#deps.batcher.consume(sendQueue, result)
    if (result === wouldBlock) return this.awaitWritable(connection)
    if (result < 0) return this.#deps.onFailed(connection, result)
    if (!sendQueue.isEmpty || connection.isFinRequested || connection.isCloseRequested) {
      this.flushLater(connection)
    }

    const source = connection.waitingSource
    if (sendQueue.isEmpty && source !== null) {
      connection.waitingSource = null
      this.#deps.onSpliceReady(source)
    }
    if (!connection.isDrainAwaited || sendQueue.bytes > lowWaterBytes) return
    connection.isDrainAwaited = false
    if (!connection.isDetached) connection.handler.onDrained(connection.conn)
  }

  #flushOne(connection: RingConnection): void {
    connection.isFlushScheduled = false
    if (connection.isClosed || connection.isSending || connection.isAwaitingWritable) return
    if (!connection.isConnected) return
    if (connection.sendQueue.isEmpty) return this.#sendFin(connection)
    if (!this.#deps.batcher.prepare(connection)) return this.#deps.bufferWaiters.add(connection)

    connection.isSending = true
    // Nagle's algorithm never delays a short first send, so most connections skip the `setsockopt`.
    const mayBeDelayed = connection.hasSent || connection.sendingBytes > singleSegmentBytes
    if (connection.isNagleOn && mayBeDelayed) {
      connection.isNagleOn = false
      this.#deps.sockets.setNoDelay(connection.fd)
    }
    connection.hasSent = true

    this.#sending[this.#sendingCount] = connection
    this.#sendingCount += 1
    const isLast = connection.sendingBytes === connection.sendQueue.bytes
    // The last bytes share a segment with the FIN.
    const more = isLast && connection.isFinPending ? MSG_MORE : 0
    // The kernel checks its limit only for a new buffer, and would append up to 64 KiB to this one.
    this.#deps.engine.send(connection, connection.isUnsentLimited ? more | MSG_EOR : more)
    this.#deps.scheduler.requestIteration()
  }

  #sendFin(connection: RingConnection): void {
    if (connection.isCloseRequested) {
      this.#deps.sockets.shutdown(connection.fd)
      return this.#deps.onFlushed(connection)
    }
    if (!connection.isFinRequested || connection.hasSentFin) return
    connection.hasSentFin = true
    // After the peer's FIN, the close that follows sends ours, unless a reset is to follow instead.
    if (!connection.isEofDelivered || connection.isDetached) {
      this.#deps.sockets.shutdownWrite(connection.fd)
    }
    this.#deps.onFinSent(connection)
  }
}

/**
 * Size below which data is copied together, because a copy is cheaper than a separate slab or send.
 */
const copyThresholdBytes = 16 * 1024

/** Turns a connection's send queue into sends. The kernel is given only memory in the arena. */
export class SendBatcher {
  readonly #slabs: SlabAllocator
  readonly #iovecs: IovecBuilder

  constructor(slabs: SlabAllocator, iovecs: IovecBuilder) {
    this.#slabs = slabs
    this.#iovecs = iovecs
  }

  /** Queues a slice. A small one is appended to the previous slab if that has space. */
  push(queue: SliceQueue, slab: Slab, offset: number, length: number): void {
    const last = queue.count - 1
    if (last >= 0 && length < copyThresholdBytes) {
      const end = queue.offset(last) + queue.length(last)
      if (this.#slabs.append(queue.slab(last), end, { slab, offset, length })) {
        return queue.extend(length)
      }
    }
    queue.push(slab, offset, length)
  }

  /** Fills the iovecs with the first slices, in place or as a copy. False if no slab is free. */
  prepare(connection: RingConnection): boolean {
    const { sendQueue } = connection
    const iovecs = this.#iovecs
    for (let at = 0; at < sendQueue.count && iovecs.hasCapacity; at++) {
      const arenaSlab = this.#slabs.arenaSlabOf(sendQueue.slab(at))
      if (arenaSlab < 0) break
      iovecs.add(arenaSlab, sendQueue.offset(at), sendQueue.length(at))
    }
    const isLargeEnough = iovecs.bytes >= Math.min(sendQueue.bytes, copyThresholdBytes)
    connection.sendingCopy = isLargeEnough ? -1 : this.#gatherCopy(sendQueue)
    connection.sendingBytes = iovecs.bytes
    return iovecs.count > 0
  }

  /** Removes `bytes` sent bytes from the queue and releases the slabs that were sent completely. */
  consume(queue: SliceQueue, bytes: number): void {
    // A slab's owner may close the connection in `onFreed`, which empties the queue.
    for (let rest = bytes; rest > 0 && !queue.isEmpty;) {
      const length = queue.length(0)
      if (rest < length) return queue.skip(rest)
      rest -= length
      this.#slabs.release(queue.shift())
    }
  }

  /** Whether the owner of a queued slab is blocked until it is sent. */
  hasWaitingOwner(queue: SliceQueue): boolean {
    for (let at = 0; at < queue.count; at++) {
      if (this.#slabs.hasWaitingOwner(queue.slab(at))) return true
    }
    return false
  }

  /**
   * Replaces the iovecs with one copy and returns its arena slab. -1, with no effect, if none is
   * free.
   */
  #gatherCopy(queue: SliceQueue): number {
    const { arena } = this.#slabs
    const arenaSlab = (queue.bytes > slabBytes ? arena.acquireLarge() : null) ?? arena.acquire()
    if (arenaSlab === null) return -1
    this.#iovecs.clear()
    this.#iovecs.add(arenaSlab, 0, queue.copyInto(arena.view(arenaSlab), this.#slabs))
    return arenaSlab
  }
}
