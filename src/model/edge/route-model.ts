// The edge's route model. `mesh.route` and Traefik's labels both compile to it. It travels in the
// route table as JSON, so all field names are wire names.
import type { Middleware } from './middleware.ts'

/** The entry points and routes of the edge. It changes with labels and settings, not with tasks. */
export interface EdgeRoutes {
  readonly entryPoints: readonly EntryPoint[]
  /**
   * The routes of each protocol. Each list is in order of precedence: the first route that matches
   * is used.
   */
  readonly http: readonly HttpRoute[]
  readonly tcp: readonly TcpRoute[]
  readonly udp: readonly UdpRoute[]
  /**
   * The TLS options of the dynamic file. The entry named `default` applies to routes that name
   * none.
   */
  readonly tlsOptions?: readonly NamedTlsOptions[]
  /** The format of each node's access log file. Absent: there is none. */
  readonly accessLog?: AccessLogFormat
  /**
   * The hosts that the edge serves itself, and does not pass to the fallback. Present if an entry
   * point has a `fallback`.
   */
  readonly ownHosts?: readonly string[]
}

/** Traefik's `accessLog.format`. */
export type AccessLogFormat = 'common' | 'json'

/** What a client's handshake must meet. */
export interface HandshakeOptions {
  readonly isTls13Only: boolean
  /** The handshake fails unless a certificate has its server name. The default certificate does not count. */
  readonly isSniStrict?: true
  /** The protocols that ALPN may select, the preferred one first. Absent: HTTP/2 comes first. */
  readonly alpnProtocols?: readonly string[]
  /**
   * What the handshake asks of the client's certificate. Absent: the client is not asked for a
   * certificate.
   */
  readonly clientAuth?: {
    /** The handshake fails without a certificate. */
    readonly isRequired: boolean
    /** The handshake fails with a certificate that does not chain to one of `caPem`. */
    readonly isVerified: boolean
    /** The certificates of the accepted CAs, whose names the client gets. It may be empty. */
    readonly caPem: string
  }
}

/** An entry of Traefik's `tls.options`. */
export interface NamedTlsOptions extends HandshakeOptions {
  readonly name: string
}

/** TLS options that no client meets. They take the place of options that cannot be built. */
export const closedHandshake: HandshakeOptions = {
  isTls13Only: false,
  clientAuth: { isRequired: true, isVerified: true, caPem: '' },
}

/** A port that the edge opens on every node. */
export interface EntryPoint {
  readonly name: string
  readonly protocol: 'tcp' | 'udp'
  readonly port: number
  /** Redirects every cleartext request to HTTPS on this port, ahead of all routes. */
  readonly redirectToHttpsPort?: number
  /** Answers `/ping` ahead of all routes. Otherwise it does so only if no route matches. */
  readonly ownsPing?: boolean
  /** What happens to a request header whose name has punctuation other than `-`. Absent: it passes. */
  readonly ambiguousHeaders?: 'delete' | 'reject'
  /**
   * The routes to the Swarm's Traefik. They take all hosts but `EdgeRoutes.ownHosts`, and the ACME
   * challenges that are not the edge's own.
   */
  readonly fallback?: { readonly cleartext: HttpRoute; readonly tls: TcpRoute }
  /** Present for a private entry point. */
  readonly privacy?: EntryPointPrivacy
}

/** Whom a private entry point admits, and what else they get. */
export interface EntryPointPrivacy {
  /** Its addresses, subnets and interfaces; see `admittedRangesOf`. */
  readonly listen: readonly string[]
  /** The name of the public entry point on its port, whose sites its clients get too. */
  readonly publicEntryPoint?: string
}

interface RouteBase {
  /** The route's name in logs and metrics. It is unique among the routes of its protocol. */
  readonly name: string
  /** Names of `EdgeRoutes.entryPoints`, with aliases resolved. */
  readonly entryPoints: readonly string[]
  /** The name of one of `EdgeRoutes.tlsOptions`. It applies where the edge terminates TLS. */
  readonly tlsOptions?: string
}

/** Routes HTTP requests. */
export interface HttpRoute extends RouteBase {
  readonly matcher: Matcher
  /** True: only requests over TLS match. False: only cleartext requests do. */
  readonly isTls: boolean
  /**
   * The route's middlewares, in the order in which a request passes them. Chains and references are
   * resolved.
   */
  readonly middlewares: readonly Middleware[]
  readonly action: ForwardAction | RespondAction | PingAction
  /**
   * Whether the route gets every path that its rule matches, also a path with `%2F` or `%5C` on a
   * host with a guarded path rule.
   */
  readonly allowsSeparators?: boolean
  /**
   * Whether its middlewares and its task get the path without normalization, with its empty and dot
   * segments.
   */
  readonly keepsPath?: boolean
  /** Its requests are left out of the access log. */
  readonly isUnlogged?: true
}

