// The objects of the Docker Engine API (1.47), limited to the fields that meshd reads. They are
// stored as submitted, including unknown fields, so that a client's read-modify-write loses
// nothing. The views in this folder fill in the defaults.
//
// Durations are nanoseconds and sizes are bytes. All field names and values are part of the API or
// of the stored format. "Extension" marks a field that Docker does not have.
import type { JsonObject } from '#mesh/base/json.ts'
import type { ContainerSpec, Driver, Mount } from './container-spec.ts'

export type { ContainerSpec, JsonObject }

/** The label that names the stack of a service, container, network, volume, secret or config. */
export const namespaceLabel = 'com.docker.stack.namespace'

/** The desired state of a service, as a client submits it. */
export interface ServiceSpec {
  readonly Name: string
  readonly Labels?: Readonly<Record<string, string>>
  readonly TaskTemplate: TaskSpec
  readonly Mode?: ServiceMode
  readonly UpdateConfig?: UpdateConfig
  readonly RollbackConfig?: UpdateConfig
  readonly EndpointSpec?: EndpointSpec
}

/** A network that the tasks of a service join. */
export interface NetworkAttachmentConfig {
  /** The id of an overlay network, or the name of a node-local one such as `host`. */
  readonly Target: string
  readonly Aliases?: readonly string[]
  readonly DriverOpts?: Readonly<Record<string, string>>
}

/** The address of a service or a task on an overlay network. */
export interface NetworkAddress {
  readonly NetworkID: string
  /** The address with the subnet's prefix length, such as `10.0.16.5/20`. */
  readonly Addr: string
}

/** Controls how an update or a rollback replaces tasks. */
export interface UpdateConfig {
  /** The number of slots that are updated at a time. 0 means all. */
  readonly Parallelism?: number
  readonly Delay?: number
  readonly FailureAction?: 'pause' | 'continue' | 'rollback'
  readonly Monitor?: number
  readonly MaxFailureRatio?: number
  readonly Order?: 'stop-first' | 'start-first'
}

/** How many tasks a service has. At most one field is set. */
export interface ServiceMode {
  readonly Replicated?: { readonly Replicas?: number }
  readonly Global?: JsonObject
  readonly ReplicatedJob?: { readonly MaxConcurrent?: number; readonly TotalCompletions?: number }
  readonly GlobalJob?: JsonObject
}

/** The template from which the tasks of a service are created. */
export interface TaskSpec {
  readonly ContainerSpec: ContainerSpec
  readonly Resources?: {
    readonly Limits?: {
      readonly NanoCPUs?: number
      readonly MemoryBytes?: number
      readonly Pids?: number
    }
    readonly Reservations?: {
      readonly NanoCPUs?: number
      readonly MemoryBytes?: number
      readonly GenericResources?: readonly GenericResource[]
    }
    /** Swap in addition to the memory limit. -1 means unlimited. */
    readonly SwapBytes?: number
    readonly MemorySwappiness?: number
  }
  readonly RestartPolicy?: {
    readonly Condition?: 'none' | 'on-failure' | 'any'
    readonly Delay?: number
    readonly MaxAttempts?: number
    readonly Window?: number
  }
  readonly Placement?: {
    readonly Constraints?: readonly string[]
    readonly Preferences?: readonly { readonly Spread?: { readonly SpreadDescriptor?: string } }[]
    readonly MaxReplicas?: number
    readonly Platforms?: readonly { readonly Architecture?: string; readonly OS?: string }[]
  }
  readonly Networks?: readonly NetworkAttachmentConfig[]
  readonly ForceUpdate?: number
  readonly Runtime?: string
  readonly LogDriver?: Driver
}

/** A number of units of a user-defined resource, or one unit with a name. One field is set. */
export interface GenericResource {
  readonly DiscreteResourceSpec?: { readonly Kind: string; readonly Value: number }
  readonly NamedResourceSpec?: { readonly Kind: string; readonly Value: string }
}

/** The ports that a service asks to publish. */
export interface EndpointSpec {
  readonly Mode?: 'vip' | 'dnsrr'
  readonly Ports?: readonly PortConfig[]
}

/**
 * A published port. In `ingress` mode it is open on all nodes, in `host` mode on the task's node.
 */
export interface PortConfig {
  readonly Name?: string
  readonly Protocol?: 'tcp' | 'udp' | 'sctp'
  readonly TargetPort: number
  readonly PublishedPort?: number
  readonly PublishMode?: 'ingress' | 'host'
}

