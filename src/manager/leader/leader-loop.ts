import { backoffMs } from '#mesh/base/backoff.ts'
import { afterRunning, isInFuture, sleep } from '#mesh/base/clock.ts'
import type { Random } from '#mesh/base/random.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import type { ClusterView } from '#model/observed.ts'
import { withFencing } from '../orchestrator/change-set.ts'
import { initialLeaderState, postponeTimers, type LeaderState } from '../orchestrator/lost-nodes.ts'
import { Reconciler, type ReconcileResult } from '../orchestrator/reconcile.ts'
import type { Explanation } from '../scheduler/explain.ts'
import { ClockStepMeter } from './clock-step-meter.ts'
import { PauseMeter } from './pause-meter.ts'
import { whileLeader } from './while-leader.ts'
import type { LeaderController, LeaderTerm, WhileLeaderDeps } from './while-leader.ts'

/** What the orchestrator needs of the daemon. */
export interface LeaderDeps extends WhileLeaderDeps {
  readonly node: WhileLeaderDeps['node'] & Pick<MeshNode, 'propose'>
  /** Returns this node's current view. After `barrier`, its catalog has every committed write. */
  readonly view: () => ClusterView
  /** Calls the listener after each change of the view. Returns a function that unsubscribes. */
  readonly watchView: (listener: () => void) => () => void
  readonly random: Random
  /**
   * Creates the reconciler, for each term and after a bug. The simulation supplies a reconciler
   * that checks each pass.
   */
  readonly createReconciler?: () => Reconciler
}

/** The time between two passes, unless the first left work. Events within it are batched into the next pass. */
const passPeriodMs = 100
const maxBackoffMs = 2_000
/**
 * Longest time between two passes. Deadlines are wall-clock times and that clock can jump, so the
 * loop must wake by itself. The periodic full pass relies on that too.
 */
const resyncMs = 60_000
/**
 * Longest normal delay of a commit or a pass. A longer delay shows that this leader was held up.
 */
const maxDelayMs = 2_000
/**
 * How long a leader that was held up waits before its next pass, to read what the nodes have sent
 * meanwhile.
 */
const catchUpMs = 1_000

/** Runs the orchestrator and the scheduler whenever this node leads. */
export const manageTasks = (deps: LeaderDeps): LeaderController<LeaderLoop> =>
  whileLeader({ name: 'tasks', kinds: [], resyncMs }, deps, (term) => new LeaderLoop(term, deps))

/** The reconciliation of tasks in one Raft term in which this node is the leader. */
export class LeaderLoop {
  readonly #term: LeaderTerm
  readonly #deps: LeaderDeps
  #state: LeaderState = initialLeaderState
  #reconciler: Reconciler | null = null
  /**
   * The Raft index of the last write. The view must include that write before the next pass, or the
   * pass would repeat it.
   */
  #writtenIndex = 0
  /** The number of passes in a row that have conflicted with another write. */
  #refusals = 0
  #lastPassAtMs = 0
  readonly #clockSteps: ClockStepMeter
  #cancelRequeue = (): void => {}
  /** The monotonic time of the next deadline, such as that of an update. */
  #dueAtMs = Infinity
  readonly #pauses: PauseMeter
  /** The time that slow commits have taken since the last pass. */
  #blockedMs = 0

