// The bodies of `GET /mesh/watch` and `GET /mesh/whoami`. They are summaries for display, built from
// an allow-list of fields: no environment, command, label, secret or credential is part of them.
import type { ApiHealth } from '../health.ts'
import type { DesiredState, JobStatus, Node, NodeSpec, TaskState, UpdateStatus } from '../docker.ts'
import type { UserRole } from './user.ts'

/** The caller of a request. The local socket is `(socket)`, an admin. */
export interface CallerIdentity {
  readonly User: string
  readonly Role: UserRole
  /** For an admin who names a folder: this node, and what it sees at that path. */
  readonly Folder?: { readonly NodeID: string; readonly Identity: string }
}

/**
 * The data of one server-sent event. A `snapshot` event has every field and replaces all that the
 * client knows. A `delta` event has the objects that changed, each in full.
 */
export interface WatchEvent {
  readonly Cluster?: ClusterSummary
  readonly Nodes?: readonly NodeSummary[]
  readonly Services?: readonly ServiceSummary[]
  readonly Networks?: readonly NetworkSummary[]
  readonly Tasks?: readonly TaskSummary[]
  /** The ids of removed objects of any kind. The client may not know some of them. */
  readonly Removed?: readonly string[]
}

/** The cluster, as the responding manager sees it. */
export interface ClusterSummary {
  readonly ID: string
  /** The responding manager. */
  readonly NodeID: string
  readonly Version: string
  /**
   * Whether the responding manager knows a leader. If not, writes fail, and the objects may be out
   * of date.
   */
  readonly HasQuorum: boolean
}

/** A node. `Message` says why it is not ready, or names a problem of its data path. */
export interface NodeSummary {
  readonly ID: string
  readonly Name: string
  readonly Role: NodeSpec['Role']
  readonly Availability: NodeSpec['Availability']
  readonly State: Node['Status']['State']
  readonly Message: string | undefined
  /** The node's standing in Raft. Only for a manager. */
  readonly ManagerStatus: 'leader' | 'reachable' | 'unreachable' | undefined
  readonly Addr: string
  /** How the other nodes reach it. Absent if all dial it directly. */
  readonly Paths?: string | undefined
  /** The host for links to its published ports. */
  readonly PublishAddr: string
  readonly NanoCPUs: number
  readonly MemoryBytes: number
  readonly Runtime: 'docker' | 'process'
  readonly EngineVersion: string
  /** The version of meshd. Absent until the node has reported it. */
  readonly Version: string | undefined
  /** Ports that it could not bind, and why it takes no tasks with networks or secrets. */
  readonly Problems: readonly string[]
}

/** A service. The task counts are those of `docker service ls`. */
export interface ServiceSummary {
  readonly ID: string
  readonly Name: string
  readonly Stack: string | undefined
  readonly Image: string
  readonly Mode: 'replicated' | 'global' | 'replicated-job' | 'global-job'
  readonly Health: ApiHealth
  readonly RunningTasks: number
  /** The running tasks for which a live node reports a process. */
  readonly ConfirmedTasks: number
  readonly DesiredTasks: number
  /** The number of tasks that have completed. Only for a job. */
  readonly CompletedTasks: number | undefined
  /** Only for a job: its latest run, and when its schedule is due next. */
  readonly Job: Pick<JobStatus, 'State' | 'NextExecution'> | undefined
  /** The running tasks that already have the current spec: the progress of a rollout. */
  readonly UpToDateTasks: number
  readonly UpdateStatus: UpdateStatus | undefined
  /** Set if `UpdateStatus` is that of a rollback for which an operator has asked. */
  readonly IsManualRollback?: true
  /** Whether `meshctl service stop` or a release has stopped the service. */
  readonly IsStopped: boolean
  /** Why a release has stopped it; see `Service.Inactive`. Only a release starts it again. */
  readonly Inactive?: string
  /** The replicas that a stopped, replicated service gets when it starts. */
  readonly StoppedReplicas?: number
  /** The id of the newest task of each slot that the doctor calls failing, as in a crash loop. */
  readonly FailingTasks?: readonly string[]
  /** The id of the last crashed task of each slot that is failing, or has crashed within an hour. */
  readonly CrashedTasks?: readonly string[]
  /**
   * The state of the service's canary, and whether it sleeps. Present if
   * `GET /services/{id}/traffic` has more to show.
   */
  readonly Traffic?: {
    readonly CanaryPercent?: number
    /** The number that identifies the canary. The tasks of the new version have it as `Canary`. */
    readonly CanaryVersion?: number | undefined
    readonly IsAsleep?: true
  }
  readonly CanRollBack: boolean
  readonly Ports: readonly PortSummary[]
  /** The ids of its overlay networks. */
  readonly Networks: readonly string[]
  /** Network id → IPv4 address. */
  readonly VirtualIPs: Readonly<Record<string, string>>
  /** When the service last changed, in RFC 3339. */
  readonly UpdatedAt: string
}

/** A published port. `Mode` is how the ingress proxies it, or `host` if it bypasses the ingress. */
export interface PortSummary {
  readonly PublishedPort: number
  readonly TargetPort: number
  readonly Protocol: 'tcp' | 'udp' | 'sctp'
  readonly Mode: 'http' | 'tcp' | 'udp' | 'host'
}

/** A task. Ended tasks stay for as long as the cluster keeps its task history. */
export interface TaskSummary {
  readonly ID: string
  readonly ServiceID: string
  /** The task's replica number. Absent for a global service. */
  readonly Slot: number | undefined
  /** The node that the task is assigned to. Absent until it is scheduled. */
  readonly NodeID: string | undefined
  readonly State: TaskState
  /**
   * The state that the task should reach. It is `complete` for the task of a job that should run.
   */
  readonly DesiredState: DesiredState | 'complete'
  /** Progress or the reason for waiting. Absent while it runs. */
  readonly Message: string | undefined
  readonly Err: string | undefined
  readonly ExitCode: number | undefined
  readonly Image: string
  /** The version of the canary that started it, if one did. */
  readonly Canary?: number | undefined
  /** The CPU and memory that the task reserves, if any. */
  readonly NanoCPUs: number | undefined
  readonly MemoryBytes: number | undefined
  /** Network id → IPv4 address. Absent without overlay networks. */
  readonly Addresses: Readonly<Record<string, string>> | undefined
  /** When the task was created and last changed, in milliseconds since the epoch. */
  readonly CreatedAtMs: number
  readonly UpdatedAtMs: number
}

/** An overlay network. Its used addresses are those of the tasks and the services' virtual IPs. */
export interface NetworkSummary {
  readonly ID: string
  readonly Name: string
  readonly Stack: string | undefined
  readonly Subnet: string
  readonly Internal: boolean
  readonly Attachable: boolean
  /** The number of addresses for tasks and virtual IPs. */
  readonly Capacity: number
  /** The stand-alone containers on it. Their addresses are not part of `Capacity`. */
  readonly Containers: readonly { readonly Name: string; readonly NodeID: string }[]
}
