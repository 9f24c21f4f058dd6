import type { Clock } from '../../../mesh/base/clock.ts'
import type { Frame, FrameType } from '../../wire/tunnel-frame.ts'
import type { CloseCause, Loop, Slab } from '../../io/loop.ts'

/** What a stream asks of the tunnel that carries it. */
export interface StreamHost {
  readonly loop: Loop
  readonly clock: Clock
  /** What a stream may have under way either way, and may hold of it here. */
  readonly windowBytes: number
  /** Sends a frame ahead of all data. */
  control(frame: Uint8Array): void
  /** An OPEN of the peer was answered, with READY or with GONE. */
  answered(isAccepted: boolean): void
  /** The stream has something to collect. */
  markReady(stream: MuxStream): void
  forget(stream: MuxStream): void
}

/** What a tunnel carries under a number: a stream of bytes, or a flow of datagrams. */
export interface MuxStream {
  readonly id: number
  /** The tunnel's own: it stands in the line of those that have something to send. */
  isReady: boolean
  readonly queuedBytes: number
  /** Null when the frame was fine; else how the peer broke the rules. */
  receive(frame: Frame): string | null
  /** It is over without a word to the peer, who said so itself or is gone. */
  abandon(cause: CloseCause): void
  /** Puts so many bytes into the write, or a little more; true when others could follow in the next one. */
  collect(into: FrameSink, share: number): boolean
  /** After the write was handed over: only now may handlers send again. */
  collected(): void
}

/** Gathers what leaves in one write. */
export interface FrameSink {
  /** Begins a frame; so many bytes are added next. */
  header(stream: number, type: FrameType, length: number): void
  /** They are copied. */
  add(bytes: Uint8Array, offset: number, length: number): void
  /** Its last bytes have been copied; who owns them may act on that once the write has left. */
  releaseLater(slab: Slab): void
}
