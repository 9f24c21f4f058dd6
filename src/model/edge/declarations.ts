// What the labels of one service declare, before names are resolved across services.
import type { HostPort } from '#mesh/base/host-port.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Middleware } from './middleware.ts'
import type {
  Matcher,
  NamedTlsOptions,
  ServerHealthCheck,
  StickyCookie,
  UpstreamConnections,
} from './route-model.ts'

/** Routers, backends and middlewares have one namespace for each of these. */
export type RouteProtocol = 'http' | 'tcp' | 'udp'

/** The declarations of one service, or of the dynamic file. */
export interface Declarations {
  readonly routers: readonly RouterDeclaration[]
  readonly backends: readonly BackendDeclaration[]
  readonly middlewares: readonly MiddlewareDeclaration[]
  /** Sentences for the operator. They never hold a password hash. */
  readonly problems: readonly string[]
  /** Present for Traefik's labels. */
  readonly ruleFields?: RuleFields | undefined
}

/** What the template of the default rule can read, by Traefik's names. */
export interface RuleFields {
  readonly Name: string
  readonly ContainerName: string
  readonly Labels: Readonly<Record<string, string>>
}

/** The declarations of a service without labels. */
export const noDeclarations: Declarations = {
  routers: [],
  backends: [],
  middlewares: [],
  problems: [],
}

/** A Traefik router, or one entry of `mesh.route`. */
export interface RouterDeclaration {
  readonly protocol: RouteProtocol
  readonly name: string
  /** As the user wrote it. */
  readonly rule: string
  /** Null if the rule is invalid. A UDP router matches everything. */
  readonly matcher: Matcher | null
  /** Present if Traefik 3 reads the rule differently, and null if it refuses the rule. */
  readonly matcherInV3?: Matcher | null
  readonly priority: number
  /** Empty means all. */
  readonly entryPoints: readonly string[]
  /** `redirect` terminates TLS on `websecure`, and redirects there from `web`. */
  readonly tls: 'none' | 'terminate' | 'passthrough' | 'redirect'
  /** The names of `tls.domains`. If empty, certificates are for the names of the rule. */
  readonly domains: readonly string[]
  /** The name of `tls.options` in the dynamic file. */
  readonly tlsOptions?: string
  /** `observability.accessLogs=false`. */
  readonly isUnlogged?: true
  /** References such as `auth` or `auth@file`. */
  readonly middlewares: readonly string[]
  /** A reference to a backend of any service. */
  readonly backend: string
  /** Why the router must not forward. */
  readonly problem?: string
  /** A problem with which the router is still served. */
  readonly warning?: string
  /** Its labels give no rule. */
  readonly hasDefaultRule?: true
  /** The router as its labels declare it, if the edge's defaults have been applied. */
  readonly declared?: RouterDeclaration
}

/** A port of a service's tasks and how to speak to it. Traefik calls it a service. */
export interface BackendDeclaration {
  readonly protocol: RouteProtocol
  readonly name: string
  readonly port: number
  readonly scheme: 'http' | 'https' | 'h2c'
  readonly passesHostHeader: boolean
  readonly stickyCookie?: StickyCookie
  /** From `strategy`. Default: power of two choices. */
  readonly balance?: 'round-robin' | 'source-hash'
  /** `server.weight=0`: the tasks of the declaring service get no requests. */
  readonly isIdle?: true
  /** A reference to a servers transport of the dynamic file. */
  readonly transport?: string
  readonly proxyProtocol?: 'v1' | 'v2'
  /** Only in the dynamic file, where `port` is that of the first. Host names are in lower case. */
  readonly servers?: readonly HostPort[]
  readonly healthCheck?: ServerHealthCheck
}

/** A named middleware. */
export interface MiddlewareDeclaration {
  readonly protocol: RouteProtocol
  readonly name: string
  readonly definition: MiddlewareDefinition
}

