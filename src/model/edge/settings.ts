// The cluster's edge settings. They are stored and served as JSON, so field names are wire names.
import type { JsonObject } from '#mesh/base/json.ts'
import type { EdgeAlias } from './aliases/alias.ts'
import type { AcmeSettings } from './acme-settings.ts'
import type { ContainerProvider } from './container-record.ts'
import type { AccessLogFormat } from './route-model.ts'

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly edge: EdgeSettings
  }
}

/** What `meshctl edge update` and `edge apply` set. It corresponds to Traefik's static settings. */
export interface EdgeSettings {
  /** Whether the edge is on. A disabled edge keeps its settings, but holds no ports. */
  readonly Enabled: boolean
  /** The ports that the edge opens. They always include `web` and `websecure`. */
  readonly EntryPoints: readonly EntryPointSettings[]
  /** Placement constraints that select the nodes that serve it. Empty or absent: all nodes. */
  readonly Constraints?: readonly string[]
  /** Services without `traefik.enable` are exposed, if they are within the edge's reach. */
  readonly ExposedByDefault: boolean
  /** The certificates of tasks are not verified, unless a servers transport asks for it. */
  readonly InsecureSkipVerify: boolean
  /** Addresses or CIDRs of proxies that may state the client's address in HTTP headers. */
  readonly Trust: readonly string[]
  /** The proxies that may send a PROXY header. Empty or absent: none. */
  readonly ProxyProtocolTrust?: readonly string[]
  /** Every request goes to the node's access log file in this format. Empty or absent: there is no file. */
  readonly AccessLogFormat?: AccessLogFormat | ''
  /** The nodes write no failed or slow request to their disks. It applies while the edge is off too. */
  readonly ForgetsRequests?: boolean
  /** The timeouts and size limits that differ from the defaults, such as `body-timeout: 2h`. */
  readonly Limits?: Readonly<Record<string, string>>
  /** The network to dial from, for services without `traefik.swarm.network`. Empty or absent: none. */
  readonly Network?: string
  /** What the imported Traefik could dial. Absent without an import. */
  readonly TraefikReach?: TraefikReach
  /** The targets of `--reach-add`: names of networks, `localhost[:PORT]` or `unlimited`. */
  readonly Reach?: readonly string[]
  /** The entry point that answers `/ping` ahead of its routes. Empty or absent: none. */
  readonly PingEntryPoint?: string
  /** The nodes whose stand-alone containers get routes. Only an admin changes them. */
  readonly Containers?: readonly ContainerProvider[]
  /**
   * The names and addresses at which containers reach the edge. Absent until the first alias or
   * internal entry point. An empty list tells the nodes that there may be something to remove.
   */
  readonly Aliases?: readonly EdgeAlias[]
  /** How certificates are ordered. Absent while ACME is off. Workers do not get it. */
  readonly Acme?: AcmeSettings
  /** A document in Traefik's dynamic file format, which defines the `NAME@file` objects. */
  readonly Dynamic?: JsonObject
  /** The file or folder that `edge apply --watch` has found broken since `Dynamic` was set. Empty or absent: none. */
  readonly UnappliedPath?: string
  /** Where the imported Traefik read `Dynamic`. Null or absent: it followed no files, or a person has applied others. */
  readonly FileSource?: FileSource | null
  /**
   * The defaults that routers inherit, by the name of their entry point. Absent if no entry point
   * has any.
   */
  readonly EntryPointDefaults?: Readonly<Record<string, EntryPointDefaults>>
  /**
   * The Go template for the rule of a router that has none, as Traefik's `defaultRule`. Empty or
   * absent: the service's name is the host.
   */
  readonly DefaultRule?: string
  /**
   * The expression on labels that selects the exposed services, from the `constraints` of an
   * imported Traefik. The `traefik.*` labels of other services have no effect.
   */
  readonly ServiceConstraints?: string
  /**
   * The syntax in which rules are read by default. `v3` after the import of a Traefik 3: a v2 rule
   * needs `ruleSyntax=v2`. Empty or absent: both work.
   */
  readonly RuleSyntax?: 'v3' | ''
  /** The labels of an imported Traefik itself. Its routers and middlewares stay after it is removed. */
  readonly TraefikLabels?: Readonly<Record<string, string>>
  /** The lines of the files that labels name in `basicauth.usersfile`, by path, as the last import read them. */
  readonly UsersFiles?: Readonly<Record<string, readonly string[]>>
  /** A digest of each setting as the last import found it in Traefik; see `mergeImport`. */
  readonly ImportDigests?: Readonly<Record<string, string>>
  /** The Traefik container whose place the edge takes. `edge import --switch` sets it. */
  readonly Switch?: TraefikSwitch | null
  /**
   * The Swarm's Traefik, which gets the hosts that the edge does not serve. `meshctl swarm import` sets
   * it while the edge stands in front of that Traefik.
   */
  readonly Fallback?: EdgeFallback | null
}