/** Sends the request to a task. */
export interface ForwardAction {
  readonly kind: 'forward'
  /** The key of an `EdgeUpstreamConfig`. */
  readonly upstream: string
  /**
   * Whether the task gets the client's `Host`. If false, the task gets its own address as `Host`.
   */
  readonly passesHostHeader: boolean
  readonly stickyCookie?: StickyCookie
  /** How long a request goes on looking for a task that accepts it. Default: three tasks or a second. */
  readonly waitMs?: number
  /**
   * The edge does not add the peer to X-Forwarded-For, because the upstream is a proxy that learns
   * the peer from a PROXY header and adds it.
   */
  readonly omitsPeer?: true
}

/** Answers after the middlewares, without a task: 503 for a route that could not be built, 403 for lack of TLS. */
export interface RespondAction {
  readonly kind: 'respond'
  readonly status: number
}

/** Traefik's `ping@internal`: answers 200 after the middlewares, or 503 while the node drains. */
export interface PingAction {
  readonly kind: 'ping'
}

/** The cookie that keeps a client on one task. */
export interface StickyCookie {
  readonly name: string
  /** What follows the value in `Set-Cookie`, such as `; Path=/; HttpOnly`. */
  readonly attributes: string
}

/** Restricts the HTTP connections to a task. */
export interface UpstreamConnections {
  /** HTTP/2 is not offered to a task that speaks HTTPS. */
  readonly isHttp1Only?: boolean
  /** The idle HTTP/1.1 connections that a worker keeps to each task. 0: none is reused. */
  readonly maxIdle?: number
  readonly maxIdleMs?: number
}

/** How every node checks the servers outside the cluster. One failure takes a server out. */
export interface ServerHealthCheck {
  readonly intervalMs: number
  /** Replaces `intervalMs` while the server fails. */
  readonly unhealthyIntervalMs: number
  readonly timeoutMs: number
  /** The port to check. The default is the server's port. */
  readonly port?: number
  /** The HTTP request of the check. Absent: it is enough that the server accepts a connection. */
  readonly request?: {
    readonly isTls: boolean
    readonly method: string
    readonly path: string
    readonly headers: Readonly<Record<string, string>>
    /** The expected status. 0 accepts any from 200 to 399. */
    readonly status: number
    /** A redirect to the same server is followed. */
    readonly followsRedirects?: boolean
  }
}

/** Routes TCP connections. */
export interface TcpRoute extends RouteBase {
  /**
   * The rule that selects connections. `host` and `host-regexp` see the server name of the
   * ClientHello.
   */
  readonly matcher: Matcher
  readonly tls: 'none' | 'terminate' | 'passthrough'
  /** The lists of CIDRs that admit clients. A client must be in one range of every list. */
  readonly allowLists: readonly (readonly string[])[]
  /** Traefik's `inflightconn`: the connections that one source may have on each node. */
  readonly maxConnectionsPerSource?: number
  readonly upstream: string
  /** Its rule is HostSNI(`*`), and it keeps that precedence although `matcher` leaves out some names. */
  readonly isCatchAll?: true
}

/** Routes all UDP flows of its entry points. */
export interface UdpRoute extends RouteBase {
  readonly upstream: string
}

/**
 * A parsed rule. Patterns have RE2 syntax and are not anchored. A host name is in lower case and has
 * no trailing dot; `*.a.test` matches one label, and `*` matches every name. `path-prefix` compares
 * characters, as Traefik does, and `path-segments` compares whole segments.
 */
export type Matcher =
  | { readonly kind: 'and' | 'or'; readonly operands: readonly Matcher[] }
  | { readonly kind: 'not'; readonly operand: Matcher }
  | { readonly kind: 'host'; readonly name: string }
  | { readonly kind: 'path' | 'path-prefix' | 'path-segments'; readonly path: string }
  | { readonly kind: 'host-regexp' | 'path-regexp'; readonly pattern: string }
  | { readonly kind: 'method'; readonly method: string }
  | { readonly kind: 'header' | 'query'; readonly name: string; readonly value: string }
  | {
      readonly kind: 'header-regexp' | 'query-regexp'
      readonly name: string
      readonly pattern: string
    }
  | { readonly kind: 'client-ip'; readonly range: string }
  | { readonly kind: 'alpn'; readonly protocol: string }