  constructor(term: LeaderTerm, deps: LeaderDeps) {
    this.#term = term
    this.#deps = deps
    this.#clockSteps = new ClockStepMeter(deps.clock)
    this.#pauses = term.scope.use(new PauseMeter(deps.clock))
    term.scope.defer(deps.watchView(() => void term.controller.run()))
    term.scope.defer(() => this.#cancelRequeue())
    deps.log.info({ term: term.view.term }, 'this node is the leader')
  }

  /** Why tasks are pending, by task id and by service id. */
  get explanations(): ReadonlyMap<string, Explanation> {
    return this.#reconciler?.explanations() ?? new Map()
  }

  /** Reconciles and commits once, pauses, and arranges the next pass if one is needed without an event. */
  async pass(signal: AbortSignal): Promise<void> {
    const { view, clock } = this.#deps
    this.#cancelRequeue()
    if (clock.monotonicMs() > this.#dueAtMs + maxDelayMs) await this.#catchUp()
    this.#dueAtMs = Infinity
    if (signal.aborted) return

    const current = view()
    if (current.catalog.index < this.#writtenIndex) return
    const { changes, hasMoreWork, requeueAtMs } = this.#reconcile(current)
    this.#dueAtMs = clock.monotonicMs() + Math.max(0, (requeueAtMs ?? Infinity) - clock.nowMs())
    const isRefused = changes.length > 0 && !(await this.#commit(changes, current.catalog))
    this.#refusals = isRefused ? this.#refusals + 1 : 0

    // Without a refusal, the back-off is `passPeriodMs`. A pause of 0 still lets Raft run.
    const pauseMs = backoffMs(this.#refusals - 1, passPeriodMs, maxBackoffMs)
    await sleep(clock, hasMoreWork && !isRefused ? 0 : pauseMs, signal)
    const dueInMs = isRefused || hasMoreWork ? 0 : (requeueAtMs ?? Infinity) - clock.nowMs()
    const run = (): void => void this.#term.controller.run()
    if (dueInMs <= 0) run()
    else if (dueInMs < Infinity && !signal.aborted) this.#cancelRequeue = clock.after(dueInMs, run)
  }

  /**
   * Waits for unread reports after a deadline has passed while this process did not run. A report
   * that meets the deadline may be among them.
   */
  #catchUp(): Promise<void> {
    return new Promise((resolve) => afterRunning(this.#deps.clock, catchUpMs, resolve))
  }

  #reconcile(view: ClusterView): ReconcileResult {
    const { clock, random, log, createReconciler } = this.#deps
    const nowMs = clock.nowMs()
    this.#followClock(nowMs)
    const lostMs = Math.max(this.#pauses.take(), this.#blockedMs)
    this.#blockedMs = 0
    if (lostMs > 0) this.#state = postponeTimers(this.#state, lostMs, nowMs)

    const reconciler = this.#reconciler ?? createReconciler?.() ?? new Reconciler()
    // A reconciler that throws may have lost track of what has changed, so it is not used again.
    this.#reconciler = null
    const result = reconciler.pass({ view, nowMs, random, state: this.#state })
    this.#reconciler = reconciler

    for (const node of result.state.evicted) {
      if (!this.#state.evicted.has(node)) log.warn({ node }, 'node lost; rescheduling its tasks')
    }
    this.#state = result.state
    const { absentSinceMs, unhealthySinceMs, evicted } = result.state
    const failing = [...absentSinceMs.keys(), ...unhealthySinceMs.keys()]
    this.#pauses.setMeasuring(failing.some((node) => !evicted.has(node)))
    return result
  }

  /** Proposes the changes with their fence. Returns false if a concurrent write has won. */
  async #commit(changes: readonly Change[], catalog: CatalogReader): Promise<boolean> {
    const { node, log, clock } = this.#deps
    const fenced = withFencing(changes, catalog, this.#term.view)
    const lateAtMs = clock.monotonicMs() + maxDelayMs
    const result = await node.propose(fenced, { isEssential: true }).finally(() => {
      this.#blockedMs += Math.max(0, clock.monotonicMs() - lateAtMs)
    })
    if (result.kind === 'refused') {
      log.debug({ refusal: result.refusal.code }, 'reconciliation conflicted with another write')
      return false
    }
    this.#writtenIndex = result.index
    log.debug({ changes: changes.length, index: result.index }, 'reconciliation committed')
    return true
  }

  /** Restarts the deadlines if the wall clock was set, as a new leader would. */
  #followClock(nowMs: number): void {
    const stepMs = this.#clockSteps.take(nowMs)
    if (stepMs > 0) {
      const seconds = Math.round(stepMs / 1000)
      this.#deps.log.info({ seconds }, 'the clock was set forward; restarting deadlines')
      this.#state = { ...postponeTimers(this.#state, stepMs, nowMs), leadsSinceMs: nowMs }
    } else if (isInFuture(this.#lastPassAtMs, nowMs)) {
      const seconds = Math.round((this.#lastPassAtMs - nowMs) / 1000)
      this.#deps.log.warn({ seconds }, 'the clock was set back; correcting schedules and delays')
      this.#state = { ...initialLeaderState, evicted: this.#state.evicted }
    }
    this.#lastPassAtMs = nowMs
  }
}
