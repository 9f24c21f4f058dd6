/**
 * `refusal`: nobody is there at all. `loss`: no answer, or half of one. `error`: an answer that says
 * that the task is at fault; one request of a client's may bring it about, so it takes more of them.
 */
export type TaskFailure = 'refusal' | 'loss' | 'error'

/** In a row, of whatever kind; the last one says how many it takes. */
const failuresToEject: Readonly<Record<TaskFailure, number>> = { refusal: 1, loss: 3, error: 5 }
const firstEjectionMs = 1000
const longestEjectionMs = 30_000

/** 501 and 505 are about the request: every task would say the same. */
export const isTaskError = (status: number): boolean =>
  status === 500 || (status >= 502 && status <= 504)

/**
 * Whether a task is worth asking, judged by what became of those who did. After some failures in a
 * row, or one refusal, it is left alone for a while; then one request tries it, and the others wait
 * for what becomes of that one.
 */
export class OutlierDetector {
  #failures = 0
  #times = 0
  #untilMs = 0
  #isProbed = false

  isOpenAt(nowMs: number): boolean {
    return this.#times === 0 || (nowMs >= this.#untilMs && !this.#isProbed)
  }

  /** Somebody is on the way to it. */
  asked(): void {
    if (this.#times > 0) this.#isProbed = true
  }

  succeeded(): void {
    this.#failures = 0
    this.#times = 0
    this.#isProbed = false
  }

  /** Nothing was learnt: whoever asked went away. */
  abandoned(): void {
    this.#isProbed = false
  }

  /** True when this ejects it. */
  failed(nowMs: number, failure: TaskFailure): boolean {
    this.#failures += 1
    const wasProbe = this.#isProbed
    this.#isProbed = false
    if (!wasProbe && this.#failures < failuresToEject[failure]) return false
    // Those who were already on their way when it was ejected prove nothing new.
    if (nowMs < this.#untilMs) return false
    const lengthMs = Math.min(firstEjectionMs * 2 ** this.#times, longestEjectionMs)
    this.#times = Math.min(this.#times + 1, 16)
    this.#untilMs = nowMs + lengthMs
    return true
  }
}