/** Swarm's task states in lifecycle order. A task never returns to an earlier state. */
export const taskStates = [
  'new',
  'pending',
  'assigned',
  'accepted',
  'preparing',
  'ready',
  'starting',
  'running',
  'complete',
  'shutdown',
  'failed',
  'rejected',
  'remove',
  'orphaned',
] as const

export type TaskState = (typeof taskStates)[number]

/**
 * The state that the orchestrator wants a task to reach. `ready` means prepared but not started.
 */
export type DesiredState = 'ready' | 'running' | 'shutdown' | 'remove'

/** What a task's error means to a program. An error on which no program acts has no cause. */
export type TaskCause =
  | { readonly Code: 'exited'; readonly ExitCode: number | null }
  | { readonly Code: 'unhealthy' }
  /** A shutdown of the engine or the machine ended the task. */
  | { readonly Code: 'interrupted' }
  /** The task waits to replace a failed task, and shows its `PreviousErr`. */
  | { readonly Code: 'restarting' }
  /** The target ports in the port list `Ports` are closed, and the task listens on `Listeners`. */
  | { readonly Code: 'ports-closed'; readonly Ports: string; readonly Listeners: readonly string[] }
  /** The task's answer to one of its `ProbeRequests` does not make it ready. */
  | { readonly Code: 'request-failed' }
  /** The task waits for a volume, which is part of a healthy deploy and ends by itself. */
  | { readonly Code: 'volume-wait'; readonly Reason: string }
  /** The task fits no node that these volumes allow. */
  | { readonly Code: 'volume-blocked'; readonly Volumes: readonly string[] }

/** The observed state of a task, as the leader last stored it. */
export interface TaskStatus {
  /** When the status was recorded, in RFC 3339. */
  readonly Timestamp: string
  readonly State: TaskState
  readonly Message?: string
  /** A human-readable error, if the task failed or cannot be scheduled. */
  readonly Err?: string
  /** Extension: the code and the facts of `Err`. */
  readonly Cause?: TaskCause
  readonly ContainerStatus?: {
    readonly ContainerID?: string
    readonly PID?: number
    readonly ExitCode?: number
  }
  /** The host-mode ports that the node bound. */
  readonly PortStatus?: { readonly Ports?: readonly PortConfig[] }
}

/**
 * Why the orchestrator stopped a task whose service still needs it: its node was lost or drained,
 * its node no longer qualifies, another task holds its slot, or an update replaced it. Such a task
 * is replaced without the restart delay and does not count as a failed attempt. `timed-out` is the
 * exception: it ends the run of a job.
 */
export type StopCause =
  | 'node-lost'
  | 'node-drained'
  | 'not-eligible'
  | 'superseded'
  | 'volume-moved'
  | 'updated'
  | 'timed-out'
  | 'disk-fault'
  | 'disk-hang'
  | 'rebalanced'
  | 'vacated'

