// Reads the options of Traefik's routers and services.
import { jsonEqual } from '../../../json-equal.ts'
import type { BackendDeclaration, RouteProtocol, RouterDeclaration } from '../../declarations.ts'
import type { Matcher, StickyCookie } from '../../route-model.ts'
import { hostsOf } from '../../rule-overlap.ts'
import { findHostError } from './matchers.ts'
import type { OptionReader } from './options.ts'
import { parseAsTraefik3, parseRule } from './rule.ts'

/** What a router gets without `rule` and `service`. */
export interface RouterDefaults {
  readonly rule: string
  /** The name of the service's only backend, or null if it declares several. */
  readonly backend: string | null
}

const matchAll: Matcher = { kind: 'and', operands: [] }

/** Reads one router. An invalid rule or a missing backend becomes its `problem`. */
export function readRouter(
  protocol: RouteProtocol,
  name: string,
  options: OptionReader,
  defaults: RouterDefaults,
): RouterDeclaration {
  const backend = options.text('service') || defaults.backend
  const common = {
    protocol,
    name,
    entryPoints: options.list('entrypoints'),
    backend: backend ?? '',
  }
  const router: RouterDeclaration =
    protocol === 'udp'
      ? {
          ...common,
          rule: '',
          matcher: matchAll,
          priority: 0,
          tls: 'none',
          domains: [],
          middlewares: [],
        }
      : { ...common, ...readMatching(protocol, options, defaults) }

  if (backend !== null || router.problem !== undefined) return router
  const problem = `several services are declared; choose one with traefik.${protocol}.routers.${name}.service`
  return { ...router, problem }
}

function readMatching(
  protocol: 'http' | 'tcp',
  options: OptionReader,
  defaults: RouterDefaults,
): Omit<RouterDeclaration, 'protocol' | 'name' | 'entryPoints' | 'backend'> {
  const ownRule = options.text('rule')
  const rule = ownRule || (protocol === 'http' ? defaults.rule : '')
  const syntax = options.choice('rulesyntax', 'v2', 'v3', 'default')
  const parsed = parseRule(rule, { protocol, syntax: syntax === 'default' ? '' : syntax })
  const matcher = parsed.kind === 'matcher' ? parsed.matcher : null
  const matcherInV3 = matcher && !syntax.startsWith('v') ? parseAsTraefik3(rule, protocol) : matcher

  const isCatchAll = protocol === 'tcp' && matcher?.kind === 'host' && matcher.name === '*'
  // Traefik's priorities are 64 bits wide.
  const explicitPriority = options.integer('priority', -(2 ** 63), 2 ** 63)
  const priority = explicitPriority || (isCatchAll ? -1 : rule.length)

  const hasResolver = options.has('tls.certresolver')
  const tls = readTls(protocol, options)
  const address =
    hasResolver && matcher && hostsOf(matcher).find((host) => /^[\d.]+$|:.*:/.test(host))
  if (address && tls.tls === 'terminate') {
    options.warn(
      'tls.certresolver',
      `orders nothing for the IP address ${address}, which gets the default certificate`,
    )
  }

  const middlewares = options.list('middlewares')
  const origin = ownRule === '' && rule !== '' && ({ hasDefaultRule: true } as const)
  const router = {
    rule,
    matcher,
    ...(!jsonEqual(matcher, matcherInV3) && { matcherInV3 }),
    priority,
    ...(explicitPriority ? ({ hasExplicitPriority: true } as const) : {}),
    ...tls,
    ...readObservability(options),
    middlewares,
    ...origin,
  }

  if (parsed.kind === 'malformed') return { ...router, problem: `invalid rule: ${parsed.problem}` }
  if (protocol === 'tcp' && tls.tls === 'none' && needsClientHello(parsed.matcher)) {
    return {
      ...router,
      problem: 'without TLS there is no server name; set tls, or use HostSNI(`*`)',
    }
  }
  const hostError = findHostError(parsed.matcher, protocol)
  return hostError === null ? router : { ...router, warning: `invalid rule: ${hostError}` }
}

