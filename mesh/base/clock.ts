/** Time and timers as an injected dependency, so that tests and simulations can control them. */
export interface Clock {
  /** Wall-clock time in milliseconds since the Unix epoch. Use it for timestamps and certificates. */
  nowMs(): number
  /** Monotonic time in milliseconds from an arbitrary origin. Use it for durations. */
  monotonicMs(): number
  /** Runs `action` once after `delayMs`, which has no upper limit. Returns a cancel function. */
  after(delayMs: number, action: () => void): () => void
  /** Runs `action` every `periodMs`, first after one period. Returns a cancel function. */
  every(periodMs: number, action: () => void): () => void
}

/**
 * Whether a wall-clock time that should have passed is more than a second ahead. It then comes from
 * a wrong clock, or this clock was set back, and nothing may wait for it.
 */
export const isInFuture = (atMs: number, nowMs: number): boolean => atMs > nowMs + 1000

/** The part of `AbortSignal` that `sleep` needs. Pure folders compile without the platform's types. */
interface CancelSignal {
  readonly aborted: boolean
  addEventListener(type: 'abort', listener: () => void): void
  removeEventListener(type: 'abort', listener: () => void): void
}

/** Resolves after `delayMs`, or as soon as `signal` is aborted. It never rejects. */
export function sleep(clock: Clock, delayMs: number, signal?: CancelSignal): Promise<void> {
  if (signal?.aborted === true) return Promise.resolve()
  return new Promise((resolve) => {
    const finish = (): void => {
      cancel()
      signal?.removeEventListener('abort', finish)
      resolve()
    }
    const cancel = clock.after(delayMs, finish)
    signal?.addEventListener('abort', finish)
  })
}

const minStepMs = 100
const maxSteps = 25
/**
 * Most lateness of a timer that counts towards a timeout. A timer that is later than this was held
 * up by a pause of the process.
 */
const maxTimerDelayMs = 20

/**
 * Like `Clock.after`, for a timeout that concludes something about a peer, a program or a disk. While
 * this process is suspended, blocked or starved of CPU, it cannot read the response that it waits
 * for, and its overdue timers run first when it continues.
 *
 * So the second half of the time is counted in up to 25 steps, and a pause counts as one step. The
 * first half is a single step, so that a timely response costs no wake-up.
 */
export function afterRunning(clock: Clock, timeoutMs: number, action: () => void): () => void {
  const laterStepMs = Math.max(minStepMs, Math.ceil(timeoutMs / 2 / maxSteps))
  let cancel: () => void
  const wait = (leftMs: number, stepMs: number): void => {
    const dueMs = clock.monotonicMs() + stepMs
    cancel = clock.after(stepMs, () => {
      const lateMs = Math.min(maxTimerDelayMs, Math.max(0, clock.monotonicMs() - dueMs))
      const restMs = leftMs - stepMs - lateMs
      if (restMs > 0) wait(restMs, Math.min(restMs, laterStepMs))
      else action()
    })
  }
  wait(timeoutMs, Math.ceil(timeoutMs / 2))
  return () => cancel()
}

/**
 * Waits for `work` for at most `timeoutMs`, as `afterRunning` counts them. The timer is cancelled when
 * `work` settles. `work` itself is not cancelled, and a rejection after the timeout is ignored.
 *
 * @param onTimeout - Called at the timeout. What it returns or throws becomes the result.
 */
export function withTimeout<T, Fallback = never>(
  clock: Clock,
  timeoutMs: number,
  work: PromiseLike<T>,
  onTimeout: () => Fallback,
): Promise<T | Fallback> {
  const { promise, resolve, reject } = Promise.withResolvers<T | Fallback>()
  const cancel = afterRunning(clock, timeoutMs, () => {
    try {
      resolve(onTimeout())
    } catch (error) {
      reject(error)
    }
  })
  work.then(resolve, reject)
  return promise.finally(cancel)
}

/**
 * Measures how long a peer or a process has been silent, and reports that once per period.
 *
 * It counts timer ticks and not elapsed time. If this process is suspended or blocked, the pause
 * counts as one period, so a peer is not declared dead while its messages wait to be read.
 */
export class Watchdog implements Disposable {
  readonly #cancel: () => void
  #isFed = false
  #silentMs = 0

  /**
   * @param onTick - Receives the length of the silence, a multiple of `periodMs`. It is 0 if `feed`
   *   was called in the last period.
   */
  constructor(clock: Clock, periodMs: number, onTick: (silentMs: number) => void) {
    this.#cancel = clock.every(periodMs, () => {
      this.#silentMs = this.#isFed ? 0 : this.#silentMs + periodMs
      this.#isFed = false
      onTick(this.#silentMs)
    })
  }

  /** Records activity. It does not read the clock, so it is cheap enough to call for every message. */
  feed(): void {
    this.#isFed = true
  }

  [Symbol.dispose](): void {
    this.#cancel()
  }
}