/** Body of a catalog object of kind `task`. */
export interface Task {
  readonly ServiceID: string
  readonly Slot?: number
  readonly NodeID?: string
  readonly Labels?: Readonly<Record<string, string>>
  readonly Spec: TaskSpec
  readonly Status: TaskStatus
  readonly DesiredState: DesiredState
  /** The generic resources that the task holds on its node. */
  readonly GenericResources?: readonly GenericResource[]
  /** The run of a job that the task belongs to. */
  readonly JobIteration?: { readonly Index: number }
  /**
   * Extension: one address for each overlay network in `Spec.Networks`, in that order. A task gets
   * them with its node, and loses them when it terminates or is stopped on a lost node. The API
   * renders them as `NetworksAttachments`.
   */
  readonly Addresses?: readonly NetworkAddress[]
  /** Extension: the swarm-scoped node-local networks in `Spec.Networks`, for its node to create. */
  readonly LocalNetworks?: readonly { readonly ID: string; readonly Spec: NetworkSpec }[]
  /** Extension: the service's name, so that a worker can name the container without the service. */
  readonly ServiceName: string
  /** Extension: the service's labels. Present only if a template in the spec uses them. */
  readonly ServiceLabels?: Readonly<Record<string, string>>
  /** Extension: the cluster allowed the task's privileged labels when the task was created. */
  readonly AllowsPrivileged?: true
  /** Extension: the host-mode ports that the service published when the task was created. */
  readonly HostPorts?: readonly PortConfig[]
  /** Extension: the version of the service spec from which the task was created. */
  readonly SpecVersion: { readonly Index: number }
  /**
   * Extension: identifies the assignment in task records and tunnel requests; 0 until the task has
   * a node. The scheduler uses the index of the catalog that it read, plus one, which is at most
   * the Raft index of the assignment. A task is assigned once and ids are not reused, so it never
   * repeats for a task.
   */
  readonly Generation: number
  /**
   * Extension: why the orchestrator stopped the task. Absent while the task should run, and if it
   * terminated by itself.
   */
  readonly StopCause?: StopCause
  /**
   * Extension: the task's node is lost, so its slot may have a successor. The task is stopped once
   * the successor runs. The mark is removed if the node returns first.
   */
  readonly IsLost?: true
  /**
   * Extension: a sleep, a stop or the autoscaler has given up its slot. It stays in the history with its
   * container, and has no effect on the next task of that slot.
   */
  readonly IsVacated?: true
  /** Extension: when a task that had to wait got its node. An update's deadline starts again then. */
  readonly AssignedAt?: string
  /** Extension: when the task was first seen running. An update's monitor period starts then. */
  readonly RunningAt?: string
  /**
   * Extension: the paths of the anonymous volumes that its image declares and its spec does not
   * mount, as its node first reported them.
   */
  readonly ImageVolumes?: readonly string[]
  /** Extension: a container with `ImageVolumes` must not start until the leader has seen them. */
  readonly ReportsImageVolumes?: boolean
  /** Extension: the kept volumes that take the place of its anonymous volumes. */
  readonly AnonymousVolumes?: readonly Mount[]
  /**
   * Extension: the end of the restart delay. The task stays in desired state `ready` until then.
   */
  readonly NotBefore?: string
  /** Extension: the number of consecutive quick failures in the slot just before this task. */
  readonly Restarts?: number
  /** Extension: as `Restarts`, but it also counts exits with 0, which add no back-off. */
  readonly QuickExits?: number
  /** Extension: an update created the task, so its outcome decides whether the update continues. */
  readonly IsUpdate?: true
  /**
   * Extension: a running update or rollback replaces the task's container. Tasks with the same container
   * have the same number. The ingress repeats a request for a missing script on another version.
   */
  readonly OldVersion?: number
  /**
   * Extension: the task is stopped, but its node keeps it running for such repeats while this field is
   * present. The leader removes the field at `Until`, or once the service has another `SpecVersion`.
   */
  readonly Linger?: { readonly Until: string; readonly SpecVersion: number }
  /** Extension: since when the task has been due to stop, and has waited for the tasks that depend on it. */
  readonly StopDueAt?: string
  /** Extension: the `CanaryState.Version` of the canary that created the task. */
  readonly Canary?: number
  /** Extension: the `TaskMove.Index` of the move that created the task. */
  readonly Move?: number
  /** Extension: the scheduler chooses this node if it fits. */
  readonly PreferredNode?: string
  /**
   * Extension: the task wakes a sleeping service, so a client waits for it. `Ports` is
   * `SleepState.Ports`.
   */
  readonly Wake?: { readonly Ports?: string }
  /**
   * Extension: how published ports map to the task. Follows the service until the task is dirty.
   */
  readonly IngressPorts?: readonly IngressPortRange[]
  /**
   * Extension: the published TCP ports that the predecessor served, as a port list. The task stays
   * `starting` until it accepts connections on those that are still published.
   */
  readonly AwaitedPorts?: string
  /** Extension: the ports behind routes of the edge. They follow the service as `IngressPorts` do. */
  readonly RoutePorts?: readonly RoutePort[]
  /** Extension: the TCP route ports that the predecessor served. See `AwaitedPorts`. */
  readonly AwaitedRoutes?: readonly RoutePort[]
  /**
   * Extension: the requests that the task must answer before it is `running`, unless its container has
   * a health check.
   */
  readonly ProbeRequests?: readonly ProbeRequest[]
  /**
   * Extension: by target port, how the old task has answered `ProbeRequests` before it stopped for this
   * task. Null if it gave no answer that counts.
   */
  readonly OldAnswers?: Readonly<Record<string, ProbeStatus | null>>
  /** Extension: the task has `AnonymousVolumes`, and a spec that a rollback has restored. */
  readonly IsRollback?: true
  /** Extension: a request that a new task has failed, and that this old task is to answer for comparison. */
  readonly BaselineRequest?: BaselineRequest
  /**
   * Extension: the id of the old task that this task replaces stop-first. The old task is stopped
   * once the new container is created, and this task starts when the old task has terminated. They
   * may share host ports and reservations.
   */
  readonly StartsAfter?: string
  /**
   * Extension: the task's corrected creation time, which replaces the catalog's if that is later.
   * See `correctFutureTimes`.
   */
  readonly ClockCorrectedAt?: string
  /** Extension: the error of the task that this one restarts. Shown during the restart delay. */
  readonly PreviousErr?: string
  /** The code and the facts of `PreviousErr`. */
  readonly PreviousCause?: TaskCause
  /** Extension: the ids of its kept volumes. It gets them with its node, which is their home. */
  readonly KeptVolumes?: readonly string[]
  /** Extension: the task starts when a client attaches to it, and stops when that client leaves. */
  readonly OneOff?: OneOff
}

