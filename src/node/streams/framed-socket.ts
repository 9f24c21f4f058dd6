// The framing of a stream between two nodes. TCP tells only about the hop to a relay, so acknowledgements,
// heartbeats and the end of the data travel in frames. A frame starts with a type byte and four more:
//   0: the length of the data that follows. A length of 0 ends this direction.
//   1: how many further frames have arrived, and how many the reader has taken, in 16 bits each.
import type { Socket } from 'node:net'
import { Duplex } from 'node:stream'
import { Watchdog, type Clock } from '#mesh/base/clock.ts'
import { Fifo } from '#mesh/base/fifo.ts'
import { SendWindow, type InFlightFrame } from './send-window.ts'

/** The connection has failed or ended early, or the peer cannot serve it yet. A later stream may work. */
export class StreamInterruptedError extends Error {}

/** How often each side shows that it is alive. */
export const heartbeatMs = 1000

const headerBytes = 5
const dataType = 0
const ackType = 1
const maxFrameBytes = 128 * 1024
/** What a peer may send ahead of the reader. It is also the most that Linux's TCP has in flight by default. */
const maxUnreadBytes = 4 * 1024 * 1024
/** Each frame counts for this much more, so that small frames cannot fill the memory. */
const frameOverheadBytes = 512
const maxUnreadPieces = 32_768

/** A stream on an upgraded connection. It fails with `StreamInterruptedError` if that closes before the peer's end. */
export class FramedSocket extends Duplex {
  readonly #socket: Socket
  readonly #clock: Clock
  readonly #idle: Watchdog
  readonly #window = new SendWindow()
  readonly #inFlight = new Fifo<InFlightFrame>()
  /** The sizes of the frames that the peer's reader has not taken. */
  readonly #untaken = new Fifo<number>()
  #untakenBytes = 0
  /**
   * The write that is being sent, with its remaining bytes. `data` is null for the end of the
   * stream.
   */
  #write: { data: Buffer | null; readonly done: (error?: Error) => void } | null = null
  #onFinished: (() => void) | null = null

  readonly #header = Buffer.alloc(headerBytes)
  #filledBytes = 0
  /** The bytes that are still to come of the frame that is being received. */
  #missingBytes = 0
  /** The received pieces of frames that the reader has not taken yet. */
  readonly #unread = new Fifo<{ readonly data: Buffer; readonly isLast: boolean }>()
  #unreadBytes = 0
  #isReading = false
  #hasPeerEnded = false
  /**
   * The frames that have arrived since the last acknowledgement. `#taken` counts the frames read
   * since then.
   */
  #arrived = 0
  #taken = 0
  #ackTimer: NodeJS.Immediate | null = null

