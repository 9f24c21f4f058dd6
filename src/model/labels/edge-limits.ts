// The timeouts and size limits of the edge. They have the names and values of a published port's labels.
import { defaultIngressOptions, ingressOptions, type IngressOptions } from './ingress-options.ts'
import { explainMalformed } from './label-row.ts'

/** The limits that `edge enable` sets, with their help texts. */
export const edgeLimits = {
  'header-timeout': 'Maximum time for a TLS handshake or a request head (default 60s)',
  'body-timeout': 'Maximum pause of an upload or a download (default 1h)',
  'upload-timeout': 'Maximum time for a whole upload (default none)',
  'keep-alive-timeout': 'Maximum idle time between two requests (default 11m)',
  'idle-timeout': 'Maximum silence of a response, WebSocket or TCP route (default none; UDP 1m)',
  'outage-timeout': 'Maximum time for which an idle client may be without network (default 5m)',
  'connect-timeout': 'Maximum time for a task to accept (default 30s; 3s if another can be tried)',
  'response-timeout': "Maximum time until a task's response begins (default none)",
  'max-header-size': 'Maximum size of the head of a request or response (default 1m)',
  'max-body-size': 'Maximum size of a request body (default none)',
  'max-connections': 'Maximum connections of an entry point on each node (default none)',
  'max-connections-per-source': 'The same for one IPv4 address or one IPv6 /64 (default none)',
  'max-requests': "Maximum requests in progress to one service's port on each node (default none)",
  'max-requests-per-source': 'Maximum requests in progress of one source (default none)',
  'max-header-memory': 'Maximum memory for large request heads on each node (default 128m)',
} as const

/** Values such as `10m`, by the names of `edgeLimits`. */
export type EdgeLimits = Readonly<Record<string, string>>

/** In a change of the settings, this value removes a limit. */
export const defaultLimit = 'default'

/** None is stricter than Traefik's, except that Traefik lets a download pause for ever. */
const defaultOptions: IngressOptions = {
  ...defaultIngressOptions,
  headTimeoutMs: 60_000,
  bodyTimeoutMs: 3_600_000,
  // Google's load balancers keep a connection for 600 s, and fail a request if it closes earlier.
  keepAliveTimeoutMs: 660_000,
  connectTimeoutMs: 30_000,
  failoverTimeoutMs: defaultIngressOptions.connectTimeoutMs,
  maxHeadBytes: 1024 * 1024,
}

/** @returns What is wrong with a limit, or null. */
export function findLimitError(name: string, value: string): string | null {
  const option = Object.hasOwn(edgeLimits, name) ? ingressOptions.get(name) : undefined
  if (option === undefined) return `the edge has no limit ${name}`
  if (value === defaultLimit || option.parse(value) !== null) return null
  return `${name} ${explainMalformed(option, value)}`
}

/** Returns the options of the edge's listeners and upstreams. An invalid limit has no effect. */
export function limitedOptions(limits: EdgeLimits = {}): IngressOptions {
  const changes = Object.entries(limits).map(([name, value]) =>
    ingressOptions.get(name)?.parse(value),
  )
  return changes.reduce<IngressOptions>(
    (options, change) => changeOptions(options, change ?? {}),
    defaultOptions,
  )
}

/** Applies a change. A connect timeout that the operator has chosen holds for every dial. */
export function changeOptions(
  options: IngressOptions,
  change: Partial<IngressOptions>,
): IngressOptions {
  const { failoverTimeoutMs: _, ...withoutFailover } = options
  return { ...(change.connectTimeoutMs === undefined ? options : withoutFailover), ...change }
}
