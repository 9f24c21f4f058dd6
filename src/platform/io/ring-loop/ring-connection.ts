import type { Pipe } from '../../kernel/pipe.ts'
import type { OpTarget } from '../../kernel/io-engine.ts'
import { isDeliveryPaused, type ReadAfterReset } from '../connection-close.ts'
import type { Address, Conn, ConnectionHandler, Slab } from '../loop.ts'
import { SliceQueue } from '../slice-queue.ts'

/** A received slab that has not been delivered yet. */
interface PendingSlab {
  readonly slab: Slab
  readonly length: number
}

/** The state of a connection whose input is spliced to `target`. */
export interface SpliceState {
  readonly target: RingConnection
  readonly onSpliced: (bytes: number) => void
  /**
   * The pipe that carries the spliced data. It is held only while it contains data or is about to
   * be filled.
   */
  pipe: Pipe | null
  /** Splicing ends once the pipe is empty. */
  isLast: boolean
}

/**
 * The state of one connection of a `RingLoop`. It keeps its slot until the CQE of its last
 * operation has arrived, so a CQE can never be applied to the next connection in that slot.
 */
export class RingConnection implements OpTarget {
  readonly conn: Conn
  readonly fd: number
  readonly slot: number
  readonly generation: number
  handler: ConnectionHandler
  /** The port of the listener that accepted it. 0 for an outbound connection. */
  listenPort = 0
  isConnected = false
  /** No more events are delivered: the connection is closed, reset, or only flushing. */
  isDetached = false
  /** The descriptor is closed. Only pending operations keep the slot in use. */
  isClosed = false
  isPaused = true
  isReceiving = false
  /** The pending receive is multishot. */
  isMultishot = false
  /** The last read was large. Receiving continues one slab at a time, to limit what is buffered. */
  isBulk = false
  /** What a multishot receive has brought since it was cancelled. That can be all provided slabs. */
  burstBytes = 0
  /** The last receive emptied the socket. */
  isEmpty = true
  isSending = false
  /** TCP_NODELAY has not been set yet. */
  isNagleOn = false
  hasSent = false
  /** Whether the unsent data in the kernel is limited for this socket. See `Loop.limitUnsent`. */
  isUnsentLimited = false
  /** A poll for POLLOUT is pending, after a connect or a full socket buffer. */
  isAwaitingWritable = false
  isDrainAwaited = false
  isFlushScheduled = false
  /** The connection is in the `BufferWaitQueue`. */
  isAwaitingBuffer = false
  isDeliveryScheduled = false
  /** A FIN is to follow the send queue. */
  isFinRequested = false
  hasSentFin = false
  isCloseRequested = false
  hasEof = false
  isEofDelivered = false
  /** The negative errno after a peer reset, or 0. The unread data is delivered before the close. */
  errno = 0
  readAfterReset: ReadAfterReset | null = null
  /** The peer reset without a FIN, so EOF must not be reported as a clean end. */
  isTruncated = false
  /** Slabs that arrived while the connection was paused. */
  pending: readonly PendingSlab[] = noSlabs
  readonly sendQueue = new SliceQueue()
  /** The arena slab that holds a copy of the data being sent, or -1. */
  sendingCopy = -1
  /** The size of the last send. */
  sendingBytes = 0
  remote: Address | null = null
  splice: SpliceState | null = null
  wasSpliceTarget = false
  /** How many bytes were spliced from this connection. The count stops at a few megabytes. */
  splicedBytes = 0
  /** A connection that waits to splice into this one until the send queue is empty. */
  waitingSource: RingConnection | null = null
  cancelTimeout = noop

  constructor(conn: Conn, handler: ConnectionHandler, { fd, slot, generation }: OpTarget) {
    this.conn = conn
    this.handler = handler
    this.fd = fd
    this.slot = slot
    this.generation = generation
  }

  /**
   * Cancels the timer and drops the reference to it, as it retains almost as much memory as this
   * object.
   */
  clearTimeout(): void {
    this.cancelTimeout()
    this.cancelTimeout = noop
  }

  /** Whether the connection wants data, and has neither a pending receive nor undelivered slabs. */
  get canReceive(): boolean {
    const isOpen = this.isConnected && !this.hasEof && !this.isClosed
    return isOpen && !isDeliveryPaused(this) && !this.isReceiving && this.pending.length === 0
  }

  /** Whether something waits for the current send to complete. */
  get hasWorkAfterSend(): boolean {
    if (this.isDrainAwaited || this.isFinRequested || this.isCloseRequested) return true
    return this.waitingSource !== null || this.sendQueue.bytes > this.sendingBytes
  }

  get isFinPending(): boolean {
    return this.isFinRequested && !this.hasSentFin
  }

  get isFullyDelivered(): boolean {
    return this.hasEof && this.pending.length === 0
  }

  /**
   * Whether the peer still lacks data that was sent. A detached connection stays open only while it
   * has data to deliver.
   */
  get hasUnsent(): boolean {
    return !this.isClosed && (this.isDetached || !this.sendQueue.isEmpty)
  }

  get hasPendingOps(): boolean {
    return this.isReceiving || this.isSending || this.isAwaitingWritable
  }
}

/** The empty list that all connections without pending slabs share. */
const noSlabs: readonly PendingSlab[] = []
const noop = (): void => {}
