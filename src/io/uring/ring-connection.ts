import type { Pipe } from '../../kernel/pipe.ts'
import type { OpTarget } from '../../kernel/uring/ring.ts'
import { isHeldBack, type ReadAfterReset } from './read-after-reset.ts'
import type { Address, Conn, ConnectionHandler, Slab } from '../loop.ts'
import { SliceQueue } from './slice-queue.ts'

/** Received, and not told yet. */
interface Held {
  readonly slab: Slab
  readonly length: number
}

/** Where all that comes goes to, without being looked at. */
export interface Passage {
  readonly target: RingConnection
  readonly onPassed: (bytes: number) => void
  /** While something is in it, or about to be. */
  pipe: Pipe | null
  /** It ends once the pipe is empty. */
  isLast: boolean
}

/**
 * What the ring's loop knows of one connection. It stays in its slot until the kernel has said its
 * last word about it: so no completion can ever meet a successor.
 */
export class RingConnection implements OpTarget {
  readonly conn: Conn
  readonly fd: number
  readonly slot: number
  readonly generation: number
  handler: ConnectionHandler
  /** Where it came in; 0: it was dialled. */
  entryPort = 0
  isConnected = false
  /** Nobody listens any more: closed, reset, or left to flush. */
  isSilent = false
  /** The descriptor is given up; only operations under way hold the slot. */
  isGone = false
  isPaused = true
  isReceiving = false
  /** What the kernel was asked for is all that comes, not one slab. */
  isReceivingAll = false
  /** The last slab was full: more at once would be more than the other side can take. */
  isBulk = false
  /** The last receive has emptied the socket. */
  isEmpty = true
  isSending = false
  /** The kernel may keep small packets back while others are on their way. */
  mayDelay = false
  hasSent = false
  /** The kernel takes nothing until it says so. */
  isStalled = false
  isDrainAwaited = false
  isFlushDue = false
  /** Found no slab to receive into, or to send from. */
  isStarved = false
  isDeliveryDue = false
  /** FIN once the queue has left, and then all of it. */
  isFinDue = false
  hasSentFin = false
  isCloseDue = false
  hasEnded = false
  hasToldEnd = false
  /** Why the kernel sends it nothing more, as a negative errno: it is heard out, then gone. */
  fault = 0
  lastWords: ReadAfterReset | null = null
  /** Then what looks like its end is none. */
  isCutShort = false
  /** Received while paused. */
  held: readonly Held[] = none
  readonly outgoing = new SliceQueue()
  /** The slab that the kernel sends from, when it holds copies; else -1. */
  sendingCopy = -1
  /** What the kernel was last given. */
  sendingBytes = 0
  remote: Address | null = null
  passage: Passage | null = null
  /** Waits to pass its bytes to this one, until its own have left. */
  feeder: RingConnection | null = null
  cancelTimeout = nothing

  constructor(conn: Conn, handler: ConnectionHandler, { fd, slot, generation }: OpTarget) {
    this.conn = conn
    this.handler = handler
    this.fd = fd
    this.slot = slot
    this.generation = generation
  }

  /** Lets go of the timer, too, which with all that it holds is nearly as large as this. */
  endTimeout(): void {
    this.cancelTimeout()
    this.cancelTimeout = nothing
  }

  /** Wants bytes, and none are on their way to it or lie here for it. */
  get canReceive(): boolean {
    const isOpen = this.isConnected && !this.hasEnded && !this.isGone
    return isOpen && !isHeldBack(this) && !this.isReceiving && this.held.length === 0
  }

  /** Something follows what the kernel was last given. */
  get isSendFollowed(): boolean {
    if (this.isDrainAwaited || this.isFinDue || this.isCloseDue || this.feeder !== null) return true
    return this.outgoing.bytes > this.sendingBytes
  }

  get isFinOwed(): boolean {
    return this.isFinDue && !this.hasSentFin
  }

  /** All that came of it was told. */
  get isHeardOut(): boolean {
    return this.hasEnded && this.held.length === 0
  }

  /** Whoever was left is kept only until it has got all. */
  get hasUnsent(): boolean {
    return !this.isGone && (this.isSilent || !this.outgoing.isEmpty)
  }

  get isBusy(): boolean {
    return this.isReceiving || this.isSending || this.isStalled
  }
}

/** Of all who hold nothing. */
const none: readonly Held[] = []
const nothing = (): void => {}
