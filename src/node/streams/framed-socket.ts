// The framing of a stream between two nodes. TCP tells only about the hop to a relay, so acknowledgements,
// heartbeats and the end of the data travel in frames. A frame starts with a type byte and four more:
//   0: the length of the data that follows. A length of 0 ends this direction.
//   1: how many further frames have arrived, and how many the reader has taken, in 16 bits each.
import type { Socket } from 'node:net'
import { Duplex } from 'node:stream'
import { Watchdog, type Clock } from '#mesh/base/clock.ts'
import { Fifo } from '#mesh/base/fifo.ts'
import { countBufferGarbage } from '#platform/runtime/buffer-garbage.ts'
import { readInPlace } from '#platform/runtime/read-in-place.ts'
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
const tlsRecordBytes = 16 * 1024
/** How long an acknowledgement waits for further frames. It is small beside the delay that `SendWindow` allows. */
const ackDelayMs = 4

/** The write that is being sent. One without bytes is the end of the stream. */
interface PendingWrite {
  readonly chunks: Buffer[]
  /** The total size of `chunks`. */
  bytes: number
  readonly done: (error?: Error) => void
}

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
  #write: PendingWrite | null = null
  #onFinished: (() => void) | null = null

  readonly #header = Buffer.alloc(headerBytes)
  /** How much of `#frame`, or else of `#header`, has arrived. */
  #filledBytes = 0
  /** The data of the frame that is being received. Null while a header is. */
  #frame: Buffer | null = null
  /** The frames that the reader has not taken yet. */
  readonly #unread = new Fifo<Buffer>()
  #unreadBytes = 0
  #isReading = false
  #hasPeerEnded = false
  /**
   * The frames that have arrived since the last acknowledgement. `#taken` counts the frames read
   * since then.
   */
  #arrived = 0
  #taken = 0
  #ackTimer: NodeJS.Timeout | null = null

  /**
   * Takes over an upgraded socket.
   *
   * @param idleTimeoutMs - The stream ends after this long without data in either direction.
   */
  constructor(socket: Socket, clock: Clock, idleTimeoutMs: number) {
    super({ highWaterMark: 2 * maxFrameBytes })
    this.#socket = socket
    this.#clock = clock
    this.#idle = new Watchdog(clock, heartbeatMs, (idleMs) =>
      idleMs >= idleTimeoutMs ? this.#interrupt('the stream was idle') : this.#acknowledge(),
    )
    this.on('error', () => {})
    socket.once('end', () => socket.destroy()).once('close', () => this.#onClose())
    readInPlace(socket, tlsRecordBytes, (chunk) => this.#receive(chunk))
  }

  /** Sends small writes, such as the frames of HTTP/2, together. */
  override _writev(batch: { chunk: Buffer }[], done: () => void): void {
    const chunks = batch.map(({ chunk }) => chunk)
    const bytes = chunks.reduce((sum, { length }) => sum + length, 0)
    if (bytes === 0) return done()
    this.#write = { chunks, bytes, done }
    this.#send()
  }

  /**
   * Sends the frame that ends this direction, and waits for the last acknowledgement. A socket that
   * closes with unread acknowledgements drops its unsent data.
   */
  override _final(done: () => void): void {
    this.#write = { chunks: [], bytes: 0, done }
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
    if (waiting?.bytes) waiting.done(error ?? new StreamInterruptedError('the stream was closed'))
    done(error)
  }

  #send(): void {
    while (this.#write !== null) {
      const write = this.#write
      const isEnd = write.bytes === 0
      if (this.#socket.destroyed) {
        if (!isEnd) return this.#interrupt('the connection has closed')
        this.#write = null
        return write.done()
      }

      // The frame must fit both the congestion window and what the peer may hold unread.
      const available = Math.min(maxFrameBytes, this.#window.available(this.#clock.nowMs()))
      const bytes = Math.min(available, write.bytes)
      const cost = bytes + frameOverheadBytes
      if (!isEnd && (bytes === 0 || this.#untakenBytes + cost > maxUnreadBytes)) return

      const header = Buffer.allocUnsafe(headerBytes)
      header.writeUInt32BE(bytes, header.writeUInt8(dataType))
      this.#inFlight.push(this.#window.onSent(bytes, this.#clock.monotonicMs()))
      this.#untaken.push(cost)
      this.#untakenBytes += cost
      this.#idle.feed()

      write.bytes -= bytes
      if (write.bytes === 0) this.#write = null
      if (isEnd) this.#onFinished = write.done

      this.#socket.cork()
      this.#transmit(header)
      const pieces = takeBytes(write.chunks, bytes)
      for (const [at, piece] of pieces.entries()) {
        // The writer may reuse its buffers after `done`. A failure closes the socket.
        const isLast = write.bytes === 0 && at === pieces.length - 1
        this.#socket.write(piece, isLast ? () => write.done() : undefined)
      }
      this.#socket.uncork()
    }
  }

  #transmit(header: Buffer): void {
    if (this.#socket.writableLength > 2 * maxUnreadBytes) this.#interrupt('the peer does not read')
    else if (this.#socket.writable) this.#socket.write(header)
  }

  /** Collects whole frames, because TLS delivers 16 KiB at a time, and the reader pays for each chunk. */
  #receive(chunk: Buffer): void {
    for (let at = 0; at < chunk.length && !this.destroyed;) {
      const frame = this.#frame
      const target = frame ?? this.#header
      const bytes = chunk.copy(target, this.#filledBytes, at)
      at += bytes
      this.#filledBytes += bytes
      if (this.#filledBytes < target.length) return

      this.#filledBytes = 0
      this.#frame = null
      if (frame === null) this.#onHeader(this.#header)
      else this.#onData(frame)
    }
  }

  #onHeader(header: Buffer): void {
    if (header[0] === ackType) return this.#onAck(header.readUInt16BE(1), header.readUInt16BE(3))
    const bytes = header.readUInt32BE(1)
    const fits = bytes <= maxFrameBytes && this.#unreadBytes + bytes <= maxUnreadBytes
    if (header[0] !== dataType || this.#hasPeerEnded || !fits) {
      return this.#interrupt('the peer has sent an invalid frame')
    }
    if (bytes === 0) this.#onData(Buffer.alloc(0))
    else this.#frame = Buffer.allocUnsafeSlow(bytes)
  }

  #onData(data: Buffer): void {
    this.#idle.feed()
    this.#unread.push(data)
    this.#unreadBytes += data.length + frameOverheadBytes
    this.#arrived++
    this.#hasPeerEnded = data.length === 0
    // The reader may close the stream as soon as it sees the end.
    if (this.#hasPeerEnded) this.#acknowledge()
    else this.#acknowledgeSoon()
    this.#deliver()
    countBufferGarbage(data.length)
  }

  #deliver(): void {
    while (this.#isReading && this.#unread.length > 0) {
      const data = this.#unread.shift()
      this.#unreadBytes -= data.length + frameOverheadBytes
      this.#taken++
      this.#acknowledgeSoon()
      this.#isReading = false
      if (this.push(data.length === 0 ? null : data)) this.#isReading = true
    }
  }

  #acknowledgeSoon(): void {
    if (this.#arrived + this.#taken === 0) return
    if (this.#arrived + this.#taken > maxUnreadBytes / frameOverheadBytes) this.#acknowledge()
    else this.#ackTimer ??= setTimeout(() => this.#acknowledge(), ackDelayMs)
  }

  #acknowledge(): void {
    clearTimeout(this.#ackTimer ?? undefined)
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

/** Removes the first `bytes` from `chunks`, and returns them without a copy. */
function takeBytes(chunks: Buffer[], bytes: number): Buffer[] {
  const taken: Buffer[] = []
  for (let missing = bytes; missing > 0;) {
    const chunk = chunks.shift() as Buffer
    if (chunk.length > missing) chunks.unshift(chunk.subarray(missing))
    taken.push(chunk.length > missing ? chunk.subarray(0, missing) : chunk)
    missing -= chunk.length
  }
  return taken
}
