// Finds the routes that may compete with one, without visiting those for other hosts and paths.
import type { RouteReach } from './route-reach.ts'
import { matchesName, type PatternMatcher, type RuleTerm } from './rule-overlap.ts'

/** A shorter list is searched in full. */
const minIndexedRoutes = 16

/** The routes that have one condition on the host. */
class HostRoutes {
  readonly routes: RouteReach[] = []
  /** The other conditions that a host can meet together with this one. */
  readonly related: HostRoutes[] = []
  #byPath: { equal: Map<string, RouteReach[]>; longer: Map<string, RouteReach[]> } | undefined

  /** Adds to `found` the routes whose paths can begin with `start`. */
  collect(start: string, found: RouteReach[]): void {
    if (this.routes.length < minIndexedRoutes) {
      for (const route of this.routes) {
        if (route.pathStart.startsWith(start) || start.startsWith(route.pathStart)) {
          found.push(route)
        }
      }
      return
    }
    const { equal, longer } = (this.#byPath ??= this.#indexPaths())
    for (const route of longer.get(start) ?? []) found.push(route)
    for (let length = 0; length <= start.length; length++) {
      for (const route of equal.get(start.slice(0, length)) ?? []) found.push(route)
    }
  }

  #indexPaths(): { equal: Map<string, RouteReach[]>; longer: Map<string, RouteReach[]> } {
    const longer = new Map<string, RouteReach[]>()
    for (const route of this.routes) {
      for (let length = 0; length < route.pathStart.length; length++) {
        longer.getOrInsert(route.pathStart.slice(0, length), []).push(route)
      }
    }
    return { equal: Map.groupBy(this.routes, ({ pathStart }) => pathStart), longer }
  }
}

function relate(left: HostRoutes, right: HostRoutes): void {
  left.related.push(right)
  right.related.push(left)
}

/** The served routes by host and path. */
export class RivalIndex {
  readonly #all = new HostRoutes()
  readonly #anyHost = new HostRoutes()
  /** By a name or a wildcard. */
  readonly #byName = new Map<string, HostRoutes>()
  readonly #byPattern = new Map<string, HostRoutes>()

  constructor(routes: readonly RouteReach[]) {
    const patterns = new Map<HostRoutes, PatternMatcher>()
    for (const route of routes) {
      this.#all.routes.push(route)
      for (const [term] of route.sites) {
        const list = this.#listOf(term?.host ?? null)
        list.routes.push(route)
        if (term?.host?.kind === 'host-regexp') patterns.getOrInsert(list, term.host)
      }
    }
    for (const [name, list] of this.#byName) {
      const wildcard = this.#byName.get(`*${name.slice(name.indexOf('.'))}`)
      if (wildcard !== undefined && wildcard !== list) relate(list, wildcard)
      for (const [other, pattern] of patterns) if (matchesName(pattern, name)) relate(list, other)
    }
  }

  /**
   * The result may include `route` itself, and one route several times. An unguarded route for any
   * host gets only its like, because no other takes all its requests.
   */
  rivalsOf({ sites, pathStart, isGuarded }: RouteReach): RouteReach[] {
    const found: RouteReach[] = []
    this.#anyHost.collect(pathStart, found)
    for (const [term] of sites) {
      const list = this.#listOf(term?.host ?? null)
      if (list !== this.#anyHost) list.collect(pathStart, found)
      else if (isGuarded) this.#all.collect(pathStart, found)
      for (const related of list.related) related.collect(pathStart, found)
    }
    return found
  }

  #listOf(host: RuleTerm['host']): HostRoutes {
    if (host === null) return this.#anyHost
    const [lists, key] =
      host.kind === 'host' ? [this.#byName, host.name] : [this.#byPattern, host.pattern]
    return lists.getOrInsertComputed(key, () => new HostRoutes())
  }
}
