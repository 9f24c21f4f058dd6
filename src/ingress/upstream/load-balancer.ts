import type { Random } from '../../../mesh/base/random.ts'
import { HostPicker, type HostCosts } from '../../routing/host-picker.ts'
import type { Endpoint, ListenerConfig } from '../../routing/route-table.ts'
import type { RouteIndex } from './route-index.ts'

export interface LoadBalancerDeps {
  readonly routes: RouteIndex
  readonly random: Random
  readonly dialer: {
    /** False while there is no way to its node. */
    isReachable(endpoint: Endpoint): boolean
  }
}

/** What is known of tasks from how they did. */
export interface HostStats extends HostCosts {
  /** It is left alone for a while, unless there is nobody else. Absent: none ever is. */
  isEjected?(task: string): boolean
}

/** Picks tasks for clients, of those that can be asked now. */
export class LoadBalancer {
  readonly #deps: LoadBalancerDeps
  readonly #experience: HostStats
  readonly #picker: HostPicker
  /** Picks by port, where tasks take turns. */
  readonly #turns = new Map<number, number>()

  constructor(deps: LoadBalancerDeps, experience: HostStats) {
    this.#deps = deps
    this.#experience = experience
    this.#picker = new HostPicker(experience, deps.random)
  }

  /** Null when there is none that was not tried. `source`: the client's address. */
  pick(listener: ListenerConfig, tried: ReadonlySet<string>, source: string): Endpoint | null {
    const { routes, dialer } = this.#deps
    const self = routes.table?.self
    if (self === undefined) return null
    this.#picker.begin(self, listener.options)
    for (const endpoint of listener.endpoints) {
      const { task } = endpoint
      if (tried.has(task) || routes.isDraining(task) || !dialer.isReachable(endpoint)) continue
      this.#picker.offer(endpoint, this.#experience.isEjected?.(task) ?? false)
    }
    return this.#picker.pick(source, this.#turnOf(listener))
  }

  #turnOf({ port, options }: ListenerConfig): number {
    if (options.balance !== 'round-robin') return 0
    const turn = this.#turns.get(port) ?? 0
    this.#turns.set(port, (turn + 1) % 2 ** 30)
    return turn
  }
}
