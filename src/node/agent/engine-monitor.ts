import { backoffMs } from '#mesh/base/backoff.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import { formatNodeError, toNodeError, type NodeError } from '#model/node-errors.ts'
import type {
  ContainerEngine,
  ContainerSummary,
  EngineDescription,
} from '../containers/container-engine.ts'
import { isUnreachable, isRetryable } from '../containers/engine-fault.ts'
import { ResyncTimer } from '#platform/runtime/resync-timer.ts'

/** The engine to monitor, with a clock and a log. */
export interface EngineMonitorDeps extends DriverDeps {
  readonly engine: ContainerEngine
}

/** What an `EngineMonitor` reports to the agent. */
export interface EngineMonitorEvents {
  /** A health check succeeded. */
  onHealthy(description: EngineDescription): void
  /** A health check failed. */
  onUnhealthy(error: NodeError): void
  /** Gets the list of the node's containers: periodically, after an outage, and after `resync`. */
  onListed(containers: readonly ContainerSummary[]): void
}

type CallResult<T> =
  | { readonly kind: 'done'; readonly value: T }
  | {
      readonly kind: 'failed'
      readonly reason: string
      readonly error: unknown
      readonly isRetryable: boolean
    }
  /** A timeout or a connection error: the engine may or may not have acted on the request. */
  | { readonly kind: 'no-response'; readonly reason: string; readonly error: unknown }

const initialRetryMs = 250
const maxRetryMs = 5_000
const checkPeriodMs = 5_000
/**
 * The period at which containers are listed while some of them change. The period grows while none
 * does.
 */
const listPeriodMs = 10_000
const describePeriodMs = 300_000
/** A health check that ends this long after it was due shows a stall. It usually takes milliseconds. */
const minStallMs = 1_000

/**
 * Monitors the engine's health and lists its containers.
 *
 * Only `describe` and `ping` decide about health. Any other request can block on one container, for example
 * on a volume that is slow to mount, so its failure merely brings the next health check forward.
 *
 * An idle engine gets only the `ping`. `describe` costs the engine more, and is the check while a
 * request waits and after a failure.
 */
export class EngineMonitor {
  readonly #deps: EngineMonitorDeps
  readonly #events: EngineMonitorEvents
  #health: 'unknown' | 'ready' | 'down' = 'unknown'
  #isClosed = false
  /** The health check that is in progress. */
  #checking: Promise<unknown> | null = null
  #checkDueMs = Infinity
  /** When a slow or failed health check last ended, by the wall clock. */
  #stalledAtMs = -Infinity
  #isListing = false
  #shouldListAgain = false
  #failures = 0
  #cancelCheck = (): void => {}
  #listTimer: ResyncTimer | null = null
  #pendingCalls = 0
  #description: EngineDescription | null = null
  #describeDueMs = 0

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
    this.#listTimer?.[Symbol.dispose]()
  }

  /** Runs a request and classifies its outcome. Never rejects. */
  async call<T>(action: (engine: ContainerEngine) => Promise<T>): Promise<CallResult<T>> {
    this.#pendingCalls += 1
    const result = await this.#attempt(action)
    this.#pendingCalls -= 1
    this.expectChanges()
    return result
  }

  /** Lists the containers within 10 s, because some are changing and an event may get lost. */
  expectChanges(): void {
    this.#listTimer?.reset()
  }

  /** Checks the engine's health now instead of at the next period. */
  checkNow(): void {
    this.#describeDueMs = 0
    if (this.isReady) void this.#check()
  }

  /**
   * Whether the engine was slow or unreachable at some time since `sinceMs` of the wall clock. If no
   * earlier health check shows that, a full check decides, which starts programs as a task's check does.
   */
  async hasStalledSince(sinceMs: number): Promise<boolean> {
    // A stall may have lasted until just before the next check.
    const hasStalled = (): boolean => this.#stalledAtMs + checkPeriodMs >= sinceMs
    if (hasStalled()) return true
    this.checkNow()
    await this.#checking
    return hasStalled()
  }

  /** Lists the containers now, because events may have been missed. */
  resync(): void {
    this.#describeDueMs = 0
    this.expectChanges()
    void (this.isReady ? this.#list() : this.#check())
  }

  async #attempt<T>(action: (engine: ContainerEngine) => Promise<T>): Promise<CallResult<T>> {
    try {
      return { kind: 'done', value: await action(this.#deps.engine) }
    } catch (error) {
      const reason = describeFault(error)
      if (!isUnreachable(error)) {
        return { kind: 'failed', reason, error, isRetryable: isRetryable(error) }
      }
      this.checkNow()
      return { kind: 'no-response', reason, error }
    }
  }

  async #probe(engine: ContainerEngine): Promise<EngineDescription> {
    const nowMs = this.#deps.clock.monotonicMs()
    const isIdle = this.isReady && this.#pendingCalls === 0 && nowMs < this.#describeDueMs
    if (isIdle && this.#description !== null && engine.ping !== undefined) {
      await engine.ping()
      return this.#description
    }
    this.#describeDueMs = nowMs + describePeriodMs
    this.#description = await engine.describe()
    return this.#description
  }

  async #check(): Promise<void> {
    if (this.#isClosed || this.#checking !== null) return
    const { clock } = this.#deps
    this.#cancelCheck()
    // A late timer counts too, because the daemon shares the machine with the engine.
    const dueMs = Math.min(this.#checkDueMs, clock.monotonicMs())
    const checking = this.#attempt((engine) => this.#probe(engine))
    this.#checking = checking
    const result = await checking
    this.#checking = null
    this.#checkDueMs = Infinity
    if (this.#isClosed) return

    const isSlow = clock.monotonicMs() - dueMs >= minStallMs
    if (isSlow || result.kind !== 'done') this.#stalledAtMs = clock.nowMs()
    if (result.kind !== 'done') return this.#markUnhealthy(toNodeError(result.error))

    const wasReady = this.isReady
    this.#health = 'ready'
    this.#failures = 0
    this.#checkDueMs = clock.monotonicMs() + checkPeriodMs
    this.#cancelCheck = clock.after(checkPeriodMs, () => void this.#check())
    this.#events.onHealthy(result.value)
    if (wasReady) return

    this.#deps.log.info({ version: result.value.version }, 'container engine is ready')
    this.#listTimer ??= new ResyncTimer(this.#deps.clock, listPeriodMs, () => {
      if (!this.#isListing) void this.#list()
    })
    this.expectChanges()
    await this.#list()
  }

  #markUnhealthy(error: NodeError): void {
    if (this.#health !== 'down') {
      this.#deps.log.warn({ reason: formatNodeError(error) }, 'container engine is unreachable')
    }
    this.#health = 'down'
    const delayMs = backoffMs(this.#failures++, initialRetryMs, maxRetryMs)
    this.#cancelCheck = this.#deps.clock.after(delayMs, () => void this.#check())
    this.#events.onUnhealthy(error)
  }

  /** Runs one listing at a time. There is none while the engine is down; `#check` resumes them. */
  async #list(): Promise<void> {
    if (this.#isClosed || !this.isReady) return
    this.#shouldListAgain = this.#isListing
    if (this.#isListing) return
    this.#isListing = true
    const result = await this.#attempt((engine) => engine.list())
    this.#isListing = false
    if (this.#isClosed) return
    if (result.kind !== 'done' || this.#deps.engine.ping === undefined) this.expectChanges()
    if (result.kind === 'done') this.#events.onListed(result.value)
    else this.#deps.log.warn({ reason: result.reason }, 'cannot list containers')
    if (this.#shouldListAgain) void this.#list()
  }
}
