import { headroom } from '../../kernel/arena.ts'
import { copyBytes } from '../../io/byte-buffer.ts'
import {
  decodeCount,
  encodeCount,
  encodeTunnelFrame,
  frameType,
  payloadOf,
  type Frame,
} from '../../wire/tunnel-frame.ts'
import type { DialFailure, DialHandler, ByteStream, StreamHandler } from '../../io/byte-stream.ts'
import { abortIfStalled } from '../../io/connection-close.ts'
import type { CloseCause, Slab, SlabOwner } from '../../io/loop.ts'
import type { MuxStream, FrameSink, StreamHost } from './mux-stream.ts'
import { ReceiveBuffer } from './receive-buffer.ts'
import { StreamOpenState } from './stream-open-state.ts'
import { SendBuffer } from './send-buffer.ts'
import { ReceiveWindow } from './receive-window.ts'
import { longestWindowBytes } from './window-pool.ts'

/** Less than any window: below it the peer always gives more, once it has got rid of what it holds. */
const leastCreditBytes = 128
/** A task is read no further ahead of its client, however much its peer would take. */
const readAheadBytes = 256 * 1024
const queuedBytesLimit = 1024 * 1024
/** While so many wait behind us the next ones wait here, where small ones are joined. */
const lentPieces = 16

const nobodyWaits = (): void => {}

/** One client's connection inside a tunnel. Credit bounds what either side can hold of it. */
export class TunnelStream implements ByteStream, MuxStream, SlabOwner {
  readonly id: number
  isReady = false
  readonly #host: StreamHost
  readonly #opening: StreamOpenState<TunnelStream>
  #handler: StreamHandler | null = null
  readonly #outbox: SendBuffer
  /** Left for the other node, which gives credit for no more than it gets rid of. */
  ackedBytes = 0
  #sendCredit = 0
  #isDrainAwaited = false
  #isFinAsked = false
  #isFinSent = false
  #isResetAsked = false
  #isResetSent = false
  /** Of how long a peer may take nothing of what goes before a reset. */
  #endLimit = nobodyWaits
  readonly #inbox = new ReceiveBuffer(this)
  readonly #window = new ReceiveWindow()
  #lent = 0
  #isDelivering = false
  #isDeliveryDue = false
  #isPaused = true
  #isFinReceived = false
  #isEndTold = false
  #isPeerGone = false

  private constructor(id: number, host: StreamHost, dial: DialHandler | null) {
    this.id = id
    this.#host = host
    this.#outbox = new SendBuffer(host.loop)
    this.#opening = new StreamOpenState({ id, what: 'stream', host, dial })
  }

  static dialled(id: number, host: StreamHost, dial: DialHandler): TunnelStream {
    return new TunnelStream(id, host, dial)
  }

  static offered(id: number, host: StreamHost): TunnelStream {
    return new TunnelStream(id, host, null)
  }

  get queuedBytes(): number {
    return this.#outbox.bytes
  }

  /** Answers an OPEN: the task has accepted. */
  accept(): void {
    this.giveCredit()
    this.#opening.accept()
  }