function readObservability(options: OptionReader): Pick<RouterDeclaration, 'isUnlogged'> {
  const isLogged = options.flag('observability.accesslogs', true)
  if (!options.flag('observability.metrics', true)) {
    options.warn('observability.metrics', 'is ignored: every route is counted')
  }
  if (options.flag('observability.tracing')) {
    options.warn('observability.tracing', 'is ignored: the edge sends no traces')
  }
  options.skip('observability')
  return isLogged ? {} : { isUnlogged: true }
}

function needsClientHello(matcher: Matcher): boolean {
  if (matcher.kind === 'not') return needsClientHello(matcher.operand)
  if ('operands' in matcher) return matcher.operands.some(needsClientHello)
  return matcher.kind === 'host-regexp' || (matcher.kind === 'host' && matcher.name !== '*')
}

function readTls(
  protocol: 'http' | 'tcp',
  options: OptionReader,
): Pick<RouterDeclaration, 'tls' | 'domains' | 'tlsOptions'> {
  const isOn = options.section('tls')
  // Every resolver name means the cluster's ACME account.
  options.text('tls.certresolver')
  const tlsOptions = options.text('tls.options').replace(/@file$/, '')
  const isPassthrough = protocol === 'tcp' && options.flag('tls.passthrough')
  const domains = options
    .indexed('tls.domains')
    .flatMap((path) => [...options.list(`${path}.main`), ...options.list(`${path}.sans`)])
  return {
    tls: isPassthrough ? 'passthrough' : isOn ? 'terminate' : 'none',
    domains: domains.map((name) => name.toLowerCase().replace(/\.$/, '')),
    ...(!['', 'default'].includes(tlsOptions) && !isPassthrough && { tlsOptions }),
  }
}

/**
 * Reads one Traefik service.
 *
 * @param defaultPort - The port without `server.port`. Traefik has none in Swarm.
 * @returns Null if there is no port.
 */
export function readBackend(
  protocol: RouteProtocol,
  name: string,
  options: OptionReader,
  defaultPort: number | null,
): BackendDeclaration | null {
  options.refuse('weighted', 'mirroring', 'failover', 'middlewares')
  if (options.skip('loadbalancer.server.url')) {
    // Labels could otherwise lead every node to another owner's tasks, past their guards.
    const reason =
      'is not supported for another server; define the service in the dynamic file, and name it as NAME@file'
    options.reject('loadbalancer.server.url', reason)
  }
  if (options.skip('loadbalancer.healthcheck')) {
    const reason =
      'is not supported, and ignored, so a task that fails only this check gets requests'
    options.warn('loadbalancer.healthcheck', reason)
  }
  const isIdle = readWeight(options, 'loadbalancer.server.weight') === 0
  const port = options.port('loadbalancer.server.port') ?? defaultPort
  const settings = readBackendSettings(protocol, name, options)
  return port === null ? null : { protocol, name, port, ...settings, ...(isIdle && { isIdle }) }
}

/** Reads the weight of a server. Only 0 has an effect, with which it gets no requests. */
export function readWeight(options: OptionReader, path: string): number {
  const weight = options.integer(path) ?? 1
  if (weight > 1) options.warn(path, 'is ignored unless it is 0: servers are picked by their load')
  return weight
}

/** The part of a backend that does not depend on where its servers are. */
type BackendSettings = Omit<BackendDeclaration, 'protocol' | 'name' | 'port'>

/** Reads the options that a service has in labels and in the dynamic file alike. */
export const readBackendSettings = (
  protocol: RouteProtocol,
  name: string,
  options: OptionReader,
): BackendSettings =>
  protocol === 'http' ? readHttpBackend(name, options) : readStreamBackend(options)

