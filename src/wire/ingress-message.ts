// The control protocol between the daemon and its ingress process: length-prefixed JSON on the unix
// socket `ingress.sock` in the data directory. The daemon sends `hello` and the ingress replies
// with `ready`. If their versions or settings differ, the daemon replaces the ingress.
//
// An ingress outlives its daemon, also across an upgrade, so two consecutive releases must
// understand each other here. It parses the internet's traffic, so the daemon trusts none of its
// messages: every text and list in them is bounded.

import * as z from 'zod'
import { nodeId } from '#mesh/base/ids.ts'
import { canonicalIp } from '#mesh/base/ip-address.ts'
import type { EdgeRoutes } from '#model/edge/route-model.ts'
import { defaultIngressOptions } from '#model/labels/ingress-options.ts'
import { remedySchema } from './remedy-schema.ts'
import type { RouteDelta } from './tables/route-delta.ts'
import type { EdgeUpstreamConfig, ListenerConfig, RouteTable } from './tables/route-table.ts'
import { banVerdicts, maxSavedBansLength } from './crowdsec.ts'
import { edgeCertificateSchema, edgeCredentialsSchema } from './edge-credentials-schema.ts'
import { ingressCountsSchema } from './ingress-counts.ts'
import { heldAddressSchema } from './ingress-handover.ts'
import { seriesLists } from './ingress-series.ts'
import { startupSettingsSchema } from './ingress-settings.ts'
import {
  keptRanges,
  networkDeltaSchema,
  networkTableSchema,
  validItems,
} from './network-table-schema.ts'
import { maxAccessTextLength } from './access-text.ts'
import { tapPollSchema, tapReportSchema } from './tap-schema.ts'
import { addressHolder } from './address-holder-schema.ts'

/**
 * The revision of the control protocol between the daemon and the ingress. It increases when the
 * daemon gains a message that older ingresses reject. The daemon replaces an ingress of another
 * revision, even of the same version.
 */
export const controlRevision = 14

/** The control socket of the active ingress, in the data directory. */
export const controlSocketName = 'ingress.sock'

/** The maximum size of one message. It has to fit a full route table. */
export const maxIngressMessageBytes = 16 * 1024 * 1024

/** How long open connections may drain when the ingress shuts down, unless a task allows longer. */
export const defaultShutdownTimeoutMs = 10_000

/** A DNS query for a server in the network namespace of the process `pid`. */
export interface ResolverQuery {
  readonly pid: number
  readonly host: string
  /** Default: `udp`. */
  readonly transport?: 'udp' | 'tcp'
  /** The DNS message, in Base64. */
  readonly message: string
}

/** What has become of a `ResolverQuery`. */
export interface ResolverReply {
  /** The DNS message in Base64, or null if there is none. */
  readonly response: string | null
  /** The daemon has not sent the query, so the null says nothing about the server. */
  readonly isUnsent?: boolean
}

/** What the previous ingress of a node reaches, or reached before it died. */
export type PredecessorReach = Omit<Extract<ToIngress, { kind: 'predecessor' }>, 'kind'>

/** A message from the daemon to the ingress. */
export type ToIngress = Readonly<z.infer<typeof toIngressSchema>>

/** The message that sets the edge's credentials. */
export type EdgeCredentialsMessage = Extract<ToIngress, { kind: 'edge-credentials' }>

/** A message from the ingress to the daemon. */
export type FromIngress = Readonly<z.infer<typeof fromIngressSchema>>

/** The log fields of a warning. */
export type WarningFields = Readonly<Record<string, string | number | boolean>>

/**
 * The state of one address of a port.
 *
 * - `absent`: this machine does not have the address now, and need not.
 * - `taken`: binding failed with `EADDRINUSE`.
 * - `failed`: binding failed with another errno, named by `error`.
 * - `invalid`: the listener cannot be set up on any address; `error` says why and `host` is empty.
 */
export type BindState = Readonly<z.infer<typeof bindState>>

const node = z.string().transform((text) => nodeId(text))
const port = z.int().min(1).max(65_535)
const count = z.int().min(0)
const hostPort = z.object({ host: z.string(), port })
const reportedNode = z.string().max(64).pipe(node)