/** One Traefik middleware may need several steps of the route model, or none. */
export type MiddlewareDefinition =
  | { readonly kind: 'steps'; readonly steps: readonly Middleware[] }
  | { readonly kind: 'chain'; readonly references: readonly string[] }
  | { readonly kind: 'invalid'; readonly problem: string }

/** Traefik's `serversTransport`: how the ingress connects to tasks. */
export interface ServersTransport {
  readonly skipsVerification: boolean
  readonly serverName?: string
  readonly caPem?: string
  readonly connectTimeoutMs?: number
  readonly responseTimeoutMs?: number
  /** Absent if none of its options is set. */
  readonly connections?: UpstreamConnections
}

/** The objects of the dynamic file. */
export interface FileDeclarations {
  /** The names of these, and the references in them, end with their provider, such as `@file`. */
  readonly routers: readonly RouterDeclaration[]
  readonly backends: readonly BackendDeclaration[]
  readonly middlewares: readonly MiddlewareDeclaration[]
  readonly transports: ReadonlyMap<string, ServersTransport>
  /** By name. Those whose `clientAuth` cannot be built are left out, or for `default` closed. */
  readonly tlsOptions: ReadonlyMap<string, NamedTlsOptions>
  /** Objects that cannot be built. */
  readonly errors: readonly string[]
  /** Sections and options that have no effect. */
  readonly warnings: readonly string[]
}

/** A stand-alone container. */
export interface EdgeContainer {
  readonly node: NodeId
  readonly shortId: string
  readonly name: string
  /** The replicas of a Compose service have the same. */
  readonly defaultName: string
}

/** A service or a stand-alone container, as far as the edge reads it. */
export interface EdgeService {
  readonly id: string
  readonly name: string
  readonly container?: EdgeContainer
  /** The stack that it belongs to, or an empty string. */
  readonly stack: string
  /** The ids or names of its networks. */
  readonly networks: readonly string[]
  /** Its aliases on them. */
  readonly aliases: readonly string[]
  /** Its tasks share their ports with the ingress. */
  readonly isOnHostNetwork: boolean
  /** The TCP ports of its tasks that it publishes. */
  readonly publishedTargets: readonly number[]
  /** `traefik.enable`, or null without that label. */
  readonly isEnabled: boolean | null
  /** It has labels of Traefik v2 or v3 that declare something. */
  readonly hasTraefikLabels: boolean
  /** Its position in the order of creation; see `ServiceRouting`. */
  readonly order: number
  /** The fingerprints of the declarations that the rules between stacks leave as they are. */
  readonly kept: ReadonlySet<number>
  /** From `mesh.route.share-with`: names of stacks and services, or `*`. */
  readonly sharedWith: readonly string[]
  /** From `mesh.route.escaped-separators`. */
  readonly allowsSeparators: boolean
  /** From `mesh.route.sanitize-path=false`. */
  readonly keepsPath: boolean
  /** From `mesh.route`. */
  readonly mesh: Declarations
  /** From the `traefik.*` labels. They apply only if the service is exposed. */
  readonly traefik: Declarations
}

/** Stands for the dynamic file where a router needs a service. */
export const fileOwner: EdgeService = {
  id: '',
  name: 'dynamic file',
  stack: '',
  networks: [],
  aliases: [],
  isOnHostNetwork: false,
  publishedTargets: [],
  isEnabled: true,
  hasTraefikLabels: false,
  order: 0,
  kept: new Set(),
  sharedWith: [],
  allowsSeparators: false,
  keepsPath: false,
  mesh: noDeclarations,
  traefik: noDeclarations,
}

/** Compares two declarations. The parser writes fields in a fixed order. */
export const isSameDeclaration = (left: object, right: object): boolean =>
  left === right || JSON.stringify(left) === JSON.stringify(right)

/** Whether two lists hold the same objects in the same order. */
export const hasSameItems = <Item>(left: readonly Item[], right: readonly Item[]): boolean =>
  left.length === right.length && left.every((item, at) => item === right[at])
