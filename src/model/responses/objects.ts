// Docker's objects as the API renders them: the stored body, with live state and without credentials.
import type {
  DesiredState,
  IpamConfig,
  NetworkIsolation,
  Node,
  Service,
  Task,
  TlsInfo,
} from '../docker.ts'
import type { EngineGuards } from '../engine-guards.ts'
import type { DataSpec } from '../secrets/data-object.ts'
import type { ApiTraffic } from './traffic.ts'
import type { ResponseWarnings } from '../warnings.ts'
import type { Remedy } from '../remedies.ts'

type Labels = Readonly<Record<string, string>>

/** The fields that every Swarm object has. An update must name `Version.Index`. */
export interface ApiObject {
  readonly ID: string
  readonly Version: { readonly Index: number }
  readonly CreatedAt: string
  readonly UpdatedAt: string
}

/** A node, from `GET /nodes`. */
export interface ApiNode extends ApiObject, Omit<Node, 'ManagerStatus'> {
  readonly ManagerStatus: ApiManagerStatus | undefined
  readonly Mesh: Node['Mesh'] & {
    /** Published ports that the node could not bind, with the reason. */
    readonly PortConflicts: Readonly<Record<string, string>>
    readonly PortRemedies?: Readonly<Record<string, Remedy | undefined>> | undefined
    /** Why the node takes no tasks with overlay networks. */
    readonly NetworkError: string | undefined
    readonly NetworkRemedy?: Remedy | undefined
    /** Why the node takes no tasks with secrets or configs. */
    readonly SecretsError: string | undefined
    /** Its new ingress has not taken over yet. `meshctl node upgrade` waits for that. */
    readonly IsHandingOver?: boolean | undefined
    /** The IPv4 CIDRs of its engine's own bridge networks. */
    readonly BridgeSubnets?: readonly string[] | undefined
    /** The settings of its engine that close ports or networks. */
    readonly EngineGuards?: EngineGuards | undefined
    /** The address of its published ports; absent if they listen on all addresses. */
    readonly PublishAddr: string | undefined
    /** How the other nodes reach it, for operators. Absent if all dial it directly. */
    readonly Paths: string | undefined
    /** Whether the responding node can reach it over TCP only. */
    readonly UdpBlocked: boolean
    /** The I/O engine that its ingress uses, and the reason. */
    readonly IngressEngine: string
  }
}

/** A manager, as the responding node sees it. */
export interface ApiManagerStatus {
  readonly Leader: true | undefined
  readonly Reachability: 'reachable' | 'unreachable'
  readonly Addr: string
}

/** What clients see of a `ServiceDeploy`. */
export interface ApiServiceDeploy extends Pick<
  NonNullable<Service['Deploy']>,
  'State' | 'StartsAfter'
> {
  /** Its routes keep a guard that its spec has removed. */
  readonly HoldsGuard?: true
}

/** A service, from `GET /services`. */
export interface ApiService extends ApiObject, Omit<Service, 'UpdateStatus' | 'Deploy'> {
  /** Extension: its part in an unfinished release. */
  readonly Deploy?: ApiServiceDeploy
  /** The service's task counts. A list of services has them only with `?status=true`. */
  readonly ServiceStatus: ApiServiceStatus | undefined
  readonly UpdateStatus: Service['UpdateStatus']
  /** Extension: the state of the service's canary, sleep, autoscaling and rebalancing. */
  readonly Traffic?: ApiTraffic
  /** Extension: the spec that a rollback restores, if that is not `PreviousSpec`, as after a scaling during an update. */
  readonly RollbackSpec?: Service['Spec']
}

/** The task counts that `docker service ls` shows as REPLICAS. */
export interface ApiServiceStatus {
  readonly RunningTasks: number
  readonly DesiredTasks: number
  /**
   * The completed tasks of a job, and 0 for other services. Like the other counts, it covers only
   * the latest run.
   */
  readonly CompletedTasks: number
}