const options: z.ZodType<ListenerConfig['options']> = z.object({
  protocol: z.enum(['tcp', 'http']),
  balance: z.enum(['p2c', 'least', 'round-robin', 'source-hash']),
  prefer: z.enum(['any', 'local']),
  proxyProtocol: z.enum(['none', 'v1', 'v2']),
  hidesClientAddress: z.boolean().exactOptional(),
  listen: z.array(z.string().refine((text) => canonicalIp(text) !== null, 'not an IP address')),
  trust: z.array(z.string()),
  proxyProtocolTrust: z.array(z.string()).exactOptional(),
  connections: z
    .object({
      isHttp1Only: z.boolean().exactOptional(),
      maxIdle: count.exactOptional(),
      maxIdleMs: z.number().positive().exactOptional(),
    })
    .exactOptional(),
  connectTimeoutMs: z.number().positive(),
  failoverTimeoutMs: z.number().positive().exactOptional(),
  idleTimeoutMs: z.number().nonnegative().nullable(),
  outageTimeoutMs: z.number().positive().exactOptional(),
  maxConnections: count.nullable(),
  maxConnectionsPerSource: count.nullable(),
  maxRequestsPerSource: count.exactOptional(),
  maxHeadMemoryBytes: count.exactOptional(),
  headTimeoutMs: z.number().positive(),
  maxHeadBytes: count,
  bodyTimeoutMs: z.number().positive(),
  uploadTimeoutMs: z.number().nonnegative().exactOptional(),
  responseTimeoutMs: z.number().positive().nullable(),
  keepAliveTimeoutMs: z.number().positive(),
  maxBodyBytes: count.nullable(),
  accessLogEvery: z.int().min(1).nullable(),
})

const identity = z.object({
  nodeId: node,
  clusterId: z.string(),
  role: z.enum(['manager', 'worker']),
  peerId: z.string(),
  certificatePem: z.string(),
  tlsKeyPem: z.string(),
  caCertificatesPem: z.array(z.string()).min(1).readonly(),
})

/** A node's identity with a key that only the data path accepts. Its own keys stay in the daemon. */
export type TunnelIdentity = Readonly<z.infer<typeof identity>>

const endpoint = z.object({
  task: z.string(),
  node,
  generation: count,
  targetPort: port,
  proxyProtocol: z.enum(['none', 'v1', 'v2']).exactOptional(),
  preferred: z.boolean(),
  isOffSite: z.boolean().exactOptional(),
  isCanary: z.boolean().exactOptional(),
  version: z.object({ serviceId: z.string(), index: count }).exactOptional(),
  slot: count.exactOptional(),
  drainMs: z.number().min(0).exactOptional(),
  network: z.string().exactOptional(),
  server: z
    .object({
      host: z.string(),
      authority: z.string().exactOptional(),
      avoidsLoopback: z.boolean().exactOptional(),
    })
    .exactOptional(),
})

const readiness = z.union([
  z.object({ state: z.enum(['ready', 'failed', 'stopped']) }),
  z.object({ state: z.literal('starting'), generation: count }),
])

const control = z.object({
  serviceId: z.string(),
  split: z
    .object({ id: z.string(), percent: count.max(100), previews: z.array(z.string()) })
    .exactOptional(),
  isMeasured: z.boolean().exactOptional(),
  maxRequests: count.exactOptional(),
  sleep: z
    .object({
      isAsleep: z.boolean(),
      timeoutMs: z.number().positive(),
      ignoredPaths: z.array(z.string()),
      monitors: z.array(z.string()).exactOptional(),
      crawlers: z.array(z.string()).exactOptional(),
    })
    .exactOptional(),
})

const protocol = z.enum(['tcp', 'udp'])

const listenerIdentity = z.object({
  protocol,
  port,
  serviceId: z.string(),
  serviceName: z.string(),
})

const listener: z.ZodType<ListenerConfig> = listenerIdentity.extend({
  options,
  endpoints: z.array(endpoint),
  readiness: readiness.exactOptional(),
  control: control.exactOptional(),
  entryPoint: z.string().exactOptional(),
  privateEntryPoints: z
    .array(z.object({ name: z.string(), listen: z.array(z.string()) }))
    .exactOptional(),
  error: z.string().exactOptional(),
})

/**
 * Decodes one listener so that it fails alone: an invalid one is kept with an `error`, or left out
 * if it does not even name a port. Rejecting the message would freeze the routes of every service.
 */
function decodeListener(value: unknown): ListenerConfig[] {
  const decoded = listener.safeParse(value)
  if (decoded.success) return [decoded.data]
  const named = listenerIdentity.safeParse(value)
  if (!named.success) return []
  const [issue] = decoded.error.issues
  const error = `invalid route: ${issue?.path.join('.')}: ${issue?.message}`
  return [{ ...named.data, options: defaultIngressOptions, endpoints: [], error }]
}

