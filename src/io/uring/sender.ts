import { wouldBlock } from '../../kernel/syscalls.ts'
import type { Ring } from '../../kernel/uring/ring.ts'
import type { Sockets } from '../../kernel/sockets.ts'
import type { SendBatcher } from './send-batcher.ts'
import type { RingConnection } from './ring-connection.ts'
import type { BufferWaitQueue } from './buffer-wait-queue.ts'
import type { RingScheduler } from './ring-scheduler.ts'

const roomAgainBytes = 64 * 1024
/** Fits into one packet on every way. */
const shortBytes = 1200

export interface SenderDeps {
  readonly ring: Ring
  readonly packer: SendBatcher
  readonly sockets: Sockets
  readonly turns: RingScheduler
  readonly starved: BufferWaitQueue
  /** With the negative errno. */
  readonly onFailed: (connection: RingConnection, value: number) => void
  /** Its last send is over. */
  readonly onSettled: (connection: RingConnection) => void
  readonly onFinSent: (connection: RingConnection) => void
  /** All has left of a connection that was to be closed then. */
  readonly onFlushed: (connection: RingConnection) => void
  /** All has left, and this one waits to pass its bytes on. */
  readonly onRoomFor: (feeder: RingConnection) => void
}

/** The sending half of the ring's connections: one send of each at a time, the next collects. */
export class Sender {
  readonly #deps: SenderDeps
  readonly #toFlush: RingConnection[] = []
  #flushCount = 0
  /** Since they were last settled. */
  readonly #sending: RingConnection[] = []
  #sendingCount = 0

  constructor(deps: SenderDeps) {
    this.#deps = deps
  }

  flushLater(connection: RingConnection): void {
    if (connection.isFlushDue || connection.isGone) return
    connection.isFlushDue = true
    this.#toFlush[this.#flushCount] = connection
    this.#flushCount += 1
    this.#deps.turns.want()
  }

  /** The kernel may be reading what it was given. */
  get isSending(): boolean {
    return this.#sendingCount > 0
  }

  /** Somebody has something to send, or goes on as soon as the kernel has taken what it was given. */
  get isAwaited(): boolean {
    if (this.#flushCount > 0) return true
    if (this.isSending && !this.#deps.starved.isEmpty) return true
    for (let at = 0; at < this.#sendingCount; at++) {
      const each = this.#sending[at]
      if (each === undefined || !each.isSending || each.isGone) continue
      if (each.isSendFollowed || this.#deps.packer.isAwaited(each.outgoing)) return true
    }
    return false
  }

  /** Sends what has been queued in this turn. */
  flush(): void {
    // Whoever is added meanwhile has its turn as well.
    for (let at = 0; at < this.#flushCount; at++) {
      const connection = this.#toFlush[at]
      if (connection !== undefined) this.#flushOne(connection)
    }
    this.#flushCount = 0
  }

  /** All sends were begun, and of those that were not taken whole we have heard: the others were. */
  settle(): void {
    const count = this.#sendingCount
    this.#sendingCount = 0
    for (let at = 0; at < count; at++) {
      const connection = this.#sending[at]
      if (connection === undefined || !connection.isSending) continue
      this.sent(connection, connection.sendingBytes)
      this.#deps.onSettled(connection)
    }
  }

  /** The kernel says when it takes more, or that it is connected. */
  awaitRoom(connection: RingConnection): void {
    connection.isStalled = true
    if (connection.isConnected) this.#deps.ring.pollWritable(connection, 'writable')
    else this.#deps.ring.pollConnected(connection)
    this.#deps.turns.want()
  }

  sent(connection: RingConnection, value: number): void {
    const { outgoing, sendingCopy } = connection
    connection.isSending = false
    if (sendingCopy >= 0) this.#deps.ring.arena.release(sendingCopy)
    if (connection.isGone) return
    if (value > 0) this.#deps.packer.sent(outgoing, value)
    if (value === wouldBlock) return this.awaitRoom(connection)
    if (value < 0) return this.#deps.onFailed(connection, value)
    if (!outgoing.isEmpty || connection.isFinDue || connection.isCloseDue) {
      this.flushLater(connection)
    }
    const { feeder } = connection
    if (outgoing.isEmpty && feeder !== null) {
      connection.feeder = null
      this.#deps.onRoomFor(feeder)
    }
    if (!connection.isDrainAwaited || outgoing.bytes > roomAgainBytes) return
    connection.isDrainAwaited = false
    if (!connection.isSilent) connection.handler.onDrained(connection.conn)
  }

  #flushOne(connection: RingConnection): void {
    connection.isFlushDue = false
    if (connection.isGone || connection.isSending || connection.isStalled) return
    if (!connection.isConnected) return
    if (connection.outgoing.isEmpty) return this.#sendFin(connection)
    if (!this.#deps.packer.pack(connection)) return this.#deps.starved.add(connection)
    connection.isSending = true
    // A short question is not kept back, being the first: most connections are saved a call.
    if (connection.mayDelay && (connection.hasSent || connection.sendingBytes > shortBytes)) {
      connection.mayDelay = false
      this.#deps.sockets.setNoDelay(connection.fd)
    }
    connection.hasSent = true
    this.#sending[this.#sendingCount] = connection
    this.#sendingCount += 1
    const isLast = connection.sendingBytes === connection.outgoing.bytes
    this.#deps.ring.send(connection, isLast && connection.isFinOwed)
    this.#deps.turns.want()
  }

  #sendFin(connection: RingConnection): void {
    if (connection.isCloseDue) {
      this.#deps.sockets.shutdown(connection.fd)
      return this.#deps.onFlushed(connection)
    }
    if (!connection.isFinDue || connection.hasSentFin) return
    connection.hasSentFin = true
    // Else it is closed now, which says the same; but not of whom a reset follows.
    if (!connection.hasToldEnd || connection.isSilent)
      this.#deps.sockets.shutdownWrite(connection.fd)
    this.#deps.onFinSent(connection)
  }
}