/** What ties the job of `meshctl run` to the service whose container, data and permissions it has. */
export interface OneOff {
  readonly ServiceID: string
  readonly ServiceName: string
  /** The slot that its templates see. */
  readonly Slot: number
  /** The node of the service's task, which the scheduler prefers because it has the image. */
  readonly NodeID?: string
  /** It writes to the data of a service that does not run, so that service must wait for it. */
  readonly IsOnlyWriter?: true
}

/** The target port of a task for one upstream of the edge, or for a port of `mesh.http`. */
export interface RoutePort {
  /** The protocol and the name of the backend, such as `http/web`. */
  readonly Name: string
  readonly Protocol: 'tcp' | 'udp'
  readonly TargetPort: number
  /** The port before a change of the labels. It is dialled until the task accepts on `TargetPort`. */
  readonly FormerPort?: number
}

/** The `GET` in the probe of a target port. The port counts as closed until the answer is no worse than an old task's. */
export interface ProbeRequest {
  readonly TargetPort: number
  readonly Host: string
  /** The path that the task gets, after the route's middlewares. */
  readonly Path: string
  readonly IsTls?: true
  /** Decides which redirects are followed. Of the entries that match a URL, the longest prefix counts. */
  readonly Routes?: readonly ProbeRoute[]
  /**
   * A baseline for each 404, 5xx or missing response of the task. The task waits for a missing baseline.
   * Absent in a task that meshd 1.1 has stored.
   */
  readonly Baselines?: readonly Baseline[]
}

/** The URLs of a host below a path. A prefix has whole segments and no trailing slash, or is empty. */
export interface ProbeRoute {
  readonly Host: string
  readonly Prefix: string
  /** What the task gets in place of `Prefix`. Absent if these URLs may lead elsewhere. */
  readonly TaskPrefix?: string
}

/** The status of a response, or `no-response` if a task accepted the connection and sent no HTTP response. */
export type ProbeStatus = number | 'no-response'

/** How an old task answered a request after a new task had answered it with `NewStatus`. */
export interface Baseline {
  readonly NewStatus: ProbeStatus
  /** A 5xx or `no-response` means nothing else, for 10 s. Absent if no old task gave such an answer. */
  readonly OldStatus?: ProbeStatus
}

/** The leader's question to the node of an old task. The node answers in `TaskRecord.baseline`. */
export interface BaselineRequest {
  readonly ID: string
  /** When the leader asked, in milliseconds since the epoch. */
  readonly AtMs: number
  /** Absent if the new task has not started, because it replaces the old task stop-first. */
  readonly NewStatus?: ProbeStatus
  /** The request of the new task. */
  readonly Request: ProbeRequest
  /** The old task's target port for the same route. */
  readonly OldPort: number
}

/** `Count` consecutive published ports that lead to as many consecutive target ports. */
export interface IngressPortRange {
  readonly Protocol: 'tcp' | 'udp'
  readonly PublishedPort: number
  readonly TargetPort: number
  readonly Count: number
  /** The version of the PROXY header that the task expects, if any. */
  readonly ProxyProtocol?: 'v1' | 'v2'
}

