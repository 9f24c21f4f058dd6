import type { Clock } from '../../../mesh/base/clock.ts'
import { errorName } from '../../kernel/syscalls.ts'
import type { Ring } from '../../kernel/uring/ring.ts'
import type { Sockets } from '../../kernel/sockets.ts'
import { causeOf } from '../close-cause.ts'
import { giveUpOnceTaken, limitClosing } from '../close-timeout.ts'
import type { ConnectionTable } from '../connection-table.ts'
import { ReadAfterReset } from './read-after-reset.ts'
import type { CloseCause, Slab } from '../loop.ts'
import type { RingConnection } from './ring-connection.ts'
import type { RingScheduler } from './ring-scheduler.ts'

/** EPIPE, ECONNRESET. */
const brokenPipe = -32
const connectionReset = -104

export interface RingCloserDeps {
  readonly clock: Clock
  readonly ring: Ring
  readonly sockets: Sockets
  readonly connections: ConnectionTable
  readonly turns: RingScheduler
  readonly flushLater: (connection: RingConnection) => void
  readonly release: (slab: Slab) => void
  readonly listen: (connection: RingConnection) => void
  readonly stopPassing: (connection: RingConnection) => void
}

/** How the connections of a ring end: in order, by a reset of either side, or for want of a peer. */
export class RingCloser {
  readonly #deps: RingCloserDeps

  constructor(deps: RingCloserDeps) {
    this.#deps = deps
  }

  limitDial(connection: RingConnection, timeoutMs: number): void {
    if (connection.isConnected || connection.isSilent) return
    const { clock, turns } = this.#deps
    connection.cancelTimeout = clock.after(timeoutMs, () => {
      // After a busy while, the kernel has more to say than the clock.
      turns.atEnd(() => {
        if (!connection.isConnected) this.fail(connection, 'timed-out')
      })
    })
  }

  close(connection: RingConnection): void {
    const { clock, sockets, flushLater } = this.#deps
    connection.isSilent = true
    if (connection.fault !== 0) return this.drop(connection)
    connection.isCloseDue = true
    connection.endTimeout()
    connection.cancelTimeout = limitClosing(clock, {
      takenBytes: () => sockets.ackedBytes(connection.fd),
      giveUp: () => this.drop(connection),
    })
    flushLater(connection)
  }

  resetAfterFlush(connection: RingConnection): void {
    const { clock, sockets } = this.#deps
    const { outgoing, fd } = connection
    connection.isSilent = true
    if (connection.fault !== 0) return this.drop(connection)
    connection.endTimeout()
    connection.cancelTimeout = giveUpOnceTaken(clock, {
      takenBytes: () => sockets.ackedBytes(fd),
      hasAll: () => outgoing.isEmpty && !connection.isFinOwed && sockets.isFullyAcked(fd),
      giveUp: () => this.drop(connection),
    })
  }

  endIfDone(connection: RingConnection): void {
    const { isSilent, fault, hasToldEnd, hasSentFin } = connection
    if (isSilent) return
    if (fault !== 0) {
      if (connection.isHeardOut) this.failed(connection, fault)
    } else if (hasToldEnd && hasSentFin) {
      connection.isSilent = true
      this.leave(connection)
      connection.handler.onClosed(connection.conn, 'ended')
    }
  }

  /** A peer that is gone may have said something before that, which still lies in the kernel. */
  sendingFailed(connection: RingConnection, errno: number): void {
    if (connection.fault !== 0) return
    const isPeerGone = errno === brokenPipe || errno === connectionReset
    if (isPeerGone && !connection.hasToldEnd) this.#hearOut(connection, errno)
    else this.failed(connection, errno)
  }

  receivingFailed(connection: RingConnection, errno: number): void {
    connection.hasEnded = true
    if (connection.held.length === 0) this.failed(connection, errno)
    else this.#hearOut(connection, errno)
  }

  failed(connection: RingConnection, errno: number): void {
    this.fail(connection, causeOf(errorName(-errno), true))
  }

  fail(connection: RingConnection, cause: CloseCause): void {
    if (connection.isGone) return
    const isHeard = !connection.isSilent
    connection.isSilent = true
    this.drop(connection)
    if (isHeard) connection.handler.onClosed(connection.conn, cause)
  }

  /** RST, now. */
  drop(connection: RingConnection): void {
    if (connection.isGone) return
    if (connection.fd >= 0) this.#deps.sockets.disconnect(connection.fd)
    this.leave(connection)
  }

  leave(connection: RingConnection): void {
    const { release, stopPassing, turns } = this.#deps
    connection.isGone = true
    connection.endTimeout()
    stopPassing(connection)
    for (const { slab } of connection.held) release(slab)
    connection.held = []
    // Else the kernel is still to read it.
    if (!connection.isSending) connection.outgoing.releaseAll(this.#deps)
    if (connection.fd >= 0) this.giveUp(connection.fd)
    if (!connection.isBusy) turns.soon(() => this.freeIfOver(connection))
  }

  /** The kernel has said its last word. */
  freeIfOver(connection: RingConnection): void {
    if (!connection.isGone || connection.isBusy) return
    if (this.#deps.connections.remove(connection)) connection.outgoing.releaseAll(this.#deps)
  }

  #hearOut(connection: RingConnection, errno: number): void {
    if (connection.isSilent) return this.failed(connection, errno)
    connection.fault = errno
    // After FIN a reset is told as a broken pipe: then the end is one.
    connection.isCutShort = errno !== brokenPipe
    connection.lastWords ??= new ReadAfterReset()
    this.#limitHearing(connection, errno)
    this.#deps.listen(connection)
    if (!connection.isDrainAwaited) return
    connection.isDrainAwaited = false
    connection.handler.onDrained(connection.conn)
  }

  /** It is heard only as fast as the other side takes it, who may never do so. */
  #limitHearing(connection: RingConnection, errno: number): void {
    const { clock, sockets } = this.#deps
    connection.endTimeout()
    connection.cancelTimeout = limitClosing(clock, {
      takenBytes: () =>
        (connection.lastWords?.toldBytes ?? 0) +
        sockets.ackedBytes(connection.passage?.target.fd ?? -1),
      giveUp: () => this.failed(connection, errno),
    })
  }

  /** Once nothing that names it waits to be handed over: the ring keeps the order. */
  giveUp(fd: number): void {
    this.#deps.ring.closeFd(fd)
    this.#deps.turns.want()
  }
}
