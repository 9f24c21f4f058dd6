import type { CloseCause, Slab } from './loop.ts'

/** One end of a relayed connection: a socket of the loop, or a stream of a tunnel. Starts paused. */
export interface ByteStream {
  setHandler(handler: StreamHandler): void
  /** As `Loop.send`: takes the slab; false asks the source to pause until `onDrained`. */
  send(slab: Slab, offset: number, length: number): boolean
  /** A long stream may go to the other end by itself, where both are such that it can. */
  passTo?(other: ByteStream, onPassed: () => void): void
  /** As `Loop.takenBytes`. */
  readonly takenBytes: number
  pause(): void
  resume(): void
  /** Half-close, after everything that was sent. */
  shutdown(): void
  /** At once; no event follows. */
  reset(): void
  /** After everything that was sent, as far as the other side takes it; no event follows. */
  resetOnceSent(): void
}

export interface StreamHandler {
  /** The receiver owns the slab from here on. */
  onReceive(end: ByteStream, slab: Slab, offset: number, length: number): void
  onEnd(end: ByteStream): void
  onDrained(end: ByteStream): void
  /** The last event. */
  onClosed(end: ByteStream, cause: CloseCause): void
}

/** What becomes of a dial: exactly one of the two is called, unless it is given up first. */
export interface DialHandler {
  onOpen(end: ByteStream): void
  onFailed(failure: DialFailure): void
}

/**
 * `gone`: the other side does not run that task (any more). `exhausted`: this node has nothing left
 * to dial with. Only `failed` is the task's failure.
 */
export type DialFailure =
  | { readonly kind: 'gone' }
  | { readonly kind: 'exhausted' }
  | { readonly kind: 'failed'; readonly cause: CloseCause }