  /**
   * Takes over an upgraded socket.
   *
   * @param idleTimeoutMs - The stream ends after this long without data in either direction.
   */
  constructor(socket: Socket, clock: Clock, idleTimeoutMs: number) {
    super()
    this.#socket = socket
    this.#clock = clock
    this.#idle = new Watchdog(clock, heartbeatMs, (idleMs) =>
      idleMs >= idleTimeoutMs ? this.#interrupt('the stream was idle') : this.#acknowledge(),
    )
    this.on('error', () => {})
    socket
      .on('data', (chunk: Buffer) => this.#receive(chunk))
      .once('end', () => socket.destroy())
      .once('close', () => this.#onClose())
  }

  override _write(data: Buffer, _encoding: string, done: () => void): void {
    if (data.length === 0) return done()
    this.#write = { data, done }
    this.#send()
  }

  /**
   * Sends the frame that ends this direction, and waits for the last acknowledgement. A socket that
   * closes with unread acknowledgements drops its unsent data.
   */
  override _final(done: () => void): void {
    this.#write = { data: null, done }
    this.#send()
  }

  override _read(): void {
    this.#isReading = true
    this.#deliver()
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#socket.destroy()
    // A writer that waits for the window would otherwise never get its callback.
    const waiting = this.#write
    this.#write = null
    if (waiting?.data) waiting.done(error ?? new StreamInterruptedError('the stream was closed'))
    done(error)
  }

  #send(): void {
    while (this.#write !== null) {
      const { data, done } = this.#write
      if (this.#socket.destroyed) {
        if (data !== null) return this.#interrupt('the connection has closed')
        this.#write = null
        return done()
      }

      // The frame must fit both the congestion window and what the peer may hold unread.
      const available = Math.min(maxFrameBytes, this.#window.available(this.#clock.nowMs()))
      const bytes = Math.min(available, data?.length ?? 0)
      const cost = bytes + frameOverheadBytes
      if (data !== null && (bytes === 0 || this.#untakenBytes + cost > maxUnreadBytes)) return

      const header = Buffer.allocUnsafe(headerBytes)
      header.writeUInt32BE(bytes, header.writeUInt8(dataType))
      this.#inFlight.push(this.#window.onSent(bytes, this.#clock.monotonicMs()))
      this.#untaken.push(cost)
      this.#untakenBytes += cost
      this.#idle.feed()

      const isLast = data === null || bytes === data.length
      if (isLast) this.#write = null
      else this.#write.data = data.subarray(bytes)
      if (data === null) this.#onFinished = done

      this.#socket.cork()
      this.#transmit(header)
      // The writer may reuse its buffer after `done`. A failure closes the socket.
      if (data !== null) {
        this.#socket.write(data.subarray(0, bytes), isLast ? () => done() : undefined)
      }
      this.#socket.uncork()
    }
  }

  #transmit(header: Buffer): void {
    if (this.#socket.writableLength > 2 * maxUnreadBytes) this.#interrupt('the peer does not read')
    else if (this.#socket.writable) this.#socket.write(header)
  }

  #receive(chunk: Buffer): void {
    for (let at = 0; at < chunk.length && !this.destroyed;) {
      if (this.#missingBytes > 0) {
        const piece = chunk.subarray(at, at + this.#missingBytes)
        at += piece.length
        this.#missingBytes -= piece.length
        // A small piece must not keep a large chunk in memory.
        this.#onData(
          piece.length * 8 < chunk.length ? Buffer.from(new Uint8Array(piece).buffer) : piece,
        )
        continue
      }
      const bytes = chunk.copy(this.#header, this.#filledBytes, at)
      at += bytes
      this.#filledBytes = (this.#filledBytes + bytes) % headerBytes
      if (this.#filledBytes === 0) this.#onHeader(this.#header)
    }
  }

  #onHeader(header: Buffer): void {
    if (header[0] === ackType) return this.#onAck(header.readUInt16BE(1), header.readUInt16BE(3))
    const bytes = header.readUInt32BE(1)
    const fits = bytes <= maxFrameBytes && this.#unreadBytes + bytes <= maxUnreadBytes
    if (header[0] !== dataType || this.#hasPeerEnded || !fits) {
      return this.#interrupt('the peer has sent an invalid frame')
    }
    this.#missingBytes = bytes
    if (bytes === 0) this.#onData(Buffer.alloc(0))
  }

  #onData(data: Buffer): void {
    if (this.#unread.length >= maxUnreadPieces) {
      return this.#interrupt('the peer sends too many pieces')
    }
    const isLast = this.#missingBytes === 0
    this.#idle.feed()
    this.#unread.push({ data, isLast })
    this.#unreadBytes += data.length + (isLast ? frameOverheadBytes : 0)
    this.#arrived += Number(isLast)
    this.#hasPeerEnded = data.length === 0
    // The reader may close the stream as soon as it sees the end.
    if (this.#hasPeerEnded) this.#acknowledge()
    else this.#acknowledgeSoon()
    this.#deliver()
  }

  #deliver(): void {
    while (this.#isReading && this.#unread.length > 0) {
      const { data, isLast } = this.#unread.shift()
      this.#unreadBytes -= data.length + (isLast ? frameOverheadBytes : 0)
      this.#taken += Number(isLast)
      this.#acknowledgeSoon()
      this.#isReading = false
      if (this.push(data.length === 0 ? null : data)) this.#isReading = true
    }
  }

  #acknowledgeSoon(): void {
    if (this.#arrived + this.#taken === 0) return
    if (this.#arrived + this.#taken > maxUnreadBytes / frameOverheadBytes) this.#acknowledge()
    else this.#ackTimer ??= setImmediate(() => this.#acknowledge())
  }

  #acknowledge(): void {
    clearImmediate(this.#ackTimer ?? undefined)
    this.#ackTimer = null
    const frame = Buffer.alloc(headerBytes, ackType)
    frame.writeUInt16BE(this.#taken, frame.writeUInt16BE(this.#arrived, 1))
    this.#arrived = this.#taken = 0
    this.#transmit(frame)
  }

  #onAck(arrived: number, taken: number): void {
    if (arrived > this.#inFlight.length || taken > this.#untaken.length) {
      return this.#interrupt('the peer has sent an invalid frame')
    }
    for (let count = 0; count < arrived; count++) {
      this.#window.onAcknowledged(this.#inFlight.shift(), this.#clock.monotonicMs())
    }
    for (let count = 0; count < taken; count++) this.#untakenBytes -= this.#untaken.shift()
    if (this.#inFlight.length === 0) this.#finish()
    this.#send()
  }

  #finish(): void {
    const done = this.#onFinished
    this.#onFinished = null
    done?.()
  }

  /**
   * Handles the close of the socket. Before the peer's end it fails the stream; after it, the
   * reader still gets all data.
   */
  #onClose(): void {
    this.#idle[Symbol.dispose]()
    if (!this.#hasPeerEnded) {
      return this.#interrupt(this.#socket.errored?.message ?? 'the connection has closed')
    }
    this.#finish()
    this.#send()
  }

  #interrupt(reason: string): void {
    this.destroy(new StreamInterruptedError(reason))
  }
}
