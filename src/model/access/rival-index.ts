// Finds the routes that may compete with one, without visiting those for other hosts and paths.
import type { RouteCoverage } from './route-coverage.ts'
import { matchesName, type PatternMatcher, type RuleTerm } from '../edge/rule-overlap.ts'

/**
 * The number of routes for one host from which they are indexed by path. A shorter list is searched
 * in full.
 */
const minIndexedRoutes = 16

/** The routes that have the same condition on the host. */
class HostRoutes {
  readonly routes: RouteCoverage[] = []
  /**
   * The routes of the other host conditions that one host can meet together with this condition,
   * such as a name and its wildcard.
   */
  readonly related: HostRoutes[] = []
  #byPath: { equal: Map<string, RouteCoverage[]>; longer: Map<string, RouteCoverage[]> } | undefined

  /** Adds to `found` the routes whose paths can begin with `start`. */
  collect(start: string, found: RouteCoverage[]): void {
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

  #indexPaths(): { equal: Map<string, RouteCoverage[]>; longer: Map<string, RouteCoverage[]> } {
    const longer = new Map<string, RouteCoverage[]>()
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
  /** The routes, by the host name or wildcard that they ask for. */
  readonly #byName = new Map<string, HostRoutes>()
  readonly #byPattern = new Map<string, HostRoutes>()

  constructor(routes: readonly RouteCoverage[]) {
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
   * Lists the routes whose hosts and paths may overlap with those of a route. The result may
   * include the route itself, and one route several times. An unguarded route for any host gets
   * only the other routes for any host, because no other route takes all its requests.
   */
  rivalsOf({ sites, pathStart, isGuarded }: RouteCoverage): RouteCoverage[] {
    const found: RouteCoverage[] = []
    this.#anyHost.collect(pathStart, found)
    for (const [term] of sites) {
      const list = this.#listOf(term?.host ?? null)
      if (list !== this.#anyHost) list.collect(pathStart, found)
      else if (isGuarded) this.#all.collect(pathStart, found)
      for (const related of list.related) related.collect(pathStart, found)
    }
    return found
  }

  /** Whether no other route can be for one of the hosts of an indexed route. */
  isAlone({ sites }: RouteCoverage): boolean {
    if (this.#anyHost.routes.length > 0) return false
    for (const [term] of sites) {
      const { routes, related } = this.#listOf(term?.host ?? null)
      if (routes.length > 1 || related.length > 0) return false
    }
    return true
  }

  #listOf(host: RuleTerm['host']): HostRoutes {
    if (host === null) return this.#anyHost
    const [lists, key] =
      host.kind === 'host' ? [this.#byName, host.name] : [this.#byPattern, host.pattern]
    return lists.getOrInsertComputed(key, () => new HostRoutes())
  }
}
