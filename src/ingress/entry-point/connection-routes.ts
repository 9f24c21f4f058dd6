// Decides what an entry point does with a connection, in Traefik's order of precedence.
import { RE2JS } from 're2js'
import { isInRanges, parseIpRange } from '#mesh/base/ip-address.ts'
import type { EdgeRoutes, HttpRoute, Matcher, TcpRoute } from '#model/edge/route-model.ts'
import { hostsOf } from '#model/edge/rule-overlap.ts'
import { wildcardOf } from '../tls/credential-store.ts'
import { TlsRequirements } from '../tls/tls-requirements.ts'
import type { ClientHello } from './client-hello.ts'

/** What a TCP rule can see. Without TLS, the name is empty and there are no protocols. */
export interface ConnectionFacts extends ClientHello {
  readonly clientHost: string
}

/** A TCP route, ready to match. */
export interface CompiledTcpRoute {
  readonly route: TcpRoute
  readonly matches: (facts: ConnectionFacts) => boolean
  /** Whether the client passes the route's allow lists. */
  readonly admits: (clientHost: string) => boolean
}

/** The TCP routes of one entry point, and the names for which it has HTTPS routes. */
export class ConnectionRoutes {
  readonly requirements: TlsRequirements
  readonly #plain: CompiledTcpRoute[] = []
  readonly #named: CompiledTcpRoute[] = []
  /** TLS routes whose rule is only HostSNI(`*`). */
  readonly #catchAll: CompiledTcpRoute[] = []
  /** The host names that have an HTTPS route, and `*` if such a route names no host. */
  readonly #httpsNames = new Set<string>()
  readonly #fallback: CompiledTcpRoute | undefined
  readonly #ownHosts: ReadonlySet<string>

  constructor(edge: EdgeRoutes | undefined, entryPoint: string) {
    const { fallback, privacy } = edge?.entryPoints.find(({ name }) => name === entryPoint) ?? {}
    this.#fallback = fallback && compileRoute(fallback.tls)
    this.#ownHosts = new Set(edge?.ownHosts)
    this.requirements = new TlsRequirements(edge, entryPoint, privacy?.publicEntryPoint)

    const own = routesOn(edge, entryPoint)
    this.#add(own.tcp, httpsNamesOf(own.http))

    // The clients of a private entry point get the public routes too, unless those would hide its own.
    const open = routesOn(edge, privacy?.publicEntryPoint)
    const hasCleartext = own.http.some(({ isTls }) => !isTls)
    const tcpNames = new Set(this.#named.flatMap(({ route }) => hostsOf(route.matcher)))
    if (this.#catchAll.length > 0) tcpNames.add('*')
    this.#add(
      open.tcp.filter(({ tls }) => tls !== 'none' || !hasCleartext),
      httpsNamesOf(open.http).filter((name) => !tcpNames.has(name)),
    )
  }

  #add(tcp: readonly TcpRoute[], httpsNames: readonly string[]): void {
    for (const route of tcp) this.#listOf(route).push(compileRoute(route))
    for (const name of httpsNames) this.#httpsNames.add(name)
  }

  /** Whether any route needs a ClientHello. If none does, a plain route takes a client at once. */
  get hasTlsRoutes(): boolean {
    return this.hasTcpTlsRoutes || this.#httpsNames.size > 0
  }

  get hasTcpTlsRoutes(): boolean {
    return this.#named.length + this.#catchAll.length > 0
  }

  /**
   * Returns the route to a Swarm's Traefik, or undefined for a host that the edge serves itself. An
   * ACME challenge always gets the route, because Traefik's certificates may also name hosts that
   * have moved.
   */
  matchFallback(serverName: string, isChallenge: boolean): CompiledTcpRoute | undefined {
    return isChallenge || !this.#ownHosts.has(serverName) ? this.#fallback : undefined
  }

  /** Returns the route of a TLS connection that is known not to carry HTTP. */
  matchTcpTls(facts: ConnectionFacts): CompiledTcpRoute | undefined {
    return this.#named.find(({ matches }) => matches(facts)) ?? this.#matchCatchAll(facts)
  }

