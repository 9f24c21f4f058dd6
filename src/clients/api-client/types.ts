// The API's responses, as far as its clients read them. Specs are the types of `src/model`.
import type {
  IpamConfig,
  JobStatus,
  NetworkAddress,
  NetworkSpec,
  NodeDescription,
  NodeSpec,
  PortConfig,
  ServiceSpec,
  Task,
  UpdateStatus,
} from '#model/docker.ts'
import type { AcmeSettings } from '#model/edge/acme-settings.ts'
import type { EdgeSettings } from '#model/edge/settings.ts'
import type { DataSpec } from '#model/secrets/data-object.ts'

type Labels = Readonly<Record<string, string>>

/** The fields that every Swarm object has. An update must name `Version.Index`. */
interface ApiObject {
  readonly ID: string
  readonly Version: { readonly Index: number }
  readonly CreatedAt: string
  readonly UpdatedAt: string
}

/** A node, from `GET /nodes`. */
export interface ApiNode extends ApiObject {
  readonly Spec: NodeSpec
  readonly Description: {
    readonly Hostname: string
    readonly Platform: { readonly Architecture: string; readonly OS: string }
    readonly Resources?: Partial<NodeDescription['Resources']>
    readonly Engine?: { readonly EngineVersion?: string; readonly Labels?: Labels }
    readonly Runtime?: string
  }
  readonly Status: { readonly State: string; readonly Message?: string; readonly Addr: string }
  readonly ManagerStatus?: {
    readonly Leader?: boolean
    readonly Reachability: string
    readonly Addr: string
  }
  readonly Mesh?: {
    /** Published ports that the node could not bind, with the reason. */
    readonly PortConflicts?: Readonly<Record<string, string>>
    /** Why the node takes no tasks with overlay networks. */
    readonly NetworkError?: string
    /** Why the node takes no tasks with secrets or configs. */
    readonly SecretsError?: string
    /** The address of its published ports; absent if they listen on all addresses. */
    readonly PublishAddr?: string
    /** Whether the responding node can reach it over TCP only. */
    readonly UdpBlocked?: boolean
    /** The I/O engine that its ingress uses, and the reason. */
    readonly IngressEngine?: string
  }
}

/** The published ports of one node. */
export interface ApiIngress {
  readonly NodeID: string
  readonly NodeName: string
  /** Why its ports are unknown. Absent if the node reported them. */
  readonly Error?: string
  readonly Ports: readonly ApiIngressPort[]
  /** Absent unless the node's edge has had a request. */
  readonly Routes?: readonly ApiRouteTraffic[]
}

/** The requests of one route of the edge on one node, since its ingress started. */
export interface ApiRouteTraffic {
  readonly Name: string
  readonly Requests: number
  readonly InFlight: number
  readonly Retries: number
  /** By the first digit of the status, from 1xx to 5xx. */
  readonly Responses: readonly number[]
  /** The total time from request heads to response heads. */
  readonly LatencySumMs: number
}

/** One published port on one node. */
export interface ApiIngressPort {
  readonly Port: number
  readonly Protocol: string
  readonly Mode: string
  /** Where tasks find the client's address; see `ClientAddressMode`. Absent if no task runs. */
  readonly ClientAddress?: string
  readonly ServiceID: string
  readonly ServiceName: string
  /** The addresses on which the port is bound. */
  readonly Listening: readonly string[]
  /** Whether it is bound on all requested addresses that the node has. */
  readonly Bound: boolean
  /** The number of tasks that can receive traffic. */
  readonly Tasks: number
  readonly Warnings: readonly string[]
}

/** A service, from `GET /services`. */
export interface ApiService extends ApiObject {
  readonly Spec: ServiceSpec
  readonly Endpoint?: {
    readonly Ports?: readonly PortConfig[]
    readonly VirtualIPs?: readonly NetworkAddress[]
  }
  readonly UpdateStatus?: UpdateStatus
  readonly JobStatus?: JobStatus
  readonly ServiceStatus?: {
    readonly RunningTasks: number
    readonly DesiredTasks: number
    readonly CompletedTasks?: number
  }
}

