// What TLS options require, and of which hosts. The compiler and the ingress share these rules.
import type { HandshakeOptions, Matcher } from './route-model.ts'

/** What a handshake asks of a client's certificate. */
export type ClientAuth = NonNullable<HandshakeOptions['clientAuth']>

/** Whether every client that meets `has` also meets `wants`. */
export function coversClientAuth(has?: ClientAuth, wants?: ClientAuth): boolean {
  if (wants === undefined) return true
  if (has === undefined || (wants.isRequired && !has.isRequired)) return false
  return !wants.isVerified || (has.isVerified && has.caPem === wants.caPem)
}

/** A condition on the host. The name `*` stands for any. */
export type HostMatcher = Extract<Matcher, { kind: 'host' | 'host-regexp' | 'path-regexp' }>

const anyHost: HostMatcher = { kind: 'host', name: '*' }

/**
 * Extracts the host conditions of a rule. The host of each matching request meets at least one of
 * them.
 */
export function hostMatchersOf(matcher: Matcher): HostMatcher[] {
  if (matcher.kind === 'host') return [matcher.name === '*' ? anyHost : matcher]
  if (matcher.kind === 'host-regexp') return [matcher]
  if (!('operands' in matcher)) return [anyHost]
  const lists = matcher.operands.map(hostMatchersOf)
  if (matcher.kind === 'or') return lists.flat()
  return lists.find((list) => !list.includes(anyHost)) ?? [anyHost, ...lists.flat()]
}
