import type { Matcher } from '#model/edge/route-model.ts'
import { ascii } from '../http/message/char-classes.ts'
import type { EdgeRequest } from '../http/message/edge-request.ts'
import { bracketed, endOfFirstLabel, hashHost } from './matcher.ts'

/** What `HostIndex` needs to know of a route. */
export interface IndexedRoute {
  /** Its position in the order of precedence. The lowest rank that matches wins. */
  readonly rank: number
  matches(request: EdgeRequest): boolean
}

const noRoutes: readonly never[] = []

/**
 * Finds the first route that matches a request, and tests only the routes that can match its host.
 * So the cost does not depend on how many other hosts there are. A lookup does not allocate.
 */
export class HostIndex<Route extends IndexedRoute> {
  /**
   * The routes by the hash of a host name, or of a wildcard's `.parent`. A collision costs only a
   * failed test.
   */
  readonly #byHost = new Map<number, Route[]>()
  /** The routes whose rule does not limit them to known names. */
  readonly #anyHost: Route[] = []

  /**
   * Indexes a route under the hosts that its rule can match. Routes must be added in the order of
   * their rank.
   */
  add(route: Route, matcher: Matcher): void {
    const hashes = hashesByRule.getOrInsertComputed(matcher, hashHosts)
    if (hashes === null) this.#anyHost.push(route)
    for (const hash of hashes ?? []) {
      const routes = this.#byHost.get(hash)
      if (routes === undefined) this.#byHost.set(hash, [route])
      else routes.push(route)
    }
  }

  find(request: EdgeRequest): Route | null {
    const { fields, hostFrom, domainTo } = request
    const exact = this.#byHost.get(hashHost(fields.bytes, hostFrom, domainTo))
    const wildcard = this.#byHost.get(hashHost(fields.bytes, endOfFirstLabel(request), domainTo))
    let best = firstMatch<Route>(exact ?? noRoutes, request, null)
    best = firstMatch<Route>(wildcard ?? noRoutes, request, best)
    return firstMatch(this.#anyHost, request, best)
  }

  /** Returns all routes that match, in the order of their rank. */
  findAll(request: EdgeRequest): Route[] {
    const { fields, hostFrom, domainTo } = request
    const exact = this.#byHost.get(hashHost(fields.bytes, hostFrom, domainTo))
    const wildcard = this.#byHost.get(hashHost(fields.bytes, endOfFirstLabel(request), domainTo))
    return [...(exact ?? noRoutes), ...(wildcard ?? noRoutes), ...this.#anyHost]
      .filter((route) => route.matches(request))
      .sort((left, right) => left.rank - right.rank)
  }
}

/** Returns the first of `routes` that matches and precedes `best`, or else `best`. */
function firstMatch<Route extends IndexedRoute>(
  routes: readonly Route[],
  request: EdgeRequest,
  best: Route | null,
): Route | null {
  for (const route of routes) {
    if (best !== null && route.rank >= best.rank) break
    if (route.matches(request)) return route
  }
  return best
}

/** Caches `hashHosts`. A rule that did not change keeps its identity in the next route table. */
const hashesByRule = new WeakMap<Matcher, readonly number[] | null>()

function hashHosts(matcher: Matcher): number[] | null {
  const keys = possibleHosts(matcher)?.map((name) =>
    ascii(name.startsWith('*.') ? name.slice(1) : bracketed(name)),
  )
  return keys?.map((key) => hashHost(key, 0, key.length)) ?? null
}

/** Returns names of which a request must have one to match, or null if the rule has no such list. */
function possibleHosts(matcher: Matcher): readonly string[] | null {
  if (matcher.kind === 'host') return matcher.name === '*' ? null : [matcher.name]
  if (matcher.kind !== 'and' && matcher.kind !== 'or') return null
  const lists = matcher.operands.map(possibleHosts)
  if (matcher.kind === 'and') return lists.find((names) => names !== null) ?? null
  return lists.includes(null) ? null : lists.flatMap((names) => names ?? [])
}
