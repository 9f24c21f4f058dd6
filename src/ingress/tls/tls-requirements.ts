// Finds the TLS options for a server name. The handshake and each later request use the same rule.
import { hash } from 'node:crypto'
import { RE2JS } from 're2js'
import {
  closedHandshake,
  type EdgeRoutes,
  type HandshakeOptions,
  type Matcher,
} from '#model/edge/route-model.ts'
import { wildcardOf } from './credential-store.ts'

/** Options with an id that is the same for all equal ones. */
export interface TlsRequirement extends HandshakeOptions {
  readonly id: string
}

/** What applies without any TLS options. */
export const noRequirement: TlsRequirement = { id: '', isTls13Only: false }

function requirementOf({ isTls13Only, clientAuth }: HandshakeOptions): TlsRequirement {
  if (!isTls13Only && clientAuth === undefined) return noRequirement
  const { isRequired, isVerified, caPem } = clientAuth ?? {}
  const id = hash('sha256', JSON.stringify([isTls13Only, isRequired, isVerified, caPem]))
  return { id, isTls13Only, ...(clientAuth && { clientAuth }) }
}

/** Whether every handshake that meets `given` also meets `needed`. */
export function covers(given: HandshakeOptions, needed: HandshakeOptions): boolean {
  if (needed.isTls13Only && !given.isTls13Only) return false
  const has = given.clientAuth
  const wants = needed.clientAuth
  if (wants === undefined) return true
  if (has === undefined || (wants.isRequired && !has.isRequired)) return false
  return !wants.isVerified || (has.isVerified && has.caPem === wants.caPem)
}

/** Returns the stricter part of each. If both verify, the CAs are those of `first`. */
function combine(first: TlsRequirement | undefined, second: TlsRequirement): TlsRequirement {
  if (first === undefined) return second
  if (covers(first, second)) return first
  const all = [first, second].flatMap(({ clientAuth }) => clientAuth ?? [])
  const chosen = all.find(({ isVerified }) => isVerified) ?? all[0]
  const isRequired = all.some((one) => one.isRequired)
  return requirementOf({
    isTls13Only: first.isTls13Only || second.isTls13Only,
    ...(chosen && { clientAuth: { ...chosen, isRequired } }),
  })
}

const closed = requirementOf(closedHandshake)

/**
 * The TLS options of one entry point. A name has the strictest options of its HTTPS routes. Those are
 * the routes that name it exactly, or else by a wildcard, or else by a pattern, or else those for any host.
 */
export class TlsRequirements {
  readonly #named = new Map<string, TlsRequirement>()
  /** By exact name or wildcard. The key `*` has the routes for any host. */
  readonly #byHost = new Map<string, TlsRequirement>()
  readonly #byPattern: (readonly [RE2JS, TlsRequirement])[] = []

  constructor(edge: EdgeRoutes | undefined, entryPoint: string) {
    if (edge === undefined || !hasTlsOptions(edge)) return
    for (const one of edge.tlsOptions ?? []) this.#named.set(one.name, requirementOf(one))
    for (const route of edge.http) {
      if (!route.isTls || !route.entryPoints.includes(entryPoint)) continue
      const own = this.ofRoute(route)
      for (const one of hostMatchersOf(route.matcher)) {
        if (one.kind === 'host')
          this.#byHost.set(one.name, combine(this.#byHost.get(one.name), own))
        else this.#byPattern.push([RE2JS.compile(one.pattern), own])
      }
    }
  }

  /** Options that a route names, but that do not exist, admit no client. */
  ofRoute({ tlsOptions }: { readonly tlsOptions?: string }): TlsRequirement {
    if (tlsOptions === undefined) return this.#named.get('default') ?? noRequirement
    return this.#named.get(tlsOptions) ?? closed
  }

  /** @param name - In lower case, without a trailing dot. Empty for a client that has sent none. */
  ofHost(name: string): TlsRequirement {
    let found = this.#byHost.get(name) ?? this.#byHost.get(wildcardOf(name))
    if (found !== undefined) return found
    for (const [pattern, own] of this.#byPattern)
      if (pattern.test(name)) found = combine(found, own)
    return found ?? this.#byHost.get('*') ?? this.ofRoute({})
  }
}

/** False if every name and every route has `noRequirement`. */
export const hasTlsOptions = ({ tlsOptions, http }: EdgeRoutes): boolean =>
  tlsOptions !== undefined || http.some((route) => route.tlsOptions !== undefined)

type HostMatcher =
  | { readonly kind: 'host'; readonly name: string }
  | { readonly kind: 'host-regexp'; readonly pattern: string }

const anyHost: HostMatcher = { kind: 'host', name: '*' }

/** Returns conditions of which the host of each matching request meets at least one. */
function hostMatchersOf(matcher: Matcher): HostMatcher[] {
  if (matcher.kind === 'host') return [matcher.name === '*' ? anyHost : matcher]
  if (matcher.kind === 'host-regexp') return [{ kind: 'host-regexp', pattern: matcher.pattern }]
  if (!('operands' in matcher)) return [anyHost]
  const lists = matcher.operands.map(hostMatchersOf)
  if (matcher.kind === 'or') return lists.flat()
  return lists.find((list) => !list.includes(anyHost)) ?? [anyHost, ...lists.flat()]
}