/** Body of a catalog object of kind `service`. */
export interface Service {
  readonly Spec: ServiceSpec
  readonly PreviousSpec?: ServiceSpec
  /** Extension: the paths of the anonymous volumes that are kept. They outlast updates and rollbacks. */
  readonly KeptPaths?: readonly KeptPath[]
  /** Extension: a task has proved that the service is no script; see `default-restart.ts`. It outlasts updates. */
  readonly IsLongRunning?: true
  /** Extension: a task has both listened on a port and run for a minute. It outlasts updates too. */
  readonly IsServer?: true
  readonly Endpoint: {
    readonly Spec?: EndpointSpec
    /** The effective ports, with dynamic published ports allocated. */
    readonly Ports?: readonly PortConfig[]
    readonly VirtualIPs?: readonly NetworkAddress[]
  }
  /** The Raft index of the last change to `Spec`. Status changes do not move it. */
  readonly SpecVersion: { readonly Index: number }
  /**
   * The progress of the latest update or rollback. Absent until a spec change is found to require
   * new tasks.
   */
  readonly UpdateStatus?: UpdateStatus
  /**
   * Extension: the changes to the spec that were made during an update without ending it. The API
   * omits it.
   */
  readonly Amendment?: Amendment
  /**
   * Extension: what is kept of the version before a canary. It is present from the write that
   * begins the canary to the end of its update. The API omits it.
   */
  readonly Stable?: StableVersion
  /**
   * Extension: the labels that the edge reads in place of those of the spec, while an update replaces
   * tasks that rely on a guard which the spec removes. The API omits it.
   */
  readonly HeldRoutes?: Readonly<Record<string, string>>
  /** Extension: its part in an unfinished release. A change by hand ends that, unless it carries over. */
  readonly Deploy?: ServiceDeploy
  /**
   * Extension: why it is outside the set of its stack that serves, such as "release 4 went back". Its spec is
   * then stopped, and it has no route and no published port.
   */
  readonly Inactive?: string
  /** The latest run of a job. Other services have none. */
  readonly JobStatus?: JobStatus
  /** Extension: it is the job of a `meshctl run`. */
  readonly OneOff?: OneOff
  /** Extension, which the API omits: `meshctl swarm import` has written it. `doctor` finds unfinished moves by that. */
  readonly IsImported?: true
  /**
   * Hashes of the service's images, from `imageKeysOf`. Present only in a worker's projection,
   * which has no image names.
   */
  readonly ImageKeys?: readonly number[]
}

/**
 * Records the changes to a service's spec that were made during an update or a rollback, and that
 * replaced no task.
 */
export interface Amendment {
  /** The `SpecVersion` with which the update or the rollback began. */
  readonly SinceVersion: number
  /**
   * The mode, labels and ports that a rollback restores: those of `PreviousSpec`, with the changes
   * that were made during the update.
   */
  readonly Rollback?: Pick<ServiceSpec, 'Mode' | 'Labels' | 'EndpointSpec'>
  /**
   * The update is a `meshctl service restart`, and this is the `ForceUpdate` before it. A failed restart
   * restores only this counter, so that it never brings back the code of `PreviousSpec`.
   */
  readonly RestartedFrom?: number
}

/** What a canary keeps of the version before it. Its spec is the rollback target. */
export interface StableVersion {
  /** Its effective ports, which the service still claims. */
  readonly Ports: readonly PortConfig[]
  /** The ports, routes and labels of the new spec are in effect: after the promotion, or if the API expected no canary. */
  readonly IsSuperseded?: true
}

/** One run of a job. Times are RFC 3339. */
export interface JobRun {
  readonly JobIteration: { readonly Index: number }
  /** When the run started. */
  readonly LastExecution?: string
  /**
   * Extension: the state of the run. `scheduled`: the job has never run. `replaced`: a later run
   * stopped this run.
   */
  readonly State: 'scheduled' | 'running' | 'completed' | 'failed' | 'replaced'
  /** Extension: why the run failed, or that it completed without one of its nodes. */
  readonly Message?: string
  /** Extension: when an ended run of a global job was resumed for a node that came later. */
  readonly ResumedAt?: string
  /** Extension: the run failed because it exceeded `mesh.job.timeout`. */
  readonly IsTimedOut?: true
}

/** The latest run of a job. The fields that it adds to a run are extensions. */
export interface JobStatus extends JobRun {
  /** The job's previous runs, newest first. */
  readonly EarlierRuns?: readonly JobRun[]
  /** The latest request for the service started this run, so its client waits for the outcome. */
  readonly IsRequested?: true
  /** A secret or config of this unscheduled job was rotated after the run started. */
  readonly IsOutdated?: true
  /** When the schedule is due next. */
  readonly NextExecution?: string
  /** How often a due run was not started, and the time and reason of the last one. */
  readonly Skipped?: {
    readonly Count: number
    readonly At: string
    readonly Reason: string
    /** The iteration of the latest run at that time, or -1 before the first. */
    readonly AfterRun: number
  }
}

/** The phases of an update or rollback, with Swarm's names. */
export type UpdateState =
  | 'updating'
  | 'paused'
  | 'completed'
  | 'rollback_started'
  | 'rollback_paused'
  | 'rollback_completed'