/** Where an imported Traefik ran, which limits the targets of its labels and files. */
export interface TraefikReach {
  /** Traefik's own names of its entry points. It skipped any other name in a router. */
  readonly EntryPoints?: readonly string[]
  /** The names of its networks. `host` is the host's network. */
  readonly Networks: readonly string[]
  /** The id of its container, whose labels count only through their copy in `TraefikLabels`. */
  readonly Container?: string
  /** Whether it routed to stand-alone containers, and to services. */
  readonly Providers: readonly ('docker' | 'swarm')[]
  /** The subnets of its engine's other bridge networks, at the time of the import. */
  readonly OtherBridges: readonly {
    readonly Name: string
    readonly Subnet: string
    readonly Gateway: string
  }[]
  /** Absent unless its `extra_hosts` had `host.docker.internal`. */
  readonly DockerHost?: DockerHost
}

/** The name by which a container usually knows its machine. */
export const dockerHostName = 'host.docker.internal'

/** What `host.docker.internal` has meant to the imported Traefik. */
export interface DockerHost {
  readonly Address: string
  /** The id of Traefik's node, if the address is that of a bridge there. Other nodes dial the node's own address. */
  readonly Node?: string
}

/** What `edge apply --watch` needs to read the dynamic files as Traefik did, also after its container is gone. */
export interface FileSource {
  /** The id of the node that has the files. */
  readonly Node: string
  /** The file or folder, as a path in the container. */
  readonly Path: string
  readonly WorkingDirectory: string
  /** The paths on the node, by their paths in the container. */
  readonly Mounts: Readonly<Record<string, string>>
  /** The variables that the files' templates name. They are as secret as `Dynamic`, which has their values too. */
  readonly Env: Readonly<Record<string, string>>
}

/** The command that starts the package's watcher of a `FileSource`. */
export const startWatcherCommand = 'systemctl enable --now meshd-routes'

/** The time between two heartbeats of `edge apply --watch`. */
export const watcherHeartbeatMs = 5000

/** What `edge import --back` needs to undo a switch. It is stored before Traefik is changed. */
export interface TraefikSwitch {
  readonly Phase: 'switching' | 'done' | 'returning'
  /** The id of Traefik's node. */
  readonly Node: string
  /** The container's name, which stays when Compose creates it again. */
  readonly Container: string
  /** Its name in its Compose project. */
  readonly ComposeService?: string
  /** Its restart policy before the switch. */
  readonly RestartPolicy: { readonly Name: string; readonly MaximumRetryCount: number }
  /** The names of the sites that the switch has opened. The way back closes them again. */
  readonly OpenedSites?: readonly string[]
}

/** The bounds of `TraefikSwitch.OpenedSites`. */
export const openedSiteLimits = { maxCount: 200, maxLength: 300 } as const

/** The Traefik that gets every host which no service of the cluster has. */
export interface EdgeFallback {
  /** The nodes on which Traefik runs, by id and IP address. */
  readonly Servers: readonly { readonly Node: string; readonly Address: string }[]
  /** Traefik's port on those nodes, by the name of the edge's entry point. */
  readonly Ports: Readonly<Record<string, number>>
  /**
   * The ids of the nodes whose PROXY header Traefik trusts. Its guards would take any other node
   * for the client.
   */
  readonly Nodes: readonly string[]
  /**
   * The names of the services that are moving between the Swarm and this cluster. Their hosts go to
   * Traefik too.
   */
  readonly Services: readonly string[]
  /** Traefik is about to stop, and gets no new clients. Its ports stay closed to outsiders. */
  readonly IsDraining?: boolean
}

/** What the HTTP routers of an entry point get from it. A stored field is never empty or false. */
export interface EntryPointDefaults {
  /** Another name by which routers may refer to the entry point. */
  readonly OtherName?: string
  /**
   * Marks a default entry point. Routers that name no entry point are served only on the marked
   * entry points.
   */
  readonly AsDefault?: boolean
  /**
   * The middlewares that run before a router's own. A reference without `@PROVIDER` is looked up in
   * the router's provider.
   */
  readonly Middlewares?: readonly string[]
  /** Routers without a `tls` of their own use TLS. The next two fields imply it. */
  readonly Tls?: boolean
  /** The name of TLS options in the dynamic file, for the routers without a `tls` of their own. */
  readonly TlsOptions?: string
  /**
   * The names to certify, such as `*.example.com`, in place of the hosts of the routers that
   * inherit TLS.
   */
  readonly Domains?: readonly string[]
  /** Redirects all cleartext requests to HTTPS, on the port of this entry point or on `:PORT`. */
  readonly RedirectTo?: string
  /** Deletes the request headers whose names have punctuation other than `-`, or rejects their request. */
  readonly AmbiguousHeaders?: 'delete' | 'reject' | ''
}

