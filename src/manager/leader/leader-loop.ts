import { backoffMs } from '#mesh/base/backoff.ts'
import { isInFuture, sleep, type Clock } from '#mesh/base/clock.ts'
import type { Log } from '#mesh/base/log.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { Random } from '#mesh/base/random.ts'
import type { LeaderView, MeshNode } from '#mesh/node/mesh-node.ts'
import type { ClusterView } from '#model/observed.ts'
import { withFencing } from '../orchestrator/change-set.ts'
import { initialLeaderState, type LeaderState } from '../orchestrator/lost-nodes.ts'
import { Reconciler, type ReconcileResult } from '../orchestrator/reconcile.ts'
import type { Explanation } from '../scheduler/explain.ts'

export interface LeaderDeps {
  readonly mesh: Pick<MeshNode, 'propose' | 'barrier' | 'watchLeader'>
  /** Returns this node's current view. After `barrier`, its catalog has every committed write. */
  readonly view: () => ClusterView
  /** Calls the listener after each change of the view. Returns a function that unsubscribes. */
  readonly watchView: (listener: () => void) => () => void
  readonly clock: Clock
  readonly random: Random
  readonly log: Log
  /** Called once per term. The simulation supplies one that checks each pass. */
  readonly createReconciler?: () => Reconciler
}

/** The time between two passes, unless the first left work. Events within it are batched into the next pass. */
const passPeriodMs = 100
const maxBackoffMs = 2_000
/**
 * Deadlines are wall-clock times and that clock can jump, so the loop wakes at least this often. The
 * periodic full pass relies on that too.
 */
const maxSleepMs = 60_000

/** `stale`: the local catalog may be behind, so a read barrier must precede the next pass. */
type Outcome = 'done' | 'refused' | 'stale'

/** The reconciliation loop for one Raft term in which this node is the leader. */
export class LeaderLoop {
  readonly #leaderView: LeaderView
  readonly #deps: LeaderDeps
  #state: LeaderState = initialLeaderState
  readonly #reconciler: Reconciler
  /** The view must include the last write before the next pass, or that pass would repeat it. */
  #writtenIndex = 0
  #hasChanges = true
  #hasMoreWork = false
  #requeueAtMs: number | null = null
  #lastPassAtMs = 0
  #resume: (() => void) | null = null
  #isStopped = false

  constructor(view: LeaderView, deps: LeaderDeps) {
    this.#leaderView = view
    this.#deps = deps
    this.#reconciler = deps.createReconciler?.() ?? new Reconciler()
  }

  get term(): number {
    return this.#leaderView.term
  }

  get explanations(): ReadonlyMap<string, Explanation> {
    return this.#reconciler.explanations()
  }

  /** Requests another pass, because the view has changed. */
  notify(): void {
    this.#hasChanges = true
    this.#resume?.()
  }

  stop(): void {
    this.#isStopped = true
    this.#resume?.()
  }

  /** Runs passes until `stop` is called. It rejects only on a bug. */
  async run(): Promise<void> {
    this.#deps.log.info({ term: this.term }, 'this node is the leader')
    let isCurrent = false
    let failures = 0
    while (!this.#isStopped) {
      if (!isCurrent) isCurrent = await this.#catchUp()
      const outcome: Outcome = isCurrent ? await this.#pass() : 'stale'
      isCurrent &&= outcome !== 'stale'
      failures = outcome === 'done' ? 0 : failures + 1
      // Without a failure, the back-off is `passPeriodMs`. A pause of 0 still lets Raft run.
      const isBusy = outcome === 'done' && this.#hasMoreWork
      await sleep(
        this.#deps.clock,
        isBusy ? 0 : backoffMs(failures - 1, passPeriodMs, maxBackoffMs),
      )
      if (outcome === 'done') await this.#waitForChange()
    }
  }

  /** A new leader may not have applied all writes that its predecessor acknowledged. */
  async #catchUp(): Promise<boolean> {
    try {
      await this.#deps.mesh.barrier()
      return true
    } catch (error) {
      this.#logFault(error, 'cannot read the latest catalog yet')
      return false
    }
  }

  async #pass(): Promise<Outcome> {
    const { view, clock, random, mesh, log } = this.#deps
    const current = view()
    this.#hasChanges = false
    this.#requeueAtMs = null
    if (this.#isStopped || current.catalog.index < this.#writtenIndex) return 'done'
    const nowMs = clock.nowMs()
    this.#followClock(nowMs)
    const pass = this.#reconciler.pass({
      view: current,
      nowMs,
      random,
      state: this.#state,
    })
    this.#record(pass)
    if (pass.changes.length === 0) return 'done'
    try {
      const changes = withFencing(pass.changes, current.catalog, this.#leaderView)
      const result = await mesh.propose(changes, { isEssential: true })
      if (result.kind === 'refused') {
        // A concurrent write won. The next pass starts from its result.
        log.debug({ refusal: result.refusal.code }, 'reconciliation conflicted with another write')
        return 'refused'
      }
      this.#writtenIndex = result.index
      log.debug({ changes: pass.changes.length, index: result.index }, 'reconciliation committed')
      return 'done'
    } catch (error) {
      this.#logFault(error, 'cannot commit the reconciliation')
      return 'stale'
    }
  }

  /** If the wall clock was set back, the timers begin again, as those of a new leader do. */
  #followClock(nowMs: number): void {
    if (isInFuture(this.#lastPassAtMs, nowMs)) {
      const seconds = Math.round((this.#lastPassAtMs - nowMs) / 1000)
      this.#deps.log.warn({ seconds }, 'the clock was set back; correcting schedules and delays')
      this.#state = { ...initialLeaderState, evicted: this.#state.evicted }
    }
    this.#lastPassAtMs = nowMs
  }

  #record(pass: ReconcileResult): void {
    for (const node of pass.state.evicted) {
      if (this.#state.evicted.has(node)) continue
      this.#deps.log.warn({ node }, 'node lost; rescheduling its tasks')
    }
    this.#state = pass.state
    this.#hasMoreWork = pass.hasMoreWork
    this.#hasChanges ||= pass.hasMoreWork
    this.#requeueAtMs = pass.requeueAtMs
  }

  #logFault(error: unknown, message: string): void {
    if (!(error instanceof MeshError)) throw error
    if (!this.#isStopped) this.#deps.log.warn({ fault: error.fault }, message)
  }

  /** Resolves when the view has changed since the last pass, or when the next deadline is due. */
  #waitForChange(): Promise<void> {
    if (this.#hasChanges || this.#isStopped) return Promise.resolve()
    const { clock } = this.#deps
    return new Promise((resolve) => {
      let cancel: (() => void) | null = null
      this.#resume = () => {
        this.#resume = null
        cancel?.()
        resolve()
      }
      const dueInMs = (this.#requeueAtMs ?? Infinity) - clock.nowMs()
      const sleepMs = Math.min(maxSleepMs, Math.max(0, dueInMs))
      cancel = clock.after(sleepMs, () => this.#resume?.())
    })
  }
}
