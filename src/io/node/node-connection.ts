import type { Clock } from '../../../mesh/base/clock.ts'
import { keepAliveSeconds } from '../../kernel/sockets.ts'
import { causeOf } from '../close-cause.ts'
import { giveUpOnceTaken, limitClosing } from '../close-timeout.ts'
import { isHeldBack, ReadAfterReset } from '../uring/read-after-reset.ts'
import { loopLimits } from '../limits.ts'
import type { Address, CloseCause, Conn, ConnectionHandler, Slab } from '../loop.ts'
import { NetSender } from './net-sender.ts'
import { askable } from './node-socket.ts'
import type { ReadBufferPool } from './read-buffer-pool.ts'
import { addressOf, readInto, shutDown, type Reader, type TcpHandle } from './tcp-handle.ts'

/** What a connection asks of its loop. */
export interface NodeConnectionHost {
  readonly clock: Clock
  readonly rooms: ReadBufferPool
  release(slab: Slab): void
  defer(action: () => void): void
  /** Makes a slab of what was read into the room, and tells the connection's handler. */
  deliver(connection: NodeConnection, room: Uint8Array, length: number): void
  /** Its number is dead. */
  forget(connection: NodeConnection): void
}

const noTimeout = (): void => {}

/**
 * One connection of `net`. Whatever might end in an event is only noted when its user asks for it, and
 * done at the end of the turn.
 */
export class NodeConnection implements Reader {
  readonly conn: Conn
  handler: ConnectionHandler
  /** Where a client came in; 0: it is none. */
  entryPort = 0
  /** Negative until it is connected, and once it is closed. */
  fd = -1
  /** Nobody listens any more: closed, reset, or left to flush. */
  isSilent = false
  isPaused = true
  lastWords: ReadAfterReset | null = null
  readonly #handle: TcpHandle
  readonly #host: NodeConnectionHost
  readonly #sender: NetSender
  /** Where its next read goes, and the part of that which libuv knows. */
  #room: Uint8Array
  #part: Uint8Array
  #remote: Address | null = null
  #isReading = false
  #hasEnded = false
  #fin: 'unasked' | 'due' | 'leaving' | 'sent' = 'unasked'
  #isCloseDue = false
  #isDrainAwaited = false
  #isDue = false
  #resetsOnClose = false
  /** The peer is gone, and the end of what it said was no FIN. */
  #isCutShort = false
  /** Null while its handle is open. */
  #cause: CloseCause | null = null
  #cancelTimeout = noTimeout