const edgeUpstream: z.ZodType<EdgeUpstreamConfig> = listenerIdentity.extend({
  key: z.string(),
  isInternal: z.boolean().exactOptional(),
  scheme: z.enum(['http', 'https', 'h2c']),
  verification: z
    .object({ serverName: z.string().exactOptional(), caPem: z.string().exactOptional() })
    .exactOptional(),
  serverName: z.string().exactOptional(),
  healthCheck: z
    .object({
      intervalMs: z.number().positive(),
      unhealthyIntervalMs: z.number().positive(),
      timeoutMs: z.number().positive(),
      port: port.exactOptional(),
      request: z
        .object({
          isTls: z.boolean(),
          method: z.string(),
          path: z.string(),
          headers: z.record(z.string(), z.string()),
          status: count,
          followsRedirects: z.boolean().exactOptional(),
        })
        .exactOptional(),
    })
    .exactOptional(),
  options,
  endpoints: z.array(endpoint),
  readiness: readiness.exactOptional(),
  lingering: z.array(endpoint).exactOptional(),
  control: control.exactOptional(),
})

/**
 * Validates the edge's upstreams. An invalid upstream is left out, so that only its routes fail.
 */
const edgeUpstreams = validItems(edgeUpstream)

const routes = z.array(z.looseObject({ name: z.string(), entryPoints: z.array(z.string()) }))
const edgeOutline = z.object({
  entryPoints: z.array(z.object({ name: z.string(), protocol, port })),
  http: routes,
  tcp: routes,
  udp: routes,
})

/**
 * Validates only the outline of the edge's routes. The compiler has validated rules and
 * middlewares, and a worker builds each route on its own.
 */
const edge = z.custom<EdgeRoutes>((value) => edgeOutline.safeParse(value).success)

const tableFields = z.object({
  edge: edge.exactOptional(),
  edgeUpstreams: edgeUpstreams.exactOptional(),
  version: count,
  self: node,
  listeners: z.array(z.unknown()).transform((values) => values.flatMap(decodeListener)),
  peers: z.array(
    z.object({
      node,
      hostname: z.string().exactOptional(),
      address: z.string(),
      bridgeSubnets: z.array(z.string()).exactOptional(),
      isDead: z.boolean().exactOptional(),
      isLost: z.boolean().exactOptional(),
      isOutboundOnly: z.boolean().exactOptional(),
      isAlwaysProbed: z.boolean().exactOptional(),
      isDraining: z.boolean().exactOptional(),
      replacedTasks: z.array(z.string()).exactOptional(),
    }),
  ),
  lostAfterMs: z.number().min(0).exactOptional(),
  bridgeSubnets: z.array(z.string()).exactOptional(),
  pseudoAddressKey: z.string().exactOptional(),
  isDraining: z.boolean().exactOptional(),
  localTasks: z.array(
    z.object({
      task: z.string(),
      generation: count,
      draining: z.boolean(),
      targets: z.record(z.string(), z.string()),
      holder: addressHolder.exactOptional(),
      edgeHost: z.ipv4().exactOptional(),
      internalPorts: z.array(z.object({ port, edgeNodes: z.array(node) })).exactOptional(),
      gateways: z.record(z.string(), z.string()).exactOptional(),
      transparent: z
        .object({
          ports: z.array(port),
          subnets: z.array(z.string()),
          lacksReturnPath: z.boolean().exactOptional(),
        })
        .exactOptional(),
    }),
  ),
})

const table: z.ZodType<RouteTable> = tableFields

const change: z.ZodType<RouteDelta> = tableFields.extend({
  closed: z.array(z.object({ protocol, port })),
  removedUpstreams: z.array(z.string()).exactOptional(),
  keepsEdge: z.boolean().exactOptional(),
  keptRoutes: keptRanges.exactOptional(),
  keepsPeers: z.boolean().exactOptional(),
  keepsLocalTasks: z.boolean().exactOptional(),
})

