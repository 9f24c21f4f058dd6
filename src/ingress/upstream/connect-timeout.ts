import type { Clock } from '#mesh/base/clock.ts'
import type { ByteStream, DialFailure, DialHandler } from '#platform/io/byte-stream.ts'
import type { Loop } from '#platform/io/loop.ts'
import type { CancelDial } from './local-dialer.ts'

export interface ConnectTimeoutDeps {
  readonly clock: Clock
  readonly loop: Pick<Loop, 'defer'>
}

/** Whether a dial has failed because the task did not answer it in time. */
export const isDialTimeout = (failure: DialFailure): boolean =>
  failure.kind === 'failed' && failure.cause === 'timed-out'

/**
 * Fails a dial through a tunnel if the peer does not respond in time. The peer may be frozen, and
 * membership takes longer to detect that than a client should wait.
 */
export class ConnectTimeout implements DialHandler {
  readonly #handler: DialHandler
  readonly #cancelTimeout: () => void
  #cancelDial: CancelDial = () => {}
  #isFinished = false

  constructor(handler: DialHandler, { clock, loop }: ConnectTimeoutDeps, timeoutMs: number) {
    this.#handler = handler
    // After a busy period the response may be waiting unread, so let the loop poll once more.
    this.#cancelTimeout = clock.after(timeoutMs, () => loop.defer(() => this.#timeOut()))
  }

  /** Takes the dial's cancel function. Returns one that cancels both the dial and the timeout. */
  attach(cancelDial: CancelDial): CancelDial {
    if (!this.#isFinished) this.#cancelDial = cancelDial
    return () => {
      if (this.#finish()) this.#cancelDial()
    }
  }

  onOpen(stream: ByteStream): void {
    if (this.#finish()) this.#handler.onOpen(stream)
  }

  onFailed(failure: DialFailure): void {
    if (this.#finish()) this.#handler.onFailed(failure)
  }

  #timeOut(): void {
    if (!this.#finish()) return
    this.#cancelDial()
    this.#handler.onFailed({ kind: 'failed', cause: 'timed-out' })
  }

  #finish(): boolean {
    if (this.#isFinished) return false
    this.#isFinished = true
    this.#cancelTimeout()
    return true
  }
}