/** A task, from `GET /tasks`. */
export interface ApiTask extends ApiObject, Omit<Task, 'Addresses' | 'Slot' | 'DesiredState'> {
  /** The task's replica number. The slots of a job count from 0. */
  readonly Slot: Task['Slot']
  readonly DesiredState: DesiredState | 'complete'
  /**
   * Extension, only with the filter `_up-to-date`: how long the task has been running. A client that
   * waits cannot compute that, because its clock may differ from the cluster's.
   */
  readonly UptimeMs?: number
  /** Cluster volumes, which meshd does not have. */
  readonly Volumes: null
  /**
   * The task's networks, with its addresses on each. `Network` is in SwarmKit's form, which differs
   * from that of `/networks`.
   */
  readonly NetworksAttachments:
    | readonly { readonly Network: ApiObject; readonly Addresses: readonly string[] }[]
    | undefined
}

/** A network, from `GET /networks`: one of the cluster (scope `swarm`), or of the node's engine. */
export interface ApiNetwork {
  readonly Id: string
  readonly Name: string
  readonly Created: string
  readonly Driver: string
  readonly Scope: string
  readonly EnableIPv6: boolean
  readonly Internal: boolean
  readonly Attachable: boolean
  readonly Ingress: boolean
  /** It only holds the settings for networks that are created with `--config-from`. */
  readonly ConfigOnly?: boolean
  readonly IPAM: {
    readonly Driver?: string
    readonly Options?: Labels | null
    readonly Config?: readonly IpamConfig[] | null
  }
  readonly Options: Labels | null
  readonly Labels: Labels | null
  /** An extension, present while the network is isolated. */
  readonly Isolation?: NetworkIsolation
}

/** The response of `POST /mesh/networks/{id}/isolation`. */
export interface IsolationResult {
  readonly Isolation: NetworkIsolation | null
  /** For how long the network's calls were recorded. Absent when it is opened. */
  readonly WatchedSeconds?: number
  readonly Warnings: readonly string[]
}

/** The response of `POST /networks/create`. */
export interface CreatedNetwork {
  readonly Id: string
  readonly Warning: string
}

/** The response of `POST /networks/prune`. An engine sends null for none. */
export interface PrunedNetworks {
  readonly NetworksDeleted: readonly string[] | null
}

/** A version of a secret or config. A secret has no `Spec.Data`. */
export interface ApiData extends ApiObject {
  readonly Spec: DataSpec
  /** `Revision` is the version number, from 1. */
  readonly Mesh: { readonly Revision: number }
}

/** The cluster object without its secrets, from `GET /info`. */
export interface ApiCluster extends ApiObject {
  readonly Spec: Readonly<Record<string, unknown>> & {
    readonly Labels?: Labels
    readonly CAConfig?: { readonly ForceRotate?: number }
    readonly EncryptionConfig?: { readonly AutoLockManagers: boolean }
  }
  readonly TLSInfo: TlsInfo
  readonly RootRotationInProgress: boolean
  readonly DefaultAddrPool: readonly string[]
  readonly SubnetSize: number
  readonly DataPathPort: number
}

/** The response of `GET /swarm`. */
export interface ApiSwarm extends ApiCluster {
  readonly JoinTokens: { readonly Worker: string; readonly Manager: string }
}

/** The response of `GET /swarm/unlockkey`. The key is empty while autolock is off. */
export interface ApiUnlockKey {
  readonly UnlockKey: string
}

/** The response to an accepted change. */
export type WriteResult = ResponseWarnings

/** The response to the creation of a service, a secret or a config. */
export type CreateResult = Pick<ApiObject, 'ID'>

/** The response `{}`. */
export type EmptyResult = Readonly<Record<string, never>>

/** The response of `POST /volumes/prune`. */
export interface PrunedVolumes {
  readonly VolumesDeleted: readonly string[]
  /** The disk space that was freed, in bytes. */
  readonly SpaceReclaimed: number
}
