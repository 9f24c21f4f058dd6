// Reads the services of a dynamic file, whose servers are addresses and not tasks.
import type { HostPort } from '#mesh/base/host-port.ts'
import type { BackendDeclaration, RouteProtocol } from '../../declarations.ts'
import { hasUserInfo, parseHttpUrl } from '../../http-url.ts'
import type { ServerHealthCheck } from '../../route-model.ts'
import type { OptionReader } from './options.ts'
import { readBackendSettings, readWeight } from './routers.ts'

/**
 * The most servers of one service in the dynamic file. Bounded, because every worker thread of
 * every node checks each server.
 */
const maxServers = 64
const minIntervalMs = 100

type SchemedServer = HostPort & Pick<BackendDeclaration, 'scheme'>

/** Reads a service with a `loadBalancer`. Its errors are left in `options`. */
export function readFileBackend(
  protocol: RouteProtocol,
  name: string,
  options: OptionReader,
): BackendDeclaration {
  const paths = options.indexed('loadbalancer.servers')
  const found = paths.flatMap((path) => readServer(protocol, path, options) ?? [])
  const { scheme = 'http', port = 80 } = found[0] ?? {}
  if (options.skipEmptyList('loadbalancer.servers')) {
    const effect = protocol === 'http' ? 'answer 503' : 'serve no client'
    options.warn('loadbalancer.servers', `is empty, so the routers of this service ${effect}`)
  } else if (paths.length === 0 || paths.length > maxServers) {
    options.reject('loadbalancer.servers', `must list 1 to ${maxServers} servers`)
  }
  if (found.some((server) => server.scheme !== scheme)) {
    options.reject('loadbalancer.servers', 'must all have the same scheme')
  }

  options.refuse('middlewares')
  const healthCheck = protocol === 'udp' ? null : readHealthCheck(protocol, scheme, options)
  return {
    protocol,
    name,
    port,
    ...readBackendSettings(protocol, name, options),
    scheme,
    servers: found.map((server) => ({ host: server.host, port: server.port })),
    ...(healthCheck && { healthCheck }),
  }
}

/**
 * Reads the address and scheme of one server. Returns null for an invalid server, and for one that
 * its weight turns off.
 */
function readServer(
  protocol: RouteProtocol,
  path: string,
  options: OptionReader,
): SchemedServer | null {
  const key = `${path}.${protocol === 'http' ? 'url' : 'address'}`
  const text = options.text(key)
  const isH2c = protocol === 'http' && text.startsWith('h2c:')
  const url = protocol === 'http' ? text.replace(/^h2c:/, 'http:') : `http://${text}`
  const origin = protocol === 'http' || /:\d+$/.test(text) ? parseHttpUrl(url) : null
  if (hasUserInfo(url)) options.reject(key, 'has a user or a password, which is not supported')
  else if (origin === null) {
    options.reject(key, `must be like ${protocol === 'http' ? 'http://' : ''}192.0.2.7:8080`)
  }
  for (const option of [`${path}.preservepath`, `${path}.tls`]) {
    if (options.flag(option)) options.reject(option, 'is not supported')
  }
  const weight = readWeight(options, `${path}.weight`)
  if (origin === null || weight === 0) return null
  const host = origin.host.replace(/^\[|\]$/g, '')
  return { host, port: origin.port, scheme: isH2c ? 'h2c' : origin.scheme }
}

/** Reads a service's `loadBalancer.healthCheck`, or returns null if it has none. */
export function readHealthCheck(
  protocol: RouteProtocol,
  scheme: BackendDeclaration['scheme'],
  options: OptionReader,
): ServerHealthCheck | null {
  const path = 'loadbalancer.healthcheck'
  if (!options.section(path)) return null

  const intervalMs = Math.max(minIntervalMs, options.durationMs(`${path}.interval`) || 30_000)
  const unhealthyIntervalMs = options.durationMs(`${path}.unhealthyinterval`) || intervalMs
  const port = options.integer(`${path}.port`, 0, 65_535)
  const check = {
    intervalMs,
    unhealthyIntervalMs: Math.max(minIntervalMs, unhealthyIntervalMs),
    timeoutMs: options.durationMs(`${path}.timeout`) || 5000,
    ...(port ? { port } : {}),
  }
  if (protocol !== 'http') {
    options.ignore(`${path}.send`)
    options.objectTo(
      `${path}.expect`,
      'is not supported: every server that accepts would get clients, also a standby',
    )
    return check
  }

  const ownScheme = options.choice(`${path}.scheme`, 'http', 'https', 'h2c') || scheme
  const hostname = options.text(`${path}.hostname`)
  const request = {
    isTls: ownScheme === 'https',
    method: options.token(`${path}.method`) || 'GET',
    path: options.text(`${path}.path`).replace(/^\/?/, '/'),
    headers: {
      ...Object.fromEntries(options.fields(`${path}.headers`)),
      ...(hostname !== '' && { Host: hostname }),
    },
    status: options.integer(`${path}.status`, 0, 599) ?? 0,
    followsRedirects: options.flag(`${path}.followredirects`, true),
  }

  if (/[^!-~]/.test(request.path)) options.reject(`${path}.path`, 'must be an escaped path')
  if (options.choice(`${path}.mode`, 'http', 'grpc') !== 'grpc' && ownScheme !== 'h2c') {
    return { ...check, request }
  }
  options.warn(path, 'only tests that a connection is accepted, for gRPC and h2c')
  return check
}