/** A task, from `GET /tasks`. */
export type ApiTask = ApiObject &
  Pick<
    Task,
    | 'ServiceID'
    | 'ServiceName'
    | 'Slot'
    | 'NodeID'
    | 'Spec'
    | 'Status'
    | 'JobIteration'
    | 'Restarts'
  > & { readonly DesiredState: Task['DesiredState'] | 'complete' }

/** A network, from `GET /networks`: an overlay (scope `swarm`), or one of the node's engine. */
export interface ApiNetwork {
  readonly Id: string
  readonly Name: string
  readonly Created: string
  readonly Driver: string
  readonly Scope: string
  readonly EnableIPv6?: boolean
  readonly Internal?: boolean
  readonly Attachable?: boolean
  readonly Ingress?: boolean
  readonly IPAM?: { readonly Config?: readonly IpamConfig[] | null }
  readonly Options?: Labels | null
  readonly Labels?: Labels | null
}

/** The body of `POST /networks/create`. A driver other than `overlay` goes to the node's engine. */
export interface NetworkCreateBody extends NetworkSpec {
  readonly Driver: string
  readonly Scope?: string
  readonly EnableIPv6?: boolean
  readonly ConfigOnly?: boolean
}

/** The settings of a container on a network that it is connected to. */
export interface ConnectOptions {
  readonly Aliases?: readonly string[]
  readonly IPAMConfig?: { readonly IPv4Address: string }
  readonly DriverOpts?: Labels
}

/** The response of `GET /info`. */
export interface ApiInfo {
  readonly ID: string
  readonly Name: string
  readonly ServerVersion: string
  readonly Containers: number
  readonly ContainersRunning: number
  readonly NCPU: number
  readonly MemTotal: number
  readonly OperatingSystem: string
  readonly Architecture: string
  readonly Warnings?: readonly string[] | null
  readonly Swarm: {
    readonly NodeID: string
    readonly NodeAddr: string
    readonly LocalNodeState: string
    readonly ControlAvailable: boolean
    readonly Nodes: number
    readonly Managers: number
    readonly RemoteManagers: readonly { readonly NodeID: string; readonly Addr: string }[]
    readonly Cluster?: { readonly ID: string }
  }
  readonly Mesh?: {
    readonly Leader: string | null
    readonly Runtime: string
    readonly Version: string
    readonly Tasks: number
    readonly TasksRunning: number
  }
}

/** The cluster object, from `GET /swarm`. */
export interface ApiSwarm extends ApiObject {
  readonly Spec: Readonly<Record<string, unknown>> & {
    readonly Labels?: Labels
    readonly CAConfig?: { readonly ForceRotate?: number }
    readonly EncryptionConfig?: { readonly AutoLockManagers: boolean }
  }
  readonly TLSInfo: { readonly TrustRoot: string }
  readonly RootRotationInProgress: boolean
  readonly JoinTokens: { readonly Worker: string; readonly Manager: string }
}

/** Why tasks of a service are pending: one line per scheduling filter, and a suggestion. */
export interface ApiExplanation {
  readonly Lines: readonly string[]
  readonly Hint: string
}

/** An image's digest and platforms, according to its registry. */
export interface ImageDistribution {
  readonly Descriptor: { readonly digest: string }
  readonly Platforms: readonly { readonly architecture?: string; readonly os?: string }[] | null
}

/** Docker's `filters` parameter. An object must match every key, and any one value of each key. */
export type ListFilters = Readonly<Record<string, readonly string[]>>

/** The service or task whose logs are read. */
export interface LogSubject {
  readonly kind: 'service' | 'task'
  readonly id: string
}

/** The options of a log request. Times are Unix seconds or RFC 3339. */
export interface LogOptions {
  readonly follow: boolean
  readonly timestamps: boolean
  readonly details: boolean
  readonly tail?: string | undefined
  readonly since?: string | undefined
  readonly until?: string | undefined
}

