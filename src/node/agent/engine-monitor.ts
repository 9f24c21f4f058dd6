import { backoffMs } from '#mesh/base/backoff.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import type {
  ContainerEngine,
  ContainerSummary,
  EngineDescription,
} from '../containers/container-engine.ts'
import { isUnreachable, isRetryable } from '../containers/engine-fault.ts'

/** The engine to monitor, with a clock and a log. */
export interface EngineMonitorDeps extends DriverDeps {
  readonly engine: ContainerEngine
}

/** What an `EngineMonitor` reports to the agent. */
export interface EngineMonitorEvents {
  /** A health check succeeded. */
  onHealthy(description: EngineDescription): void
  /** A health check failed. */
  onUnhealthy(reason: string): void
  /** The node's containers: periodically, after an outage, and after `resync`. */
  onListed(containers: readonly ContainerSummary[]): void
}

type CallResult<T> =
  | { readonly kind: 'done'; readonly value: T }
  | { readonly kind: 'failed'; readonly reason: string; readonly isRetryable: boolean }
  /** A timeout or a connection error: the engine may or may not have acted on the request. */
  | { readonly kind: 'no-response'; readonly reason: string }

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
  #health: 'unknown' | 'ready' | 'down' = 'unknown'
  #isClosed = false
  #isChecking = false
  #isListing = false
  #shouldListAgain = false
  #failures = 0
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
  start(): Promise<void> {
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
      const reason = describeFault(error)
      if (!isUnreachable(error)) return { kind: 'failed', reason, isRetryable: isRetryable(error) }
      this.checkNow()
      return { kind: 'no-response', reason }
    }
  }

  /** Checks the engine's health now instead of at the next period. */
  checkNow(): void {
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
    if (result.kind !== 'done') return this.#markUnhealthy(result.reason)
    const wasReady = this.isReady
    this.#health = 'ready'
    this.#failures = 0
    this.#cancelCheck = this.#deps.clock.after(checkPeriodMs, () => void this.#check())
    this.#events.onHealthy(result.value)
    if (wasReady) return
    this.#deps.log.info({ version: result.value.version }, 'container engine is ready')
    await this.#list()
  }

  #markUnhealthy(reason: string): void {
    if (this.#health !== 'down') {
      this.#deps.log.warn({ reason }, 'container engine is unreachable')
    }
    this.#health = 'down'
    const delayMs = backoffMs(this.#failures++, initialRetryMs, maxRetryMs)
    this.#cancelCheck = this.#deps.clock.after(delayMs, () => void this.#check())
    this.#events.onUnhealthy(reason)
  }

  /** Runs one listing at a time. The cycle ends while the engine is down; `#check` restarts it. */
  async #list(): Promise<void> {
    if (this.#isClosed || !this.isReady) return
    this.#shouldListAgain = this.#isListing
    if (this.#isListing) return
    this.#cancelList()
    this.#isListing = true
    const result = await this.call((engine) => engine.list())
    this.#isListing = false
    if (this.#isClosed) return
    const delayMs = this.#shouldListAgain ? 0 : listPeriodMs
    this.#cancelList = this.#deps.clock.after(delayMs, () => void this.#list())
    if (result.kind === 'done') this.#events.onListed(result.value)
    else this.#deps.log.warn({ reason: result.reason }, 'cannot list containers')
  }
}
