// A service with edits stays queued, because the edits may not be committed.
import type { Capacity } from '../../scheduler/cluster-load.ts'

/** Something outside a service whose change can give that service work. */
export type Dependency = Capacity | 'nodes' | 'volumes' | 'edge' | 'dependents'

export const dependencies: readonly Dependency[] = [
  'nodes',
  'resources',
  'addresses',
  'volumes',
  'edge',
  'dependents',
]

/** The ids of the services that need a pass, with the timers and dependencies of the others. */
export class WorkQueue {
  readonly #dirty = new Set<string>()
  /**
   * The services that a full pass has yet to look at. Services with a known change go before them.
   */
  readonly #backlog = new Set<string>()
  readonly #waiting: Readonly<Record<Dependency, Set<string>>> = {
    nodes: new Set(),
    resources: new Set(),
    addresses: new Set(),
    volumes: new Set(),
    edge: new Set(),
    dependents: new Set(),
  }
  readonly #timers = new Map<string, number>()
  #nextTimerMs = Infinity

  get isEmpty(): boolean {
    return this.#dirty.size + this.#backlog.size === 0
  }

  /** No timer is due before this time. Infinity if there is none. */
  get nextTimerMs(): number {
    return this.#nextTimerMs
  }

  has(id: string): boolean {
    return this.#dirty.has(id) || this.#backlog.has(id)
  }

  add(id: string): void {
    this.#dirty.add(id)
  }

  addToBacklog(id: string): void {
    this.#backlog.add(id)
  }

  waitingFor(dependency: Dependency): ReadonlySet<string> {
    return this.#waiting[dependency]
  }

  /** Replaces what a service waits for. `atMs` is undefined if it has no timer. */
  setWaits(id: string, waits: ReadonlySet<Dependency> | undefined, atMs?: number): void {
    for (const dependency of dependencies) {
      if (waits?.has(dependency) === true) this.#waiting[dependency].add(id)
      else this.#waiting[dependency].delete(id)
    }
    if (atMs === undefined) return void this.#timers.delete(id)
    this.#timers.set(id, atMs)
    this.#nextTimerMs = Math.min(this.#nextTimerMs, atMs)
  }

  /** Adds the services whose timers are due. */
  fireTimers(nowMs: number): void {
    if (nowMs < this.#nextTimerMs) return
    this.#nextTimerMs = Infinity
    for (const [id, atMs] of this.#timers) {
      if (atMs > nowMs) this.#nextTimerMs = Math.min(this.#nextTimerMs, atMs)
      else if (this.#timers.delete(id)) this.add(id)
    }
  }

  /**
   * Removes services, oldest first, for as long as `accepts` does. The first of the backlog is offered
   * before all others, so that a full pass ends however busy the cluster is.
   */
  take(accepts: (id: string, isFirst: boolean) => boolean): string[] {
    const taken: string[] = []
    const offer = (ids: Iterable<string>, limit: number): void => {
      let count = 0
      for (const id of ids) {
        if (count === limit || !accepts(id, count++ === 0 && limit === 1)) return
        this.#dirty.delete(id)
        this.#backlog.delete(id)
        taken.push(id)
      }
    }
    offer(this.#backlog, 1)
    offer(this.#dirty, 1)
    offer(this.#dirty, Infinity)
    offer(this.#backlog, Infinity)
    return taken
  }
}
