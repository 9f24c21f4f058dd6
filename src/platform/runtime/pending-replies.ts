import { withTimeout, type Clock } from '#mesh/base/clock.ts'

/** Matches the replies of another thread or process to its requests, by number. */
export class PendingReplies<Reply> {
  readonly #clock: Clock
  readonly #timeoutMs: number
  readonly #waiting = new Map<number, (reply: Reply) => void>()
  #lastId = 0

  constructor(clock: Clock, timeoutMs: number) {
    this.#clock = clock
    this.#timeoutMs = timeoutMs
  }

  /** Calls `send` with a new id. Resolves with the reply, or with `fallback` after the timeout. */
  request(send: (id: number) => void, fallback: Reply): Promise<Reply> {
    const id = ++this.#lastId
    const reply = new Promise<Reply>((resolve) => this.#waiting.set(id, resolve))
    send(id)
    return withTimeout(this.#clock, this.#timeoutMs, reply, () => fallback).finally(() =>
      this.#waiting.delete(id),
    )
  }

  /** Delivers a reply. A late or unknown reply is ignored. */
  receive(id: number, reply: Reply): void {
    this.#waiting.get(id)?.(reply)
  }
}