  /** As much as there is room for now. Whoever dials begins with it, right after OPEN. */
  giveCredit(): void {
    if (this.#opening.isDead || this.#isFinReceived) return
    const bytes = this.#window.grant(this.#host.windowBytes)
    if (bytes === 0) return
    this.#host.control(encodeTunnelFrame(this.id, frameType.credit, encodeCount(bytes)))
  }

  /** Answers an OPEN: no such task here. */
  refuse(): void {
    if (this.#opening.refuse()) this.#die()
  }

  setHandler(handler: StreamHandler): void {
    this.#handler = handler
  }

  send(slab: Slab, offset: number, length: number): boolean {
    if (!this.#opening.isOpen || this.#isFinAsked) {
      this.#host.loop.release(slab)
      return true
    }
    this.#outbox.push(slab, offset, length)
    if (this.#outbox.bytes > queuedBytesLimit) {
      this.#opening.tell(frameType.reset)
      this.#close('overflow')
      return true
    }
    if (this.#canSend()) this.#host.markReady(this)
    this.#isDrainAwaited ||= this.#outbox.bytes > this.#readAheadBytes()
    return !this.#isDrainAwaited
  }

  pause(): void {
    this.#isPaused = !this.#isPeerGone
  }

  resume(): void {
    this.#isPaused = false
    this.#deliver()
  }

  shutdown(): void {
    if (!this.#opening.isOpen || this.#isFinAsked) return
    this.#isFinAsked = true
    this.#host.markReady(this)
  }

  reset(): void {
    if (this.#opening.isDead) return
    this.#opening.tell(frameType.reset)
    this.#die()
  }

  resetAfterFlush(): void {
    const isAllSent = this.#outbox.bytes === 0 && this.#isFinAsked === this.#isFinSent
    if (isAllSent || !this.#opening.isOpen) return this.reset()
    this.#isResetAsked = true
    this.#handler = null
    this.#endLimit = abortIfStalled(this.#host.clock, {
      progressBytes: () => this.ackedBytes,
      abort: () => this.reset(),
    })
  }

  /** Gives up a dial that is under way; later it does nothing. */
  cancel(): void {
    if (this.#opening.isDialling) this.reset()
  }

  receive(frame: Frame): string | null {
    switch (frame.type) {
      case frameType.data:
        return this.#receiveData(frame)
      case frameType.fin:
        return this.#receiveFin()
      case frameType.credit:
        return this.#receiveCreditFrame(decodeCount(payloadOf(frame)))
      case frameType.ready:
        return this.#opening.receiveReady(this)
      case frameType.gone:
        if (!this.#opening.isDialling) return 'GONE for a stream that is open'
        this.#fail({ kind: 'gone' })
        return null
      case frameType.reset:
        this.abandon('reset')
        return null
      case frameType.open:
        return 'OPEN of a stream that exists'
      case frameType.ping:
      case frameType.pong:
      case frameType.drain:
      case frameType.dropped:
        return 'a frame of the connection on a stream'
      case frameType.datagram:
        return 'a frame of a flow on a stream'
      default:
        return 'unknown frame'
    }
  }

  abandon(cause: CloseCause): void {
    if (this.#opening.isDialling) return this.#fail({ kind: 'failed', cause })
    this.#deliverRest()
    this.#close(cause)
  }

  collect(into: FrameSink, share: number): boolean {
    const length = this.#outbox.collect(into, this.id, Math.min(share, this.#sendCredit))
    this.#sendCredit -= length
    this.ackedBytes += length
    if (this.#outbox.bytes === 0) this.#collectEnd(into)
    return this.#canSend()
  }

  collected(): void {
    if (this.#isResetSent) return void this.#die()
    const hasRoom = this.#outbox.bytes <= this.#readAheadBytes() / 2
    if (this.#isDrainAwaited && hasRoom && this.#opening.isOpen) {
      this.#isDrainAwaited = false
      this.#handler?.onDrained(this)
    }
    this.#closeWhenEnded()
  }

  #collectEnd(into: FrameSink): void {
    if (this.#isFinAsked && !this.#isFinSent) {
      this.#isFinSent = true
      into.header(this.id, frameType.fin, 0)
    }
    if (!this.#isResetAsked) return
    this.#isResetSent = true
    into.header(this.id, frameType.reset, 0)
  }

  #readAheadBytes(): number {
    return Math.min(this.#host.windowBytes, readAheadBytes)
  }

  /** More credit follows what there is little of. */
  #canSend(): boolean {
    const { bytes } = this.#outbox
    return bytes > 0 && this.#sendCredit >= Math.min(bytes, leastCreditBytes)
  }

  /** READY has not been said: nothing may come before it. */
  #isAwaited(): boolean {
    return !this.#opening.isOpen && !this.#opening.isDead
  }

  #receiveData(frame: Frame): string | null {
    if (this.#isAwaited()) return 'DATA before READY'
    if (this.#isFinReceived) return 'DATA after FIN'
    if (!this.#window.receive(frame.length)) return 'more DATA than there was credit for'
    const handler = this.#inbox.isEmpty ? this.#taker() : null
    if (handler === null) this.#inbox.push(payloadOf(frame))
    else this.#passOn(frame, handler)
    return null
  }

  /** What need not wait is copied once, to where the loop sends it from. */
  #passOn({ bytes, offset, length }: Frame, handler: StreamHandler): void {
    const { loop } = this.#host
    const slab = loop.allocate(length, this)
    copyBytes(bytes, offset, offset + length, loop.bytesOf(slab), headroom)
    this.#lent += 1
    handler.onReceive(this, slab, headroom, length)
  }

  /** Null while nobody is to be given more. */
  #taker(): StreamHandler | null {
    const mayLend = this.#lent < lentPieces || this.#isPeerGone
    return mayLend && !this.#isPaused && this.#opening.isOpen ? this.#handler : null
  }

  #receiveFin(): string | null {
    if (this.#isAwaited()) return 'FIN before READY'
    if (this.#isFinReceived) return 'FIN twice'
    this.#isFinReceived = true
    this.#deliver()
    return null
  }

  #receiveCreditFrame(bytes: number): string | null {
    if (this.#sendCredit + bytes > longestWindowBytes) return 'more credit than the window'
    this.#sendCredit += bytes
    if (this.#canSend()) this.#host.markReady(this)
    return null
  }

  /** For what was delivered to leave: the peer has to hear of it, or more is to follow. */
  get isWaiting(): boolean {
    const isShort = !this.#isFinReceived && this.#window.isShort(this.#host.windowBytes)
    return isShort || (this.#lent >= lentPieces && !this.#inbox.isEmpty)
  }

  /** What was delivered has left, or nobody wants it any more. */
  onFreed(bytes: number): void {
    const isNextDue = this.#lent === lentPieces && !this.#isDelivering
    this.#lent -= 1
    this.#window.free(bytes)
    this.giveCredit()
    if (isNextDue) this.#deliverLater()
  }

  #deliverLater(): void {
    if (this.#isDeliveryDue) return
    this.#isDeliveryDue = true
    this.#host.loop.defer(() => {
      this.#isDeliveryDue = false
      this.#deliver()
    })
  }

  #deliver(): void {
    if (this.#isDelivering) return
    this.#isDelivering = true
    for (let handler = this.#taker(); handler !== null; handler = this.#taker()) {
      const piece = this.#inbox.take()
      if (piece === undefined) break
      this.#lent += 1
      const { bytes } = piece
      handler.onReceive(this, this.#host.loop.wrap(bytes, piece), 0, bytes.length)
    }
    this.#isDelivering = false
    this.#deliverEnd()
  }

  /** Also to whoever has paused: nothing more will come. */
  #deliverRest(): void {
    if (this.#isDelivering) return
    this.#isPeerGone = true
    this.#isPaused = false
    this.#deliver()
  }

  #deliverEnd(): void {
    const isAtEnd = this.#isFinReceived && this.#inbox.isEmpty
    if (!isAtEnd || this.#isPaused || this.#isEndTold || !this.#opening.isOpen) return
    this.#isEndTold = true
    this.#handler?.onEnd(this)
    this.#closeWhenEnded()
  }

  #closeWhenEnded(): void {
    if (this.#isEndTold && this.#isFinSent) this.#close('ended')
  }

  #fail(failure: DialFailure): void {
    this.#die()?.onFailed(failure)
  }

  #close(cause: CloseCause): void {
    if (this.#opening.isDead) return
    this.#die()
    this.#handler?.onClosed(this, cause)
  }

  #die(): Pick<DialHandler, 'onFailed'> | null {
    const dial = this.#opening.die()
    this.#endLimit()
    this.#outbox.clear()
    this.#inbox.clear()
    this.#host.forget(this)
    return dial
  }
}
