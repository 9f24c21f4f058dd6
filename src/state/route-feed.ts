import type { Clock } from '../../mesh/base/clock.ts'
import type { NodeId } from '../../mesh/base/ids.ts'
import { deriveRoutes } from '../routing/derive-routes.ts'
import { FlapDamper } from '../routing/node-health.ts'
import type { RouteTable } from '../routing/route-table.ts'
import { coalesce, type ClusterStore } from './cluster-store.ts'

/** Dependencies of a `RouteFeed`. */
export interface RouteFeedDeps {
  readonly self: NodeId
  readonly store: ClusterStore
  readonly clock: Clock
  readonly setRoutes: (table: RouteTable) => void
  /** Whether the catalog was updated since this daemon started, and not only read from disk. */
  readonly isCurrent: () => boolean
  /**
   * Delay of the first table. It lets task records arrive before an adopted ingress loses its old
   * table.
   */
  readonly initialDelayMs: number
}

/**
 * After this time without a manager, routes are derived from the catalog that was read from disk.
 */
const managerTimeoutMs = 3000
/** Minimum time between two tables. */
const coalesceMs = 20

/**
 * Derives the route table after every change of the store, and passes it to the ingress if it
 * differs. It sends nothing before there is a catalog, so an ingress that outlived its daemon keeps
 * its table.
 */
export class RouteFeed implements Disposable {
  readonly #deps: RouteFeedDeps
  readonly #scheduleUpdate: () => void
  #unsubscribe = (): void => {}
  #startAtMs = Infinity
  #managerDeadlineMs = Infinity
  /** Starts at the wall-clock time, so that it exceeds the versions that an earlier daemon sent. */
  #version: number
  readonly #health = new FlapDamper()
  #lastJson = ''
  #cancelRecheck = (): void => {}

  constructor(deps: RouteFeedDeps) {
    this.#deps = deps
    this.#version = deps.clock.nowMs()
    this.#scheduleUpdate = coalesce(deps.clock, coalesceMs, () => this.#update())
  }

  start(): void {
    const { clock, store, initialDelayMs } = this.#deps
    this.#startAtMs = clock.monotonicMs() + initialDelayMs
    this.#managerDeadlineMs = clock.monotonicMs() + managerTimeoutMs
    this.#unsubscribe = store.onChange(this.#scheduleUpdate)
    for (const delayMs of [initialDelayMs, managerTimeoutMs])
      clock.after(delayMs, this.#scheduleUpdate)
  }

  [Symbol.dispose](): void {
    this.#unsubscribe()
    this.#cancelRecheck()
  }

  #update(): void {
    const { store, self, clock, isCurrent, setRoutes } = this.#deps
    const { view } = store
    const nowMs = clock.monotonicMs()
    if (view.catalog.index === 0 || nowMs < this.#startAtMs) return
    if (!isCurrent() && nowMs < this.#managerDeadlineMs) return
    this.#cancelRecheck()
    // The damper may hold a change of health back, which then needs another update.
    const waitMs = this.#health.update(view.observed, nowMs)
    if (waitMs !== null) this.#cancelRecheck = clock.after(waitMs, this.#scheduleUpdate)
    const healthOf = (node: NodeId) => this.#health.healthOf(node)
    const table = deriveRoutes({ view, self, version: 0, healthOf })
    const json = JSON.stringify(table)
    if (json === this.#lastJson) return
    this.#lastJson = json
    this.#version++
    setRoutes({ ...table, version: this.#version })
  }
}