  /** Returns the route of a connection without TLS, or undefined if it goes to the HTTP routes. */
  matchPlain(clientHost: string): CompiledTcpRoute | undefined {
    return this.#plain.find(({ matches }) => matches({ clientHost, serverName: '', protocols: [] }))
  }

  /**
   * Returns the route of a TLS connection, or undefined if it goes to the HTTPS routes. At any
   * priority, the order is: an HTTPS route for the name, a TCP route for the name, an HTTPS route
   * for all names, and a TCP route for all names.
   */
  matchTls(facts: ConnectionFacts): CompiledTcpRoute | undefined {
    const names = this.#httpsNames
    if (facts.serverName !== '*' && names.has(facts.serverName)) return undefined
    const named = this.#named.find(({ matches }) => matches(facts))
    if (named !== undefined) return named
    return names.has('*') || names.has(wildcardOf(facts.serverName))
      ? undefined
      : this.#matchCatchAll(facts)
  }

  #matchCatchAll(facts: ConnectionFacts): CompiledTcpRoute | undefined {
    for (const route of this.#catchAll) if (route.matches(facts)) return route
    return undefined
  }

  #listOf({ tls, matcher, isCatchAll }: TcpRoute): CompiledTcpRoute[] {
    if (tls === 'none') return this.#plain
    return isCatchAll || (matcher.kind === 'host' && matcher.name === '*')
      ? this.#catchAll
      : this.#named
  }
}

/** The routes of a port that serves only HTTP without TLS. */
export const cleartextHttp: ConnectionRoutes = new ConnectionRoutes(undefined, '')

function routesOn(
  edge: EdgeRoutes | undefined,
  entryPoint: string | undefined,
): Pick<EdgeRoutes, 'http' | 'tcp'> {
  if (edge === undefined || entryPoint === undefined) return { http: [], tcp: [] }
  const isOn = ({ entryPoints }: HttpRoute | TcpRoute): boolean => entryPoints.includes(entryPoint)
  return { http: edge.http.filter(isOn), tcp: edge.tcp.filter(isOn) }
}

/** Lists the hosts of the HTTPS routes, with `*` for a route that names none. */
function httpsNamesOf(routes: readonly HttpRoute[]): string[] {
  return routes
    .filter(({ isTls }) => isTls)
    .flatMap(({ matcher }) => {
      const names = hostsOf(matcher)
      return names.length > 0 ? names : '*'
    })
}

function compileRoute(route: TcpRoute): CompiledTcpRoute {
  const allowLists = route.allowLists.map(parseRanges)
  return {
    route,
    matches: compileTcpMatcher(route.matcher),
    admits: (host) => allowLists.every((ranges) => isInRanges(host, ranges)),
  }
}

const parseRanges = (ranges: readonly string[]) =>
  ranges.map(parseIpRange).filter((range) => range !== null)

/**
 * Compiles a TCP route's rule into a predicate on connections. Matchers for HTTP requests never
 * match a connection.
 */
export function compileTcpMatcher(matcher: Matcher): CompiledTcpRoute['matches'] {
  if ('operands' in matcher) {
    const operands = matcher.operands.map(compileTcpMatcher)
    if (matcher.kind === 'and') return (facts) => operands.every((matches) => matches(facts))
    return (facts) => operands.some((matches) => matches(facts))
  }
  if (matcher.kind === 'not') {
    const matches = compileTcpMatcher(matcher.operand)
    return (facts) => !matches(facts)
  }
  if (matcher.kind === 'host') {
    const { name } = matcher
    return ({ serverName }) =>
      name === '*' || name === serverName || name === wildcardOf(serverName)
  }
  if (matcher.kind === 'host-regexp') {
    const pattern = RE2JS.compile(matcher.pattern)
    return ({ serverName }) => pattern.matcher(serverName).find()
  }
  if (matcher.kind === 'client-ip') {
    const ranges = parseRanges([matcher.range])
    return ({ clientHost }) => isInRanges(clientHost, ranges)
  }
  return ({ protocols }) => matcher.kind === 'alpn' && protocols.includes(matcher.protocol)
}
