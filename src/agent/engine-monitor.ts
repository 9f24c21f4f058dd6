import type { Clock } from '../../mesh/base/clock.ts'
import type { Log } from '../../mesh/base/log.ts'
import type {
  ContainerEngine,
  ContainerSummary,
  EngineDescription,
} from '../containers/container-engine.ts'
import { becauseOf, isUnreachable, mayPass } from '../containers/engine-fault.ts'

export interface EngineMonitorDeps {
  readonly engine: ContainerEngine
  readonly clock: Clock
  readonly log: Log
}

export interface EngineMonitorEvents {
  /** A health check succeeded. */
  described(description: EngineDescription): void
  /** A health check failed. */
  lost(because: string): void
  /** The node's containers: periodically, after an outage, and after `resync`. */
  listed(containers: readonly ContainerSummary[]): void
}

type CallResult<T> =
  | { readonly kind: 'done'; readonly value: T }
  | { readonly kind: 'failed'; readonly because: string; readonly mayPass: boolean }
  /** A timeout or a connection error: the engine may or may not have acted on the request. */
  | { readonly kind: 'no-response'; readonly because: string }

const initialRetryMs = 250
const maxRetryMs = 5_000
const checkPeriodMs = 5_000
/** Upper bound of the time for which a lost event leaves a task's state wrong. */
const listPeriodMs = 10_000

/**
 * Monitors the engine's health and lists its containers.
 *
 * Only `describe` decides about health. Any other request can block on one container, for example
 * on a volume that is slow to mount, so its failure merely brings the next health check forward.
 */
export class EngineMonitor {
  readonly #deps: EngineMonitorDeps
  readonly #events: EngineMonitorEvents
  #health: 'unknown' | 'ready' | 'lost' = 'unknown'
  #isClosed = false
  #isChecking = false
  #isListing = false
  #mustListAgain = false
  #retryMs = initialRetryMs
  #cancelCheck = (): void => {}
  #cancelList = (): void => {}

  constructor(deps: EngineMonitorDeps, events: EngineMonitorEvents) {
    this.#deps = deps
    this.#events = events
  }

  get isReady(): boolean {
    return this.#health === 'ready'
  }

  /** Resolves after the first health check and, if that succeeded, the first listing. */
  open(): Promise<void> {
    return this.#check()
  }

  close(): void {
    this.#isClosed = true
    this.#cancelCheck()
    this.#cancelList()
  }

  /** Runs a request and classifies its outcome. Never rejects. */
  async call<T>(action: (engine: ContainerEngine) => Promise<T>): Promise<CallResult<T>> {
    try {
      return { kind: 'done', value: await action(this.#deps.engine) }
    } catch (error) {
      const because = becauseOf(error)
      if (!isUnreachable(error)) return { kind: 'failed', because, mayPass: mayPass(error) }
      this.suspect()
      return { kind: 'no-response', because }
    }
  }

  /** Checks the engine's health now, because there are signs of trouble. */
  suspect(): void {
    if (this.isReady) void this.#check()
  }

  /** Lists the containers now, because events may have been missed. */
  resync(): void {
    void (this.isReady ? this.#list() : this.#check())
  }

  async #check(): Promise<void> {
    if (this.#isClosed || this.#isChecking) return
    this.#cancelCheck()
    this.#isChecking = true
    const result = await this.call((engine) => engine.describe())
    this.#isChecking = false
    if (this.#isClosed) return
    if (result.kind !== 'done') return this.#lose(result.because)
    const wasReady = this.isReady
    this.#health = 'ready'
    this.#retryMs = initialRetryMs
    this.#cancelCheck = this.#deps.clock.after(checkPeriodMs, () => void this.#check())
    this.#events.described(result.value)
    if (wasReady) return
    this.#deps.log.info({ version: result.value.version }, 'container engine answers')
    await this.#list()
  }

  #lose(because: string): void {
    if (this.#health !== 'lost') {
      this.#deps.log.warn({ because }, 'container engine does not answer')
    }
    this.#health = 'lost'
    this.#cancelCheck = this.#deps.clock.after(this.#retryMs, () => void this.#check())
    this.#retryMs = Math.min(2 * this.#retryMs, maxRetryMs)
    this.#events.lost(because)
  }

  /** One listing at a time. The cycle ends while the engine is lost; `#check` restarts it. */
  async #list(): Promise<void> {
    if (this.#isClosed || !this.isReady) return
    this.#mustListAgain = this.#isListing
    if (this.#isListing) return
    this.#cancelList()
    this.#isListing = true
    const result = await this.call((engine) => engine.list())
    this.#isListing = false
    if (this.#isClosed) return
    const delayMs = this.#mustListAgain ? 0 : listPeriodMs
    this.#cancelList = this.#deps.clock.after(delayMs, () => void this.#list())
    if (result.kind === 'done') this.#events.listed(result.value)
    else this.#deps.log.warn({ reason: result.because }, 'cannot list containers')
  }
}
