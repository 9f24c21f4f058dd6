import type { Clock } from '../../../mesh/base/clock.ts'
import type { CancelDial } from './local-dialer.ts'
import type { DialFailure, DialHandler, ByteStream } from '../../io/byte-stream.ts'
import type { Loop } from '../../io/loop.ts'

export interface ConnectTimeoutDeps {
  readonly clock: Clock
  readonly loop: Pick<Loop, 'defer'>
}

/**
 * Gives up a dial through a peer that does not answer in time, whatever holds it: the peer may be
 * frozen, and membership takes longer to find out than a client should wait.
 */
export class ConnectTimeout implements DialHandler {
  readonly #handler: DialHandler
  readonly #cancelTimeout: () => void
  #cancelDial: CancelDial = () => {}
  #isOver = false

  constructor(handler: DialHandler, { clock, loop }: ConnectTimeoutDeps, limitMs: number) {
    this.#handler = handler
    // After a busy while, the answer may be there and not be heard yet.
    this.#cancelTimeout = clock.after(limitMs, () => loop.defer(() => this.#timeOut()))
  }

  /** What the dial answered with; the returned function gives up both. */
  guard(cancelDial: CancelDial): CancelDial {
    if (!this.#isOver) this.#cancelDial = cancelDial
    return () => {
      if (this.#end()) this.#cancelDial()
    }
  }

  onOpen(end: ByteStream): void {
    if (this.#end()) this.#handler.onOpen(end)
  }

  onFailed(failure: DialFailure): void {
    if (this.#end()) this.#handler.onFailed(failure)
  }

  #timeOut(): void {
    if (!this.#end()) return
    this.#cancelDial()
    this.#handler.onFailed({ kind: 'failed', cause: 'timed-out' })
  }

  #end(): boolean {
    if (this.#isOver) return false
    this.#isOver = true
    this.#cancelTimeout()
    return true
  }
}