  constructor(
    of: { readonly conn: Conn; readonly handle: TcpHandle; readonly handler: ConnectionHandler },
    host: NodeConnectionHost,
  ) {
    this.conn = of.conn
    this.handler = of.handler
    this.#handle = of.handle
    this.#host = host
    this.#sender = new NetSender(of.handle, host)
    this.#room = host.rooms.enter()
    this.#part = host.rooms.partOf(this.#room)
    readInto(of.handle, this.#part, this)
  }

  get isDialling(): boolean {
    return this.fd < 0 && this.#cause === null
  }

  get queuedBytes(): number {
    return this.#sender.queuedBytes
  }

  /** Whoever was left is kept only until it has got all. */
  get hasUnsent(): boolean {
    return this.#cause === null && (this.isSilent || this.queuedBytes > 0)
  }

  /** What the peer has taken; where the kernel cannot be asked, what that has. */
  get takenBytes(): number {
    return this.fd < 0 ? 0 : (askable()?.ackedBytes(this.fd) ?? this.#sender.takenBytes)
  }

  get remoteAddress(): Address {
    return (this.#remote ??= addressOf(this.#handle, 'getpeername'))
  }

  get localAddress(): Address {
    return addressOf(this.#handle, 'getsockname')
  }

  /** Whatever is sent to it is thrown away. */
  get isDeaf(): boolean {
    return this.#cause !== null || this.lastWords !== null
  }

  connected(fd: number): void {
    this.fd = fd
    if (!this.isSilent) this.#limit(noTimeout)
    this.#adjustReading()
    if (this.queuedBytes > 0 || this.#fin === 'due') this.#proceedLater()
  }

  limitDial(timeoutMs: number): void {
    if (!this.isDialling || this.isSilent) return
    const giveUp = (): void => {
      if (this.isDialling) this.fail('timed-out')
    }
    // After a busy while, the kernel has more to say than the clock.
    this.#limit(this.#host.clock.after(timeoutMs, () => this.#host.defer(giveUp)))
  }

  /**
   * It lasts, and is worth a few calls. Node closes what a thread leaves that hung or ran out of memory:
   * with FIN, that would tell the peer that it had heard all.
   */
  settle(): void {
    if (this.#cause !== null) return
    this.#handle.setKeepAlive(true, keepAliveSeconds)
    this.#resetOnClose(this.#fin === 'unasked' || this.#fin === 'due')
  }

  /** Gives the kernel what it takes at once, unless other bytes wait; how many need not be queued. */
  sendNow(bytes: Uint8Array, offset: number, length: number): number {
    if (this.fd < 0 || this.queuedBytes > 0) return 0
    const taken = this.#sender.sendNow(this.fd, bytes, offset, length)
    if (typeof taken === 'number') return taken
    this.#sendingFailed(taken)
    return length
  }

  /** As `NetSender.queue`; false when the source should pause. */
  queue(piece: Uint8Array, slab: Slab | null): boolean {
    this.#sender.queue(piece, slab)
    this.#proceedLater()
    if (this.queuedBytes < loopLimits.highWaterBytes) return true
    this.#isDrainAwaited = true
    return false
  }

  setPaused(isPaused: boolean): void {
    this.isPaused = isPaused
    this.#adjustReading()
  }

  shutdown(): void {
    if (this.#fin === 'unasked') this.#fin = 'due'
    this.#proceedLater()
  }

  close(): void {
    this.isSilent = true
    if (this.isDeaf) return this.fail('reset')
    this.#isCloseDue = true
    this.shutdown()
    if (this.fd >= 0 && this.queuedBytes === 0) return
    const giveUp = (): void => this.fail('timed-out')
    this.#limit(limitClosing(this.#host.clock, { takenBytes: () => this.takenBytes, giveUp }))
  }

  reset(): void {
    this.isSilent = true
    this.fail('reset')
  }

  resetAfterFlush(): void {
    if (this.isDeaf) return this.reset()
    this.isSilent = true
    this.#limit(
      giveUpOnceTaken(this.#host.clock, {
        takenBytes: () => this.takenBytes,
        hasAll: () => this.#hasSentAll(),
        giveUp: () => this.reset(),
      }),
    )
  }

  /** RST, now. While its FIN leaves libuv refuses that; but then an orderly end cuts nothing short. */
  fail(cause: CloseCause): void {
    if (this.#cause !== null) return
    if (this.#fin === 'leaving' || this.#handle.fd < 0) this.#handle.close()
    else this.#handle.reset()
    this.#closed(cause)
  }

  onRead(length: number): Uint8Array | undefined {
    const { rooms } = this.#host
    const room = this.#room
    if (this.lastWords !== null) this.lastWords.toldBytes += length
    this.#room = rooms.next(length)
    if (this.isSilent) rooms.giveBack(room)
    else this.#host.deliver(this, room, length)
    this.#adjustReading()
    const part = rooms.partOf(this.#room)
    return part === this.#part ? undefined : (this.#part = part)
  }

  onReadEnd(code: string): void {
    if (code !== 'EOF') return this.fail(causeOf(code, true))
    this.#hasEnded = true
    if (!this.isSilent && !this.#isCutShort) this.handler.onEnd(this.conn)
    if (this.lastWords !== null) this.fail('reset')
    else if (this.#fin === 'leaving' || this.#fin === 'sent') this.#end()
  }

  readonly #proceed = (): void => {
    this.#isDue = false
    if (this.#cause !== null) return this.#tellClosed(this.#cause)
    if (this.fd < 0) return
    if (this.queuedBytes > 0) return this.#sender.flush((code) => this.#written(code))
    if (this.#fin === 'due' && this.lastWords === null) this.#sendFin()
    else if (this.#fin === 'sent' && this.#isCloseDue) this.#end()
  }

  #written(code: string | null): void {
    if (code !== null) this.#sendingFailed(code)
    if (this.#cause !== null) return
    if (this.queuedBytes > 0 || this.#fin === 'due') this.#proceedLater()
    if (this.queuedBytes > 0 || !this.#isDrainAwaited) return
    this.#isDrainAwaited = false
    if (!this.isSilent) this.handler.onDrained(this.conn)
  }

  #resetOnClose(isOn: boolean): void {
    if (isOn === this.#resetsOnClose) return
    this.#resetsOnClose = isOn
    askable()?.setResetOnClose(this.#handle.fd, isOn)
  }

  #sendFin(): void {
    this.#resetOnClose(false)
    // Both have ended: to close it says the same, for less.
    if (this.#hasEnded) return this.#end()
    this.#fin = 'leaving'
    shutDown(this.#handle, () => {
      this.#fin = 'sent'
      if (this.#isCloseDue) this.#end()
    })
  }

  /** A peer that is gone may have said something before that: EPIPE when it had ended. */
  #sendingFailed(code: string): void {
    if (this.#cause !== null) return
    const isPeerGone = code === 'EPIPE' || code === 'ECONNRESET'
    if (!isPeerGone || this.#hasEnded || this.isSilent) return this.fail(causeOf(code, true))
    const lastWords = new ReadAfterReset()
    this.lastWords = lastWords
    this.#isCutShort = code === 'ECONNRESET'
    const giveUp = (): void => this.fail('reset')
    this.#limit(limitClosing(this.#host.clock, { takenBytes: () => lastWords.toldBytes, giveUp }))
    this.#adjustReading()
    this.#sender.drop()
  }

  /** Where the kernel cannot be asked, that it has left. */
  #hasSentAll(): boolean {
    if (this.queuedBytes > 0 || this.#fin === 'due' || this.#fin === 'leaving') return false
    return askable()?.isFullyAcked(this.fd) ?? true
  }

  #adjustReading(): void {
    const isWanted = !isHeldBack(this)
    if (isWanted === this.#isReading || this.fd < 0 || this.#hasEnded) return
    this.#isReading = isWanted
    if (isWanted) this.#handle.readStart()
    else this.#handle.readStop()
  }

  #limit(cancelTimeout: () => void): void {
    this.#cancelTimeout()
    this.#cancelTimeout = cancelTimeout
  }

  #end(): void {
    if (this.#cause !== null) return
    this.#handle.close()
    this.#closed('ended')
  }

  #closed(cause: CloseCause): void {
    this.#cause = cause
    this.fd = -1
    this.#limit(noTimeout)
    this.#proceedLater()
  }

  #tellClosed(cause: CloseCause): void {
    const isHeard = !this.isSilent
    this.isSilent = true
    this.#host.rooms.leave(this.#room)
    this.#host.forget(this)
    this.#sender.drop()
    if (isHeard) this.handler.onClosed(this.conn, cause)
  }

  #proceedLater(): void {
    if (this.#isDue) return
    this.#isDue = true
    this.#host.defer(this.#proceed)
  }
}
