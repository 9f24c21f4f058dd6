import { backoffMs } from '#mesh/base/backoff.ts'
import { withTimeout, type Clock } from '#mesh/base/clock.ts'
import type { Log } from '#mesh/base/log.ts'
import { watchStarvation } from '#platform/runtime/starvation.ts'
import {
  cleanExitStatuses,
  spawnIngress,
  type IngressProcess,
  type IngressSettings,
} from './ingress-process.ts'

export interface StandbyIngressOptions extends IngressSettings {
  readonly log: Log
  readonly clock: Clock
  /**
   * Delay before a standby is started, so that it does not compete with the start of the active
   * ingress.
   */
  readonly standbyDelayMs?: number
}

const defaultDelayMs = 1000
const initialRetryMs = 1000
const maxRetryMs = 60_000
/** A standby that ran this long resets the back-off. */
const stableUptimeMs = 60_000

/**
 * Keeps a second ingress process loaded, so that a failover only has to start a worker thread.
 *
 * The standby holds no socket, secret or route table. It receives all of them when it takes over,
 * so nothing in it can be stale. Keeping the listen sockets open across ingresses would be no
 * better: clients would queue for a process that is not running yet, an io_uring could not take
 * them over, and the daemon would have to know every port.
 */
export class StandbyIngress {
  readonly #options: StandbyIngressOptions
  #process: IngressProcess | null = null
  #cancelStart: (() => void) | null = null
  #isStopped = false
  #failures = 0

  constructor(options: StandbyIngressOptions) {
    this.#options = options
  }

  /** Whether a standby has loaded and could serve at once. */
  get isReady(): boolean {
    return this.#process?.isLoaded ?? false
  }

  get pid(): number | null {
    return this.#process?.pid ?? null
  }

  /** Starts a standby after `standbyDelayMs`, and restarts it whenever it crashes. */
  schedule(): void {
    this.#failures = 0
    this.#scheduleStart(this.#options.standbyDelayMs ?? defaultDelayMs)
  }

  /** Starts a standby without delay, unless there is one. */
  startNow(): void {
    if (!this.#isStopped && this.#process === null) this.#start(false)
  }

  /** Starts a standby if there is none, and waits up to `timeoutMs` for it to load, or longer while it gets no CPU time. */
  async load(timeoutMs: number): Promise<void> {
    this.startNow()
    if (this.#process === null) return
    const { clock } = this.#options
    const { pid, loaded } = this.#process
    const isStarved = watchStarvation(clock, pid)
    while (await withTimeout(clock, timeoutMs, loaded, isStarved));
  }

  /**
   * Returns the standby, or a new process if there is none. No other is started until `schedule`.
   */
  take(): IngressProcess {
    this.#unschedule()
    const process = this.#process ?? spawnIngress(this.#options)
    this.#process = null
    return process
  }

  stop(): void {
    this.#isStopped = true
    this.#unschedule()
    const process = this.#process
    this.#process = null
    process?.kill()
    process?.detach()
  }

  #scheduleStart(delayMs: number): void {
    if (this.#isStopped || this.#process !== null) return
    this.#cancelStart ??= this.#options.clock.after(delayMs, () => this.#start(true))
  }

  #unschedule(): void {
    this.#cancelStart?.()
    this.#cancelStart = null
  }

  /**
   * Spawns a standby, and restarts it with back-off if it crashes.
   *
   * @param isDeferred - It may wait for months, so it does without the memory of a worker thread.
   */
  #start(isDeferred: boolean): void {
    this.#unschedule()
    const { clock, log } = this.#options
    const startedMs = clock.monotonicMs()
    const process = spawnIngress({ ...this.#options, isDeferred })
    this.#process = process
    void process.exited.then((exit) => {
      if (this.#process !== process) return
      this.#process = null
      // A terminal signals the whole process group, so the standby may exit just before the daemon.
      if (this.#isStopped || cleanExitStatuses.includes(exit)) return
      const wasShortLived = clock.monotonicMs() - startedMs < stableUptimeMs
      this.#failures = wasShortLived ? this.#failures + 1 : 1
      log.warn({ exit, failures: this.#failures }, 'the standby ingress exited; restarting it')
      this.#scheduleStart(backoffMs(this.#failures - 1, initialRetryMs, maxRetryMs))
    })
  }
}