/** The progress of a service's latest update or rollback. Times are RFC 3339. */
export interface UpdateStatus {
  readonly State: UpdateState
  readonly StartedAt: string
  readonly CompletedAt?: string
  readonly Message: string
  /** Extension, which the API omits: why meshd has paused it or rolled it back. */
  readonly Cause?: UpdateCause
}

/**
 * Where a service is in its release, once its turn has come.
 *
 * - `updating`, and then `completed`: its update or its run. It is `overdue` if its tasks do not come up.
 * - `failing`: that has failed, and its data is being compared. It then is `failed`, and has its former
 *   version unless it is a job; or it is `paused`, and waits for a person.
 * - `returning`: another service has failed, and its data is being compared. It then is `returned`, or it `stays`.
 */
export type DeployState =
  | 'updating'
  | 'completed'
  | 'overdue'
  | 'failing'
  | 'failed'
  | 'paused'
  | 'returning'
  | 'returned'
  | 'stays'

/** A service's part in a release. */
export interface ServiceDeploy {
  /** The id of the release. */
  readonly ID: string
  readonly State: DeployState
  /** When its turn came, by the leader's wall clock. */
  readonly TurnAtMs?: number
  /** A failure follows the `failure_action` of its spec. */
  readonly HasFailureAction?: true
  /** The names of the services whose update or run must complete before its new tasks start. */
  readonly StartsAfter?: readonly string[]
  /** The names of the services whose tasks are replaced or run only once its own have stopped. */
  readonly StopsBefore?: readonly string[]
  /** It did not serve before the release. */
  readonly IsNew?: true
  /** The release leaves it out, and has stopped it early, because another service needs its data, port or route. */
  readonly IsReplaced?: true
  /** It takes the place of such a service, so it fails as an update does. */
  readonly IsSuccessor?: true
  /** Its former version had run to its end, so a rollback would run it once more. */
  readonly HadEnded?: true
  /** The volumes and folders that its former version writes to. Absent if there are none. */
  readonly Data?: readonly string[]
  /** The digest of that data when the former version had stopped. Null if that is not known. */
  readonly Digest?: string | null
  /** The homes are still listing data for `Digest`, and the new tasks no longer wait for that. */
  readonly IsListing?: true
  /** What `Digest` covers. */
  readonly Compared?: ComparedData
  readonly Comparison?: DataComparison
  /** Why it is `failing` or `returning`. */
  readonly Cause?: UpdateCause
  /** When the leader began to wait in this state, by its wall clock. */
  readonly SinceMs?: number
  /** Why it is `paused` or `stays`, as a phrase such as "shop_db has changed". */
  readonly Obstacle?: string
}

/** The volumes of a digest, and how each is read. */
export interface ComparedData {
  /** The `RestorePoint.Id` that has the copies. */
  readonly RestorePoint?: string
  /** The ids of the volumes that are compared with their copies, by names and contents. */
  readonly Volumes: readonly string[]
  /** The volumes, or their parts, that have no copy. Their names, sizes and times of modification count. */
  readonly Listed?: readonly { readonly ID: string; readonly Parts?: readonly string[] }[]
  /** When the former version had stopped, by the leader's wall clock. Only later changes are named. */
  readonly StoppedAtMs?: number
}

/** A request to the homes of volumes for a digest of these. */
export interface DataComparison extends ComparedData {
  /** The catalog's index at the request, so that no late report passes for a current one. */
  readonly Step: number
  /** Tasks may start while a home lists the data, so a write from then on must show as a change. */
  readonly IsFirst?: true
  /** No task of the service could write from the request on. */
  readonly IsFinal?: true
}

/** Why an update has failed. */
export interface UpdateCause {
  /**
   * The reason, as a phrase that completes the sentence "update rolled back …". It has only meshd's
   * own words.
   */
  readonly Reason: string
  /** The error of a task, which may quote its output. */
  readonly Err?: string
  /** Why the update cannot be rolled back. */
  readonly Obstacle?: string
  /** The update has failed during its canary. */
  readonly IsCanary?: true
}

/** One address block of a network, in the form of Docker's `IPAM.Config`. */
export interface IpamConfig {
  /** The block's subnet, as CIDR. */
  readonly Subnet?: string
  readonly Gateway?: string
  /** The part of the subnet from which addresses are allocated, as CIDR. */
  readonly IPRange?: string
  /** Name → an address that is never allocated. */
  readonly AuxiliaryAddresses?: Readonly<Record<string, string>>
}

