import type { Clock } from '#mesh/base/clock.ts'
import { isFault } from '#mesh/base/mesh-error.ts'
import type { ChannelHandler, SecureChannel } from '../tls/secure-channel.ts'
import type { FrameSink, MuxStream } from './mux-stream.ts'
import { FrameDecoder, type Frame } from './tunnel-frame.ts'
import { TunnelWriter, type TunnelWriterDeps, type TunnelWriterLimits } from './tunnel-writer.ts'

export interface BulkConnectionDeps extends Omit<TunnelWriterDeps, 'channel'> {
  readonly clock: Clock
  readonly limits: TunnelWriterLimits
}

/** Receives the events of a `BulkConnection`: first its dialer or acceptor, and then its tunnel. */
export interface BulkOwner {
  /**
   * Whether streams may depend on the connection. While this is true, a silent connection is left
   * to TCP.
   */
  readonly mayBeInUse?: boolean
  /** Dialling side: the handshake is complete. */
  onOpen?(connection: BulkConnection): void
  onFrame(connection: BulkConnection, frame: Frame): void
  /** Called every second while the connection is open. */
  onTick?(connection: BulkConnection): void
  /**
   * Called at the start of a stream's turn. Returns true if the stream leaves the bulk connection;
   * see `Divert`.
   */
  divertFromBulk?(stream: MuxStream, sink: FrameSink): boolean
  /** Called when the connection has closed, also after `close`. It is the last event. */
  onClosed(connection: BulkConnection): void
}

const tickMs = 1000
/**
 * The most ticks of silence after which a connection still counts as responsive. Both sides of an
 * attached connection send a PING in each tick.
 */
const responsiveTicks = 2
const maxSilentTicks = 10

/** The second TLS connection of a tunnel. It has the tunnel's frames, and a writer of its own. */
export class BulkConnection implements ChannelHandler {
  owner: BulkOwner
  readonly writer: TunnelWriter
  readonly #deps: BulkConnectionDeps
  readonly #channel: SecureChannel
  readonly #cancelTicks: () => void
  readonly #decoder = new FrameDecoder((frame) => {
    if (!this.#isClosed) this.owner.onFrame(this, frame)
  })
  #silentTicks = 0
  #isClosed = false

  /**
   * Opens the channel, and starts the ticks.
   *
   * @param open - Returns the channel, which reports its events to the given handler.
   */
  constructor(
    deps: BulkConnectionDeps,
    owner: BulkOwner,
    open: (handler: ChannelHandler) => SecureChannel,
  ) {
    this.#deps = deps
    this.owner = owner
    this.#channel = open(this)
    this.writer = new TunnelWriter(
      deps.limits,
      { ...deps, channel: this.#channel },
      (stream, sink) => this.owner.divertFromBulk?.(stream, sink) === true,
    )
    // After a long iteration data may still be unread, so the check runs after the pending reads.
    this.#cancelTicks = deps.clock.every(tickMs, () => deps.loop.defer(() => this.#tick()))
  }

  get isResponsive(): boolean {
    return this.#silentTicks <= responsiveTicks
  }

  sendControl(frame: Uint8Array): void {
    if (!this.writer.queueControl(frame)) this.close()
  }

  close(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#cancelTicks()
    this.writer.stop()
    this.#channel.destroy()
    this.owner.onClosed(this)
  }

  // The events of the channel.

  onOpen(): void {
    this.owner.onOpen?.(this)
  }

  onBytes(bytes: Uint8Array, length = bytes.length): void {
    this.#silentTicks = 0
    this.#deps.traffic.bytesIn += length
    try {
      this.#decoder.push(bytes, length)
    } catch (error) {
      if (!isFault(error, 'tunnel/malformed')) throw error
      this.close()
    }
  }

  onWritten(): void {
    this.writer.onWritten()
  }

  isWaiting(): boolean {
    return this.writer.isWaiting
  }

  onClosed(): void {
    this.close()
  }

  #tick(): void {
    if (this.#isClosed) return
    if (++this.#silentTicks > maxSilentTicks && this.owner.mayBeInUse !== true) this.close()
    else this.owner.onTick?.(this)
  }
}