/** Validates a message from the daemon. */
export const toIngressSchema = z.discriminatedUnion('kind', [
  /** A daemon of 1.4 lacks `takesHistory`, and would close the connection at a `history-text`. */
  z.object({
    kind: z.literal('hello'),
    version: z.string(),
    takesHistory: z.boolean().exactOptional(),
  }),
  z.object({ kind: z.literal('identity'), identity }),
  z.object({ kind: z.literal('routes'), table }),
  /** A delta against the table that was last sent on this connection. */
  z.object({ kind: z.literal('routes-changed'), change }),
  z.object({ kind: z.literal('networks'), table: networkTableSchema }),
  /** A delta against the network table that was last sent on this connection. */
  z.object({ kind: z.literal('networks-changed'), change: networkDeltaSchema }),
  /** Certificates that precede those of the next `edge-credentials`, as all may not fit a message. */
  z.object({ kind: z.literal('edge-certificates'), certificates: z.array(edgeCertificateSchema) }),
  /**
   * Sets the edge's certificates and keys, which are null while the edge is disabled. The message
   * holds private keys, and is never saved or logged.
   */
  z.object({
    kind: z.literal('edge-credentials'),
    version: count,
    credentials: edgeCredentialsSchema.nullable(),
  }),
  /** Refuse new connections to the task, and report the open ones until there are none. */
  z.object({ kind: z.literal('drain'), task: z.string() }),
  /** The daemon has added an address to the machine, which needs sockets before it is announced. */
  z.object({ kind: z.literal('address-added') }),
  /**
   * Asks the ingress to send a PING now on an idle tunnel to a peer, because the daemon uses the
   * path to that peer or doubts it. `hasTimedOut`: a handshake of the daemon has timed out, so the
   * path may lose large packets.
   */
  z.object({ kind: z.literal('probe-peer'), node, hasTimedOut: z.boolean().exactOptional() }),
  /** For the next minute, the timeouts and retries of tunnels take `factor` times as long. */
  z.object({ kind: z.literal('slowdown'), factor: z.number().min(1) }),
  /** The `ResolverReply` to a `resolver-query`. */
  z.object({
    kind: z.literal('resolver-response'),
    id: count,
    response: z.string().nullable(),
    isUnsent: z.boolean().exactOptional(),
  }),
  /** The daemon has dealt with the last `access-text`, so the ingress may send the next. */
  z.object({ kind: z.literal('access-text-taken') }),
  z.object({ kind: z.literal('history-text-taken') }),
  /** The reply is a `tap-report` with the same id. */
  z.object({ kind: z.literal('tap-poll'), id: count, poll: tapPollSchema }),
  /** Asks whether CrowdSec's list has an address. The reply is a `ban-verdict` with the same id. */
  z.object({
    kind: z.literal('ban-query'),
    id: count,
    query: z.object({
      list: z.object({ id: z.string(), source: z.string() }),
      address: z.string(),
    }),
  }),
  /** Where the ingress reaches the daemon's ports, when a peer asks for a detour to one of them. */
  z.object({ kind: z.literal('daemon-addresses'), control: hostPort, gossip: hostPort }),
  /** Asks for a detour to a port of a peer's daemon. The reply is `detour-grant`. */
  z.object({
    kind: z.literal('detour-request'),
    id: count,
    node,
    port: z.enum(['control', 'gossip']),
  }),
  z.object({
    kind: z.literal('predecessor'),
    /** Without the peers that call back, which can call only the process that has the data path port. */
    peers: z.array(node).readonly(),
    hasNetworks: z.boolean(),
    /** The `banLists` of its `ready`. */
    banLists: z.string().exactOptional(),
  }),
  /** Leave the sockets to the successor, and exit after the last connection or `limitMs`. */
  z.object({ kind: z.literal('retire'), limitMs: z.number().nonnegative() }),
  /**
   * Tells the ingress to exit. `limitMs` is the time for open connections to drain. Default:
   * `defaultShutdownTimeoutMs`.
   */
  z.object({
    kind: z.literal('shutdown'),
    graceful: z.boolean(),
    limitMs: z.number().nonnegative().exactOptional(),
  }),
])

/**
 * Shortens a text from the ingress and replaces its control characters, because it reaches this
 * node's record, the log and terminals.
 */
const reportedText = z.string().transform((text) => text.slice(0, 512).replace(/\p{Cc}/gu, ' '))
/** Maximum number of ports in a `port-conflicts` message: TCP and UDP on every port. */
const maxReportedPorts = 2 * 65_535

const bindState = z.object({
  protocol,
  host: reportedText,
  port,
  state: z.enum(['bound', 'opening', 'taken', 'failed', 'invalid', 'absent']),
  /** The address stands in for a wildcard, of which another program had a part. */
  isFallback: z.boolean().exactOptional(),
  error: reportedText.exactOptional(),
})