/** The body of `POST /networks/create`, as submitted. */
export interface NetworkSpec {
  readonly Name: string
  readonly Labels?: Readonly<Record<string, string>>
  readonly Options?: Readonly<Record<string, string>>
  readonly Internal?: boolean
  readonly Attachable?: boolean
  readonly Ingress?: boolean
  readonly IPAM?: {
    readonly Driver?: string
    readonly Options?: Readonly<Record<string, string>>
    readonly Config?: readonly IpamConfig[]
  }
  /**
   * The driver of a node-local network. Only such a network has this field and the fields below.
   * Each node's engine creates its own instance.
   */
  readonly Driver?: string
  readonly EnableIPv4?: boolean
  readonly EnableIPv6?: boolean
  readonly ConfigFrom?: { readonly Network?: string }
}

/** Body of a catalog object of kind `network`. */
export interface Network {
  readonly Spec: NetworkSpec
  /** The IPv4 subnet as CIDR, from the spec or from the default address pool. Empty if node-local. */
  readonly Subnet: string
  /** The gateway's address, which every node's bridge has. */
  readonly Gateway: string
  /**
   * Attachable networks only: node id → the CIDR from which that node's engine gives addresses to
   * stand-alone containers. A node has no entry if the subnet has no space left for it.
   */
  readonly NodeRanges?: Readonly<Record<string, string>>
  /** Present while the stacks on the network are kept apart. */
  readonly Isolation?: NetworkIsolation
}

/** The settings of `meshctl network isolate`. */
export interface NetworkIsolation {
  /** The callers that every service on the network accepts, each as an item of `mesh.callers`. */
  readonly Allow: readonly string[]
}

/** The settings of a node that an operator can change. */
export interface NodeSpec {
  readonly Name?: string
  readonly Labels?: Readonly<Record<string, string>>
  readonly Role: 'manager' | 'worker'
  readonly Availability: 'active' | 'pause' | 'drain'
}

/** The trust root and issuer of a node's certificate. Subject and key are Base64-encoded DER. */
export interface TlsInfo {
  /**
   * The trusted root certificate as PEM. It holds more than one certificate during a CA rotation.
   */
  readonly TrustRoot: string
  readonly CertIssuerSubject: string
  readonly CertIssuerPublicKey: string
}

/** A node's `TlsInfo` as digests, because two ML-DSA roots would not fit into a gossiped record. */
export interface TlsDigests {
  /** The digest of each trusted root, as in a join token. */
  readonly TrustRoots: readonly string[]
  /** SHA-256 of the issuer's public key (SPKI) in hex. Empty if the node lacks that certificate. */
  readonly CertIssuer: string
}

/** What a node reports about its machine and its engine. */
export interface NodeDescription {
  readonly Hostname: string
  readonly Platform: { readonly Architecture: string; readonly OS: string }
  readonly Resources: {
    readonly NanoCPUs: number
    readonly MemoryBytes: number
    readonly GenericResources?: readonly GenericResource[]
  }
  readonly Engine: {
    readonly EngineVersion: string
    readonly Plugins?: readonly { readonly Type: string; readonly Name: string }[]
    readonly Labels?: Readonly<Record<string, string>>
  }
  /** The API derives it from `TLSDigests`. Only meshd 1.1 has stored it. */
  readonly TLSInfo?: TlsInfo
  /** Extension, which the API omits. */
  readonly TLSDigests?: TlsDigests
  /** Extension: the runtime that runs the node's tasks. */
  readonly Runtime: 'docker' | 'process'
  /** Extension: the `host:port` on which the node serves the API and joins. */
  readonly ApiAddress?: string
  /** The version of meshd. Absent until the node has reported it. */
  readonly MeshVersion?: string
}

/** Body of a catalog object of kind `node`. */
export interface Node {
  readonly Spec: NodeSpec
  readonly Description: NodeDescription
  readonly Status: {
    readonly State: 'unknown' | 'down' | 'ready' | 'disconnected'
    readonly Message?: string
    readonly Addr: string
  }
  /**
   * Extension: the version since which the spec has not changed; see `SpecVersioned`. The API omits
   * it.
   */
  readonly SpecVersion?: { readonly Index: number }
  /** A manager's API address. The API adds leadership and reachability when it renders the node. */
  readonly ManagerStatus?: { readonly Addr: string }
  /**
   * Whether the node serves the edge. Only in a worker's projection of another node, while the edge
   * has constraints.
   */
  readonly IsEdgeNode?: boolean
  /**
   * The floating addresses whose own constraints the node meets. Only in a worker's projection of
   * another node.
   */
  readonly SelectedAddresses?: readonly string[]
  /** Extension: the node's identities and addresses in the mesh. */
  readonly Mesh: {
    readonly PeerId: string
    readonly RaftId: number
    /** SHA-256 of the TLS public key (SPKI) in hex. Certificate renewals do not change it. */
    readonly KeyDigest: string
    /** The type of that key. Absent in a node that meshd 1.1 has stored: see `keyTypeOfNode`. */
    readonly KeyType?: string
    readonly GossipAddress: string
    readonly ControlAddress: string
    readonly DataPathAddress: string
    /** Its IP address in the family that it does not advertise. The ports are the same. */
    readonly SecondaryHost?: string
    /** A worker that the manager could not dial when it joined. It is reached by call-backs. */
    readonly OutboundOnly?: true
  }
}

