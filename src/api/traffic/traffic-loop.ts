import { MeshError } from '#mesh/base/mesh-error.ts'
import type { Change } from '#mesh/catalog/types.ts'
import { controlPeriodMs, TrafficController } from '#manager/traffic/traffic-controller.ts'
import type { ApiContext } from '../server/api-context.ts'
import { trafficReportSchema } from '#node/usage/traffic-reporter.ts'

/** A node may wait 2 s for the CPU of its tasks. */
const reportTimeoutMs = 3000

const loops = new WeakMap<ApiContext, TrafficLoop>()

/** Returns the controller of this node's term. Null unless it leads. */
export const controllerOf = (context: ApiContext): TrafficController | null =>
  loops.get(context)?.controller ?? null

/** Runs a `TrafficController` for each term in which this node is the leader. */
export class TrafficLoop implements Disposable {
  readonly #context: ApiContext
  readonly #cancel: () => void
  #current: { readonly term: number; readonly controller: TrafficController } | null = null
  #isInRound = false
  #isStopped = false

  constructor(context: ApiContext) {
    this.#context = context
    this.#cancel = context.deps.clock.every(controlPeriodMs, () => void this.#tick())
    loops.set(context, this)
  }

  get controller(): TrafficController | null {
    return this.#current?.controller ?? null
  }

  [Symbol.dispose](): void {
    this.#isStopped = true
    this.#cancel()
  }

  async #tick(): Promise<void> {
    const { node, log } = this.#context.deps
    const { isSelf, term } = node.leader()
    if (!isSelf) this.#current = null
    if (!isSelf || this.#isInRound) return
    if (this.#current?.term !== term) this.#current = { term, controller: new TrafficController() }
    this.#isInRound = true
    try {
      await this.#round(this.#current.controller)
    } catch (error) {
      if (!(error instanceof MeshError)) throw error
      log.debug({ fault: error.fault }, 'cannot store a decision about traffic')
    } finally {
      this.#isInRound = false
    }
  }

  async #round(controller: TrafficController): Promise<void> {
    const { deps, fanOut } = this.#context
    const { view, clock } = deps
    const needed = controller.figuresNeeded(view().catalog)
    const isFresh = needed === 'fresh'
    const query = {
      path: `/mesh/traffic/self?fresh=${isFresh}`,
      schema: trafficReportSchema,
      timeoutMs: reportTimeoutMs,
      local: () => deps.reporter.report(isFresh),
    }
    const reports = needed === 'none' ? null : (await fanOut.collect(query)).reports
    if (this.#isStopped || controller !== this.controller) return
    const times = { nowMs: clock.nowMs(), monotonicMs: clock.monotonicMs() }
    const changes = controller.decide({ view: view(), reports, isFresh, ...times })
    await Promise.all(changes.map((change) => this.#store(change)))
  }

  /** A change that loses against another write is decided again in the next round. */
  async #store(change: Change): Promise<void> {
    // A nearly full disk must not keep a bad canary in the routes.
    await this.#context.deps.node.propose([change], { isEssential: true })
  }
}