/** Validates a message from the ingress. */
export const fromIngressSchema = z.discriminatedUnion('kind', [
  /** The reply to `hello`. It is sent again when `engine` changes. */
  z.object({
    kind: z.literal('ready'),
    version: reportedText,
    /** The `controlRevision` of the ingress. */
    revision: count,
    pid: z.int(),
    /** The I/O engine in use and why it was chosen, as text for operators. */
    engine: reportedText,
    settings: startupSettingsSchema,
    /** The network table in use, from which the next daemon continues. */
    networks: networkTableSchema.exactOptional(),
    /** CrowdSec's bans, for a successor. The daemon does not read them. */
    banLists: z.string().max(maxSavedBansLength).exactOptional(),
    /** The sockets that a successor can take over. */
    sockets: z.array(heldAddressSchema).readonly(),
    isRetired: z.boolean(),
    /**
     * The restrictions that the launcher applied to the ingress. Absent if no launcher has started
     * it.
     */
    confinement: z
      .object({
        landlock: count,
        hasFilter: z.boolean(),
        rings: z
          .object({
            fds: z.array(count).readonly(),
            params: z.array(z.int()).readonly(),
            errno: count.nullable(),
          })
          .exactOptional(),
        error: reportedText.exactOptional(),
        remedy: remedySchema,
      })
      .exactOptional(),
  }),
  z.object({
    kind: z.literal('resolver-query'),
    id: count,
    query: z.object({
      pid: z.int(),
      host: reportedText,
      transport: z.enum(['udp', 'tcp']).exactOptional(),
      message: z.string().max(90_000),
    }),
  }),
  /**
   * Lines for the access log; see `AccessText`. Lines that the daemon has not taken are sent again
   * after the next `hello`.
   */
  z.object({
    kind: z.literal('access-text'),
    /** The lines, as UTF-8 in Base64, because escaping their quotes costs more. */
    encoded: z.string().max(4 * maxAccessTextLength),
    dropped: count,
  }),
  /** Like `access-text`, with a `HistoryRecord` in JSON on each line. */
  z.object({
    kind: z.literal('history-text'),
    text: z.string().max(maxAccessTextLength),
    dropped: count,
  }),
  z.object({ kind: z.literal('tap-report'), id: count, report: tapReportSchema }),
  /** The verdict is null if the ingress has no such list. */
  z.object({ kind: z.literal('ban-verdict'), id: count, verdict: z.enum(banVerdicts).nullable() }),
  /** The ingress serves everything that it inherited, so its predecessors can retire. */
  z.object({ kind: z.literal('taken-over') }),
  /** Every worker thread uses the route table of this version. */
  z.object({ kind: z.literal('applied'), version: count }),
  /** Every worker thread uses the edge's credentials of this version. */
  z.object({ kind: z.literal('edge-credentials-applied'), version: count }),
  /** All ports (`80`, `53/udp`) that cannot be opened now. The preceding `bind-states` has the reasons. */
  z.object({
    kind: z.literal('port-conflicts'),
    ports: z.array(reportedText).max(maxReportedPorts).readonly(),
  }),
  /** The state of every bind address. It is sent within a second of a change. */
  z.object({ kind: z.literal('bind-states'), states: z.array(bindState).readonly() }),
  /** Whether the peer's data path is reachable. */
  z.object({
    kind: z.literal('peer-status'),
    node: reportedNode,
    isReachable: z.boolean(),
    /** The relay, if it is reachable only by a detour. For a call-back, that is this node. */
    relay: reportedNode.exactOptional(),
    /** Connections to the peer use `smallSegmentBytes`. */
    hasSmallSegments: z.boolean().exactOptional(),
  }),
  /** The token to present at a relay's data path port, in hexadecimal. Null if there is no relay. */
  z.object({
    kind: z.literal('detour-grant'),
    id: count,
    grant: z.object({ relay: reportedNode, token: z.string().regex(/^[0-9a-f]{32}$/) }).nullable(),
  }),
  /** The open connections of a draining task. First sent once no node routes to it any more. */
  z.object({ kind: z.literal('open-connections'), task: z.string(), open: count }),
  /**
   * The periodic report of the ingress's counters, as a `CountsDelta` against the last report on this
   * connection. `log` has the JSON lines that the ingress logged since the last message, if any.
   */
  z.object({
    kind: z.literal('counters'),
    counts: ingressCountsSchema,
    kept: z.partialRecord(z.enum(seriesLists), keptRanges).exactOptional(),
    log: z.array(z.string()).readonly().exactOptional(),
  }),
  /** A client waits for a service that may be asleep. It is repeated while one does. */
  z.object({ kind: z.literal('wake'), serviceId: z.string().max(64) }),
  /** The ingress has stopped accepting and exits soon. Unless the daemon asked, a signal did. */
  z.object({ kind: z.literal('stopping') }),
  /** A warning that the ingress has already logged, with `facts` as its fields. */
  z.object({
    kind: z.literal('warning'),
    message: z.string(),
    facts: z.record(z.string(), z.union([z.string(), z.number(), z.boolean()])),
  }),
])
