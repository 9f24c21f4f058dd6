// Which traffic a served router would get, and which part of that another one takes from it.
import type { RouterDeclaration } from '../edge/declarations.ts'
import {
  isClosedRouter,
  isServed,
  secureInput,
  type LinkedRouter,
} from '../edge/link/linked-router.ts'
import type { Matcher } from '../edge/route-model.ts'
import {
  exactHostOf,
  hostsOf,
  overlapOf,
  termsOf,
  type Overlap,
  type RuleTerm,
} from '../edge/rule-overlap.ts'
import { httpEntryPoint } from '../edge/settings.ts'
import { byPrecedence } from '../edge/order/precedence.ts'

/** The hosts and paths that a router's rule covers. */
interface RuleShape {
  /** Its alternatives, grouped by their condition on the host. */
  readonly sites: readonly (readonly RuleTerm[])[]
  /** It asks only for exact names, without a wildcard or a pattern. */
  readonly hasExactHosts: boolean
  /** The prefix of all paths that the rule matches. It has at most `maxPathStart` characters. */
  readonly pathStart: string
}

/**
 * The traffic that a served router would get, in a form that can be compared with other routers.
 */
export interface RouteCoverage extends RuleShape {
  readonly linked: LinkedRouter
  readonly matcher: Matcher
  /** The names of its entry points, with ` tls` appended for TLS. */
  readonly inputs: readonly string[]
  /** It answers 503 because it could not be built. */
  readonly isClosed: boolean
  /** It restricts access, or may be meant to. */
  readonly isGuarded: boolean
}

const shapes = new WeakMap<RouterDeclaration, RuleShape>()
const maxPathStart = 64
const coverages = new WeakMap<LinkedRouter, RouteCoverage | null>()

/** Describes the traffic that a router would get, or returns null if the router is not served. */
export const coverageOf = (linked: LinkedRouter): RouteCoverage | null =>
  coverages.getOrInsertComputed(linked, computeCoverage)

function computeCoverage(linked: LinkedRouter): RouteCoverage | null {
  const { router, inputs, isGuarded } = linked
  const { matcher } = router
  if (matcher === null || !isServed(linked)) return null

  const shape = shapes.getOrInsertComputed(router, () => shapeOf(matcher))
  return { linked, matcher, inputs, isGuarded, isClosed: isClosedRouter(linked), ...shape }
}

function shapeOf(matcher: Matcher): RuleShape {
  const terms = termsOf(matcher)
  const paths = new Set(terms.map(({ path }) => path?.path ?? ''))
  return {
    sites: [...Map.groupBy(terms, ({ host }) => JSON.stringify(host)).values()],
    hasExactHosts: terms.every((term) => exactHostOf(term) !== null),
    pathStart: paths.size === 1 ? ([...paths][0] ?? '').slice(0, maxPathStart) : '',
  }
}

/**
 * Returns the part of the traffic of `route` that `rival` gets instead. `all` means all of it for
 * at least one of its hosts, at the entry point that its clients use.
 */
export function takenBy(rival: RouteCoverage, route: RouteCoverage): Overlap {
  const isHttp = rival.linked.router.protocol === 'http'
  const isMixed = rival.linked.router.protocol !== route.linked.router.protocol
  if (!isMixed && !precedes(rival, route)) return 'none'
  const shared = route.inputs.filter((input) => rival.inputs.includes(input))
  if (shared.length === 0) return 'none'

  const isTls = shared.some((input) => input.endsWith(' tls'))
  const overlapWith = (term: RuleTerm): Overlap => {
    if (!isMixed) return overlapOf(rival.matcher, term)
    if (isHttp) return isTls ? takenByHttps(rival, route, term) : 'none'
    const yields = isTls && (exactHostOf(term) !== null || isCatchAll(rival))
    return yields ? 'none' : overlapOf(rival.matcher, term)
  }
  const sites = route.sites.map((terms) => terms.map(overlapWith))

  const main = [secureInput, httpEntryPoint].find((input) => route.inputs.includes(input))
  const isWhole = sites.some((overlaps) => overlaps.every((overlap) => overlap === 'all'))
  if (isWhole && (main === undefined || shared.includes(main))) return 'all'
  return sites.some((overlaps) => overlaps.some((overlap) => overlap !== 'none')) ? 'some' : 'none'
}

const isCatchAll = ({ matcher, linked }: RouteCoverage): boolean =>
  linked.router.protocol === 'tcp' && matcher.kind === 'host' && matcher.name === '*'

function precedes(rival: RouteCoverage, route: RouteCoverage): boolean {
  // With TLS, HostSNI(`*`) is the last at any priority.
  if (rival.linked.router.tls !== 'none' && isCatchAll(rival) !== isCatchAll(route)) {
    return isCatchAll(route)
  }
  return byPrecedence(rival.linked, route.linked) < 0
}

/**
 * Returns how much of one alternative of a TCP route an HTTPS route takes. An HTTPS route takes
 * whole connections from a TCP route, whatever its paths and its priority.
 */
function takenByHttps(https: RouteCoverage, tcp: RouteCoverage, term: RuleTerm): Overlap {
  const names = hostsOf(https.matcher)
  if (names.length === 0) return isCatchAll(tcp) ? 'all' : 'none'
  const ahead = isCatchAll(tcp) ? names : names.filter((name) => !name.startsWith('*'))
  return overlapOf({ kind: 'or', operands: ahead.map((name) => ({ kind: 'host', name })) }, term)
}