/** The options of an event stream. Times are Unix seconds or RFC 3339. */
export interface EventOptions {
  readonly since?: string | undefined
  readonly until?: string | undefined
  readonly filters?: ListFilters
}

/** An event of the cluster or of the node's engine. */
export interface ApiEvent {
  readonly Type: string
  readonly Action: string
  readonly Actor: { readonly ID: string; readonly Attributes: Labels }
  readonly scope: string
  readonly time: number
  readonly timeNano: number
}

/** The numbers of objects that a restore changed. */
export interface RestoreResult {
  readonly Created: number
  readonly Updated: number
  readonly Removed: number
  /** Names of nodes that are in the snapshot and not in the cluster. */
  readonly MissingNodes: readonly string[]
}

/** The response to an accepted change. */
export interface WriteResult {
  readonly Warnings?: readonly string[] | null
}

/** A version of a secret or config. A secret has no `Spec.Data`. */
export interface ApiData extends ApiObject {
  readonly Spec: DataSpec
  /** `Revision` is the version number, from 1. */
  readonly Mesh?: { readonly Revision: number }
}

/** The options of `MeshClient.putData`. */
export interface PutDataOptions {
  /** Only reports what would happen. */
  readonly isDryRun?: boolean
  /** The names of services that the caller updates itself. */
  readonly skipServices?: readonly string[]
}

/** What `MeshClient.putData` did, or would do. */
export interface PutDataResult {
  /** The id of the current version. Empty if a dry run would create it. */
  readonly ID: string
  readonly Name: string
  readonly Revision: number
  readonly Outcome: 'created' | 'rotated' | 'relabelled' | 'unchanged'
  /** The names of the services that were updated to the current version. */
  readonly Services: readonly string[]
  /** One message for each service that could not be updated. */
  readonly Errors: readonly string[]
}

/** The body of `POST /mesh/edge`. `EntryPoints` and `Acme` are merged into the current ones. */
export type EdgeChange = Partial<Omit<EdgeSettings, 'Acme'>> & {
  /** `Enabled: false` turns ACME off. `Removed` names fields. */
  readonly Acme?: AcmeSettings & {
    readonly Enabled?: boolean
    readonly Removed?: readonly string[]
  }
  readonly RemovedEntryPoints?: readonly string[]
}

/** The body of `POST /mesh/certificates`. */
export interface NewCertificate {
  readonly ChainPem: string
  readonly KeyPem: string
  /** The default is `own`. An `imported` certificate is renewed by ACME. */
  readonly Source?: 'own' | 'imported'
  readonly IsDefault?: boolean
}

/** The response of `POST /mesh/edge`. */
export interface EdgeResult {
  readonly Settings: EdgeSettings
  readonly Warnings: readonly string[]
}

/** An entry of `GET /mesh/routes`. Without a `Name`, it holds only problems of a service. */
export interface ApiRouter {
  readonly Name?: string
  readonly ServiceID: string
  readonly ServiceName: string
  readonly Protocol?: 'http' | 'tcp' | 'udp'
  readonly Rule?: string
  readonly Priority?: number
  readonly EntryPoints?: readonly string[]
  /** `default`: on `websecure` only. `redirect`: on `websecure`, with a redirect from `web`. */
  readonly TLS?: 'none' | 'default' | 'terminate' | 'passthrough' | 'redirect'
  readonly Middlewares?: readonly string[]
  /** `SERVICE:PORT`. */
  readonly Targets?: readonly string[]
  /** The number of tasks that accept connections. */
  readonly Tasks?: number
  /** `closed`: it answers 503. `off`: it is not served. */
  readonly State?: 'active' | 'closed' | 'off'
  readonly Problems: readonly string[]
}

/** The response of `GET /version`. */
export interface ApiVersion {
  readonly ApiVersion: string
  readonly MinAPIVersion: string
  readonly Os: string
  readonly Arch: string
  readonly Components: readonly { readonly Name: string; readonly Version: string }[]
}