/** Returns the defaults of the entry point with this name. */
export const defaultsOf = (
  { EntryPointDefaults: all = {} }: EdgeSettings,
  name: string,
): EntryPointDefaults => (Object.hasOwn(all, name) && all[name]) || {}

/** Resolves the name by which a router refers to an entry point. */
export const entryPointNamed = (settings: EdgeSettings, name: string): string =>
  settings.EntryPoints.find(({ Name }) => defaultsOf(settings, Name).OtherName === name)?.Name ??
  canonicalEntryPoint(name)

/**
 * Merges a change into the entry points' defaults, field by field. It drops empty fields and the
 * defaults of removed entry points.
 *
 * @param names - The entry points after the change.
 */
export function mergeDefaults(
  current: EdgeSettings,
  change: Readonly<Record<string, EntryPointDefaults>>,
  names: readonly string[],
): Pick<EdgeSettings, 'EntryPointDefaults'> {
  const changed = new Map(
    Object.entries(change).map(([name, to]) => [canonicalEntryPoint(name), to]),
  )
  const merged = names.flatMap((name) => {
    const fields = Object.entries({ ...defaultsOf(current, name), ...changed.get(name) }).filter(
      ([, value]) => value === true || (value !== false && value.length > 0),
    )
    return fields.length === 0 ? [] : [[name, Object.fromEntries(fields)] as const]
  })
  return merged.length === 0 ? {} : { EntryPointDefaults: Object.fromEntries(merged) }
}

/**
 * Lists the ranges of the proxies that may state a client's address, in an HTTP header or a PROXY
 * header.
 */
export const trustedRangesOf = ({
  Trust = [],
  ProxyProtocolTrust = [],
}: Pick<Partial<EdgeSettings>, 'Trust' | 'ProxyProtocolTrust'>): string[] => [
  ...new Set([...Trust, ...ProxyProtocolTrust]),
]

/** Whether `edge import` has run. Only that command sets `RuleSyntax`, and it always does, if only to `''`. */
export const hasImportedTraefik = (settings: EdgeSettings): boolean =>
  settings.RuleSyntax !== undefined

/** A port that the edge opens on each of its nodes. */
export interface EntryPointSettings {
  readonly Name: string
  readonly Protocol: 'tcp' | 'udp'
  readonly Port: number
  /** It is open only at the edge's aliases, like a port of Traefik that was not published. */
  readonly IsInternal?: true
  /**
   * It is open only on these addresses, subnets and interfaces of a node, and may share its port with
   * other entry points. See `isPrivateEntryPoint`.
   */
  readonly Listen?: readonly string[]
}

/** Lists the entry points that are open at the nodes' own addresses. */
export const publicEntryPointsOf = ({
  EntryPoints,
}: Pick<EdgeSettings, 'EntryPoints'>): EntryPointSettings[] =>
  EntryPoints.filter(({ IsInternal }) => !IsInternal)

/** Formats an entry point's port as `--entrypoint-add` takes it, such as `80/tcp/internal` or `wg0:443/tcp`. */
export function formatEntryPort({
  Port,
  Protocol,
  IsInternal,
  Listen,
}: EntryPointSettings): string {
  const places = Listen?.map((item) => (item.includes(':') ? `[${item}]` : item))
  return `${places ? `${places.join('+')}:` : ''}${Port}/${Protocol}${IsInternal ? '/internal' : ''}`
}

/** Returns the entry point with this name. */
export const findEntryPoint = (
  { EntryPoints }: Pick<EdgeSettings, 'EntryPoints'>,
  name: string,
): EntryPointSettings | undefined => EntryPoints.find(({ Name }) => Name === name)

/** The entry point for cleartext HTTP. */
export const httpEntryPoint = 'web'
/** The entry point for HTTPS. */
export const httpsEntryPoint = 'websecure'

const aliases: ReadonlyMap<string, string> = new Map([
  ['http', httpEntryPoint],
  ['https', httpsEntryPoint],
])

/** Maps `http` and `https` to `web` and `websecure`. Other names are returned unchanged. */
export const canonicalEntryPoint = (name: string): string => aliases.get(name) ?? name

/** Whether the name is `web` or `websecure`, which always exist. */
export const isBuiltInEntryPoint = (name: string): boolean =>
  name === httpEntryPoint || name === httpsEntryPoint

/** The settings of a cluster whose edge was never enabled. */
export const defaultEdgeSettings: EdgeSettings = {
  Enabled: false,
  EntryPoints: [
    { Name: httpEntryPoint, Protocol: 'tcp', Port: 80 },
    { Name: httpsEntryPoint, Protocol: 'tcp', Port: 443 },
  ],
  ExposedByDefault: false,
  InsecureSkipVerify: false,
  Trust: [],
}

/** The port of `websecure`, to which redirects lead. */
export const httpsPortOf = ({ EntryPoints }: EdgeSettings): number =>
  EntryPoints.find(({ Name }) => Name === httpsEntryPoint)?.Port ?? 443