/**
 * Maps Traefik's `strategy` to the edge's load balancing algorithm. `p2c` and `leasttime` are what
 * the edge does by default.
 */
const balanceByStrategy = { wrr: 'round-robin', hrw: 'source-hash' } as const

function readHttpBackend(name: string, options: OptionReader): BackendSettings {
  // Responses are always streamed.
  options.durationMs('loadbalancer.responseforwarding.flushinterval')
  const transport = options.text('loadbalancer.serverstransport')
  const stickyCookie = readStickyCookie(name, options)
  const strategy = options.choice('loadbalancer.strategy', 'wrr', 'p2c', 'hrw', 'leasttime')
  if (options.skip('loadbalancer.passivehealthcheck')) {
    const reason = 'is ignored: a task is always avoided for a while after five errors in a row'
    options.warn('loadbalancer.passivehealthcheck', reason)
  }
  return {
    scheme: options.choice('loadbalancer.server.scheme', 'http', 'https', 'h2c') || 'http',
    passesHostHeader: options.flag('loadbalancer.passhostheader', true),
    ...(stickyCookie && { stickyCookie }),
    ...((strategy === 'wrr' || strategy === 'hrw') && { balance: balanceByStrategy[strategy] }),
    ...(transport !== '' && { transport }),
  }
}

function readStreamBackend(options: OptionReader): BackendSettings {
  // A half-closed connection stays until both sides have ended it, which a longer delay asks for.
  options.skip('loadbalancer.terminationdelay')
  options.ignore('loadbalancer.strategy', 'loadbalancer.passivehealthcheck')
  options.refuse('loadbalancer.serverstransport')
  if (options.flag('loadbalancer.server.tls')) {
    options.reject('loadbalancer.server.tls', 'is not supported')
  }
  const hasHeader = options.section('loadbalancer.proxyprotocol')
  const version = options.integer('loadbalancer.proxyprotocol.version', 1, 2)
  return {
    scheme: 'http',
    passesHostHeader: true,
    ...(hasHeader && { proxyProtocol: version === 1 ? 'v1' : 'v2' }),
  }
}

const sameSiteValues = { none: 'None', lax: 'Lax', strict: 'Strict' }

function readStickyCookie(backend: string, options: OptionReader): StickyCookie | null {
  const path = 'loadbalancer.sticky.cookie'
  const isSticky = options.section('loadbalancer.sticky')
  if (!options.section(path)) {
    if (isSticky) options.warn('loadbalancer.sticky', 'has no effect without sticky.cookie=true')
    return null
  }

  const cookiePath = options.text(`${path}.path`)
  const domain = options.text(`${path}.domain`)
  if (/[^!-:<-~]/.test(cookiePath + domain)) options.reject(path, 'has an invalid path or domain')
  const maxAge = options.integer(`${path}.maxage`, -Number.MAX_SAFE_INTEGER) ?? 0
  const sameSite = options.choice(`${path}.samesite`, 'none', 'lax', 'strict')

  const attributes = [
    `Path=${cookiePath || '/'}`,
    domain !== '' && `Domain=${domain}`,
    maxAge !== 0 && `Max-Age=${Math.max(0, maxAge)}`,
    options.flag(`${path}.httponly`) && 'HttpOnly',
    options.flag(`${path}.secure`) && 'Secure',
    sameSite !== '' && `SameSite=${sameSiteValues[sameSite]}`,
  ]
  return {
    name: options.token(`${path}.name`) || defaultCookieName(backend),
    attributes: `; ${attributes.filter(Boolean).join('; ')}`,
  }
}

/**
 * Derives the name of a backend's sticky cookie: `_` and five hex digits, as in Traefik. They come
 * from FNV-1a here.
 */
function defaultCookieName(backend: string): string {
  let hash = 0x811c9dc5
  for (const char of backend) hash = Math.imul(hash ^ char.charCodeAt(0), 0x01000193)
  return `_${(hash >>> 12).toString(16).padStart(5, '0')}`
}
