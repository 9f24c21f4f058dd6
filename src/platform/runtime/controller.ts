import { backoffMs } from '#mesh/base/backoff.ts'
import { sleep } from '#mesh/base/clock.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { LogThrottle } from '#mesh/base/rate-limit.ts'
import type { CatalogDelta } from '#mesh/catalog/types.ts'
import { SerialLoop } from './serial-loop.ts'

/** Names a controller, and says when it runs a pass. */
export interface ControllerSpec {
  /** What the controller reconciles. It follows "cannot reconcile" in the log. */
  readonly name: string
  /** The kinds of catalog objects whose change starts a pass, as a list or as a predicate. */
  readonly kinds: readonly string[] | ((kind: string) => boolean)
  /** The period of the passes that need no event. */
  readonly resyncMs: number
  /** The minimum time between the starts of two passes. The default is 0. */
  readonly minIntervalMs?: number
}

/** Compares the desired with the actual state once, and acts. `signal` aborts when the controller stops. */
export type ControllerPass = (signal: AbortSignal) => Promise<void> | void

/** What a controller needs of the daemon. */
export interface ControllerDeps extends DriverDeps {
  readonly node: { watchCatalog(listener: (delta: CatalogDelta) => void): () => void }
}

const firstRetryMs = 100
const maxFaultRetryMs = 2000
/**
 * Upper bound of the back-off after a pass has failed with a bug. Long, because a bug usually
 * recurs, and a pass that starts from nothing may be expensive.
 */
const maxBugRetryMs = 30_000
/**
 * Failed passes in a row after which the failure counts as persistent, and is reported. Single
 * faults are normal, for example when the leader changes or two writes conflict.
 */
const maxQuietFailures = 3

const failing = new Set<Controller>()

/** Names the controllers of this process whose passes keep ending with a bug. */
export const failingControllers = (): string[] => [...failing].map(({ name }) => name)

/**
 * Runs the passes of a reconciler, one at a time: at its start, after a change of one of its kinds,
 * on request, and at each resync. While it is idle, the resync is its only timer.
 *
 * A pass that throws is repeated after an exponential back-off, which no event shortens. That holds
 * for a bug too: if it ended the process, the same catalog would end each successor as well.
 */
export class Controller implements Disposable {
  readonly name: string
  readonly #pass: ControllerPass
  readonly #deps: ControllerDeps
  readonly #passes: SerialLoop
  readonly #throttle: LogThrottle
  readonly #stopped = new AbortController()
  readonly #stops: readonly (() => void)[]
  /** The number of passes in a row that have thrown. */
  #failures = 0

  /** Starts the controller. The first pass begins after the constructor has returned. */
  constructor(spec: ControllerSpec & { readonly pass: ControllerPass }, deps: ControllerDeps) {
    const { name, kinds, resyncMs, minIntervalMs = 0, pass } = spec
    this.name = name
    this.#pass = pass
    this.#deps = deps
    this.#throttle = new LogThrottle(deps.clock)
    this.#passes = new SerialLoop(deps.clock, minIntervalMs, () => this.#attempt())
    const isWatched = ({ kind }: { readonly kind: string }): boolean =>
      typeof kinds === 'function' ? kinds(kind) : kinds.includes(kind)
    this.#stops = [
      deps.clock.every(resyncMs, () => void this.run()),
      deps.node.watchCatalog(({ reset, upserts, removals }) => {
        if (reset || upserts.some(isWatched) || removals.some(isWatched)) void this.run()
      }),
    ]
    void this.run()
  }

  /** Aborts when the controller stops. */
  get signal(): AbortSignal {
    return this.#stopped.signal
  }

  /**
   * Requests a pass, and resolves at the end of one that began after this call. It never rejects.
   * After disposal, it only waits for the pass that is in progress.
   */
  run(): Promise<void> {
    return this.signal.aborted ? this.#passes.settled : this.#passes.run()
  }

  /**
   * Logs the failure of a pass, or of work that a pass has started. A `MeshError` is a debug message,
   * and a warning once it persists. Anything else is a bug, and is logged as an error.
   */
  report(err: unknown): void {
    // What fails after the stop was usually aborted by it.
    if (this.signal.aborted) return
    const { log } = this.#deps
    const message = `cannot reconcile ${this.name}`
    if (!(err instanceof MeshError)) {
      if (this.#throttle.shouldLog('bug')) log.error({ err }, message)
    } else if (this.#failures >= maxQuietFailures && this.#throttle.shouldLog('fault')) {
      log.warn({ fault: err.fault }, message)
    } else log.debug({ fault: err.fault }, message)
  }

  /** Starts no further pass, and aborts the signal of the current one. */
  [Symbol.dispose](): void {
    if (this.signal.aborted) return
    for (const stop of this.#stops) stop()
    failing.delete(this)
    this.#stopped.abort()
  }

  async #attempt(): Promise<void> {
    const { signal } = this
    try {
      if (!signal.aborted) await this.#pass(signal)
      this.#failures = 0
      failing.delete(this)
    } catch (error) {
      this.report(error)
      const isBug = !(error instanceof MeshError) && !signal.aborted
      if (isBug && this.#failures >= maxQuietFailures) failing.add(this)
      const maxMs = isBug ? maxBugRetryMs : maxFaultRetryMs
      await sleep(this.#deps.clock, backoffMs(this.#failures++, firstRetryMs, maxMs), signal)
      void this.run()
    }
  }
}
