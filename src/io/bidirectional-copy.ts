import type { ByteStream, StreamHandler } from './byte-stream.ts'
import type { CloseCause, Slab } from './loop.ts'

export interface CopyObserver {
  /** Both ends are closed or reset. */
  onFinished(cause: CloseCause): void
}

/** Nearly as much as a loop gives at once: more waits behind it. */
const streamPieceBytes = 60 * 1024

/**
 * Two ends joined: bytes, half-closes and resets of the one pass to the other, and whoever cannot
 * send holds up whoever reads.
 */
export class BidirectionalCopy implements StreamHandler {
  readonly #left: ByteStream
  readonly #right: ByteStream
  readonly #watcher: CopyObserver
  #open = 2
  #hasMoved = true
  #quietLooks = 0

  constructor(
    ends: { readonly left: ByteStream; readonly right: ByteStream },
    watcher: CopyObserver,
  ) {
    this.#left = ends.left
    this.#right = ends.right
    this.#watcher = watcher
  }

  start(): void {
    this.#left.setHandler(this)
    this.#right.setHandler(this)
    this.#left.resume()
    this.#right.resume()
  }

  /** How many calls in a row, this one included, found that nothing had passed since the last. */
  countIdleTicks(): number {
    this.#quietLooks = this.#hasMoved ? 0 : this.#quietLooks + 1
    this.#hasMoved = false
    return this.#quietLooks
  }

  reset(cause: CloseCause): void {
    if (this.#open === 0) return
    this.#open = 0
    this.#left.reset()
    this.#right.reset()
    this.#watcher.onFinished(cause)
  }

  onReceive(end: ByteStream, slab: Slab, offset: number, length: number): void {
    this.#hasMoved = true
    if (!this.#other(end).send(slab, offset, length)) end.pause()
    if (length >= streamPieceBytes) this.#pass(end)
  }

  onEnd(end: ByteStream): void {
    this.#hasMoved = true
    this.#other(end).shutdown()
  }

  onDrained(end: ByteStream): void {
    this.#other(end).resume()
  }

  onClosed(end: ByteStream, cause: CloseCause): void {
    if (cause !== 'ended') return this.#passReset(end, cause)
    // An end closes in order only after both half-closes: the other one may still be flushing.
    this.#open -= 1
    if (this.#open === 0) this.#watcher.onFinished('ended')
  }

  /** Behind what was said before it: who refuses an upload answers, then closes with half of it unread. */
  #passReset(end: ByteStream, cause: CloseCause): void {
    if (this.#open === 0) return
    this.#open = 0
    this.#other(end).resetAfterFlush()
    this.#watcher.onFinished(cause)
  }

  /** It goes on and on. */
  #pass(end: ByteStream): void {
    end.spliceTo?.(this.#other(end), () => {
      this.#hasMoved = true
    })
  }

  #other(end: ByteStream): ByteStream {
    return end === this.#left ? this.#right : this.#left
  }
}