/** Body of the only catalog object of kind `cluster`. Its id is the cluster id. */
export interface Cluster {
  readonly Spec: JsonObject
  /** The version since which the spec has not changed; see `SpecVersioned`. */
  readonly SpecVersion?: { readonly Index: number }
  readonly CreatedAt: string
  /** The cluster's private keys and join secrets. Only managers have this field. */
  readonly Secrets: {
    /** The key of the signing CA: the intermediate if there is one, otherwise the root. Empty if only an external CA has it. */
    readonly CaKeyPem: string
    /** The key of the next CA, during a rotation. */
    readonly NextCaKeyPem?: string
    readonly JoinSecrets: { readonly Manager: string; readonly Worker: string }
    /**
     * The keys that encrypt gossip: AES-256 in Base64. The first key encrypts, and all decrypt. A
     * node receives them when it joins.
     */
    readonly GossipKeys: readonly string[]
    /** See `pseudoAddressSeed`. Absent until the first rotation of `GossipKeys`. */
    readonly PseudoAddressKey?: string
    /** When `GossipKeys` last changed. */
    readonly GossipKeysAtMs?: number
    /**
     * The autolock key; `Key` is null after autolock was disabled. Each change increments `Serial`.
     */
    readonly UnlockKey?: { readonly Serial: number; readonly Key: string | null }
    /** The current step of a gossip key rotation, and when it began. */
    readonly GossipKeyChange?: {
      /**
       * The current step, whose names are stored. `spread`: the new key only decrypts. `seal`: it
       * also encrypts.
       */
      readonly Step: 'spread' | 'seal'
      readonly AtMs: number
      /** The duration of each step. */
      readonly StepMs: number
    }
  }
  /** The copy of `Secrets.GossipKeys` in a worker's projection. Workers gossip too. */
  readonly GossipKeys?: readonly string[]
  /** The copy of `Secrets.PseudoAddressKey` in a worker's projection. */
  readonly PseudoAddressKey?: string
  /** The root certificate, which join tokens pin. */
  readonly CaCertificatePem: string
  /** An intermediate that the root issued, and that signs node certificates in its place. */
  readonly CaIntermediatePem?: string
  /**
   * Cross-signed certificates that chain to former CAs, newest first, for nodes that missed a
   * rotation.
   */
  readonly CaFormerPem?: readonly string[]
  readonly CaRotation?: CaRotationState
  /** Where the subnets of overlay networks come from, if `swarm init` named pools. */
  readonly AddressPools?: { readonly Pools: readonly string[]; readonly SubnetSize: number }
  /** The data path port that joining nodes adopt, if `swarm init` named one. */
  readonly DataPathPort?: number
  /** The signed statement that this cluster has taken over from a lost one; see `src/node/succession`. */
  readonly Succession?: Readonly<
    Record<'formerClusterId' | 'clusterId' | 'manager' | 'signature', string>
  >
}

/** A CA rotation in progress. */
export interface CaRotationState {
  readonly Id: string
  /**
   * The current step. `trust`: all nodes add the new root. `issue`: the new CA signs, and all nodes
   * renew.
   */
  readonly Step: 'trust' | 'issue'
  readonly AtMs: number
  readonly CaCertificatePem: string
  readonly CaIntermediatePem?: string
  /** The new CA's certificate, cross-signed by the current CA. */
  readonly CrossPem: string
}

/** A port that a task publishes directly on its node, bypassing the ingress. */
export interface HostModePort {
  readonly protocol: 'tcp' | 'udp' | 'sctp'
  readonly targetPort: number
  /** The port on the node. 0 asks for any free port. */
  readonly publishedPort: number
}

/** The path of a kept anonymous volume in a service's containers. */
export interface KeptPath {
  readonly Path: string
  /** An image declares it. Otherwise it counts only while the spec has an anonymous mount there. */
  readonly IsOfImage?: true
}
