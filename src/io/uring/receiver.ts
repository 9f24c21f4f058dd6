import { headroom, slabBytes } from '../../kernel/arena.ts'
import type { Completion, Ring } from '../../kernel/uring/ring.ts'
import type { ConnectionTable } from '../connection-table.ts'
import { crowdReadBytes } from '../limits.ts'
import type { Slab } from '../loop.ts'
import type { BufferWaitQueue } from './buffer-wait-queue.ts'
import { isHeldBack } from './read-after-reset.ts'
import type { RingConnection } from './ring-connection.ts'
import type { RingScheduler } from './ring-scheduler.ts'
import type { SlabAllocator } from './slab-allocator.ts'
import type { Splicer } from './splicer.ts'

/** ENOBUFS, ECANCELED. */
const failure = { noBuffers: -105, cancelled: -125 } as const

export interface ReceiverDeps {
  readonly ring: Ring
  readonly book: SlabAllocator
  readonly connections: ConnectionTable
  readonly turns: RingScheduler
  readonly starved: BufferWaitQueue
  readonly passer: Splicer
  /** With the negative errno. */
  readonly onFailed: (connection: RingConnection, value: number) => void
  /** Nothing more comes of it; when the peer has half-closed, its handler knows. */
  readonly onEnded: (connection: RingConnection) => void
}

/** The receiving half of the ring's connections. */
export class Receiver {
  readonly #deps: ReceiverDeps

  constructor(deps: ReceiverDeps) {
    this.#deps = deps
  }

  /** It is paused no more. */
  resume(connection: RingConnection): void {
    if (connection.held.length === 0 && !connection.hasEnded) this.receive(connection)
    else this.#deliverLater(connection)
  }

  /**
   * Whoever sends little is listened to until told otherwise, whoever has more to say slab by slab. In a
   * crowd all are asked one by one: what comes before we could say stop has to be kept.
   */
  receive(connection: RingConnection): void {
    if (!connection.canReceive) return
    if (this.#deps.passer.begin(connection)) return
    const { isCrowded } = this.#deps.connections
    connection.isReceiving = true
    connection.isReceivingAll = connection.isEmpty && !connection.isBulk && !isCrowded
    if (connection.isReceivingAll) this.#deps.ring.recvMultishot(connection)
    else this.#deps.ring.recv(connection, isCrowded ? crowdReadBytes : 0)
    this.#deps.turns.want()
  }

  received(connection: RingConnection, completion: Completion): void {
    const { result: value, slab, hasMore } = completion
    if (!hasMore) connection.isReceiving = false
    connection.isEmpty = !completion.hasPendingData
    if (slab >= 0 && (value <= 0 || connection.isSilent)) this.#deps.ring.arena.release(slab)
    if (connection.isGone) return
    if (value > 0) this.#takeIn(connection, slab, value)
    else if (value === 0) connection.hasEnded = true
    else if (value === failure.noBuffers) this.#deps.starved.add(connection)
    else if (value !== failure.cancelled && !connection.isSilent) {
      return this.#deps.onFailed(connection, value)
    }
    this.proceed(connection)
  }

  #takeIn(connection: RingConnection, place: number, length: number): void {
    const { isCrowded } = this.#deps.connections
    const isFlowing = connection.isBulk || isCrowded
    connection.isBulk = length >= (isFlowing ? crowdReadBytes : slabBytes - headroom)
    if (connection.isSilent) return
    const slab = this.#deps.book.received(place, length)
    const isHeld = isHeldBack(connection) || connection.held.length > 0
    if (isHeld) connection.held = [...connection.held, { slab, length }]
    const isOver = isHeld || isCrowded || connection.isBulk
    if (connection.isReceiving && connection.isReceivingAll && isOver) {
      connection.isReceivingAll = false
      this.#deps.ring.cancelMultishot(connection)
    }
    if (!isHeld) this.#tell(connection, slab, length)
  }

  #tell({ conn, handler, lastWords }: RingConnection, slab: Slab, length: number): void {
    if (lastWords !== null) lastWords.toldBytes += length
    handler.onReceive(conn, slab, headroom, length)
  }

  #deliverLater(connection: RingConnection): void {
    if (connection.isDeliveryDue) return
    connection.isDeliveryDue = true
    this.#deps.turns.soon(() => {
      connection.isDeliveryDue = false
      this.#deliver(connection)
    })
  }

  #deliver(connection: RingConnection): void {
    while (!isHeldBack(connection) && !connection.isSilent) {
      const [first, ...others] = connection.held
      if (first === undefined) break
      connection.held = others
      this.#tell(connection, first.slab, first.length)
    }
    this.proceed(connection)
  }

  /** Bytes are followed by more, or by the end. */
  proceed(connection: RingConnection): void {
    if (connection.isSilent || isHeldBack(connection) || connection.held.length > 0) return
    if (!connection.hasEnded) {
      if (!connection.isReceiving && !connection.isStarved) this.receive(connection)
      return
    }
    if (!connection.hasToldEnd && !connection.isCutShort) {
      connection.hasToldEnd = true
      connection.handler.onEnd(connection.conn)
    }
    this.#deps.onEnded(connection)
  }
}
