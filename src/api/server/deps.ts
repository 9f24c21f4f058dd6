import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Log } from '#mesh/base/log.ts'
import type { Random } from '#mesh/base/random.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import type { SavedLogs } from '#node/disk/saved-logs.ts'
import type { Restic } from '#node/backup/restic.ts'
import type { TaskAccess } from '#node/containers/task-access.ts'
import type { DiskKeeper } from '#node/disk/disk-keeper.ts'
import type { StandaloneRelay } from '#node/containers/standalone/standalone-relay.ts'
import type { DiagnosticSources } from '#node/doctor/node-parts.ts'
import type { ContainerEngine } from '#node/containers/container-engine.ts'
import type { ClusterBlobs } from '#node/images/cluster-blobs.ts'
import type { SuccessionWatch } from '#node/succession/succession-watch.ts'
import type { RepositoryAccess } from '#model/backup/access.ts'
import type { CallRecord } from '#model/calls/call-record.ts'
import type { LogLine, LogQuery } from '#model/container-status.ts'
import type { ClusterView, IngressPort } from '#model/observed.ts'
import type { HistoryQuery, HistoryReport, TapPoll, TapReport } from '#wire/tap.ts'
import type { BanQuery, BanVerdict } from '#wire/crowdsec.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import type { AuditLog } from '../recorders/audit-log.ts'
import type { EventLog } from '../recorders/event-log.ts'
import type { Metric } from './exposition.ts'
import type { UsageSources } from '#node/usage/create-usage.ts'
import type { TrafficController } from '#manager/traffic/traffic-controller.ts'
import type { Disruption } from '#model/traffic/disruption.ts'
import type { TargetProblem } from '#model/diagnosis/observations.ts'
import type { FanOut } from './fan-out.ts'
import type { NodeEndpoint } from './api-dialer.ts'

/** Commands that stop this node. They resolve after this API has been closed. */
export interface MembershipCommands {
  /** Removes the node's tasks and deletes its cluster state. */
  leave(): Promise<void>
  /** Restarts the node as the only manager of its cluster, and resolves with its id. */
  recover(request: { readonly [Field in AddressField]?: string | undefined }): Promise<string>
  /** Leaves the cluster, and creates an empty one with the same addresses. */
  takeOver(advertiseAddr: string): Promise<void>
}

type AddressField = 'ListenAddr' | 'AdvertiseAddr' | 'DataPathAddr'

/** The snapshots that a manager keeps; see `SnapshotHistory`. */
export interface SnapshotSource {
  readonly error: string | null
  capture(): Promise<unknown>
  list(): Promise<readonly Readonly<Record<'index' | 'takenAtMs' | 'bytes' | 'services', number>>[]>
  read(id: string): Promise<Uint8Array | null>
}

export interface ApiDeps extends UsageSources {
  readonly node: Pick<
    MeshNode,
    | 'self'
    | 'clusterId'
    | 'role'
    | 'propose'
    | 'barrier'
    | 'leader'
    | 'watchCatalog'
    | 'isRaftMember'
  > &
    Partial<Pick<MeshNode, 'identity'>>
  /** Returns this node's current view of the cluster. */
  readonly view: () => ClusterView
  /** Calls `listener` after each change of the view. Returns a function that unsubscribes. */
  readonly watchView: (listener: () => void) => () => void
  readonly events: EventLog
  readonly audit: AuditLog
  readonly snapshots: SnapshotSource
  /** The removal of this node's unused images. */
  readonly cleanup: Pick<DiskKeeper, 'prune' | 'error'>
  /** This node's container engine. `socketPath` is null with the `process` runtime. */
  readonly engine: {
    readonly runtime: 'docker' | 'process'
    readonly socketPath: string | null
    readonly relay?: StandaloneRelay | null
  }
  /**
   * Whether services may run arbitrary commands. `deny` restricts them to the built-in image,
   * because tasks would run directly on the host.
   */
  readonly hostCommands: 'allow' | 'deny'
  /** Reads the log of a task that runs or ran on this node. */
  readonly taskLogs: (task: string, query: LogQuery, signal: AbortSignal) => AsyncIterable<LogLine>
  readonly savedLogs: Pick<SavedLogs, 'list' | 'readCopy' | 'error'>
  /**
   * Returns the means to open a session, such as an exec, in a task that runs on this node. It
   * rejects with an `EngineFault`.
   */
  readonly taskAccess: (task: string) => Promise<TaskAccess>
  /** Like `taskAccess`, for the one client of a one-off that has not started. The task stops when `left` aborts. */
  readonly oneOffAccess: (task: string, left: AbortSignal) => Promise<TaskAccess>
  /**
   * Reads the ports that an image exposes, on this node's engine. With the `process` runtime, no
   * image has ports.
   */
  readonly exposedPorts: NonNullable<ContainerEngine['exposedPorts']>
  /** Publishes the record of a volume of this node again, after a change that the engine does not report. */
  readonly refreshVolume: (name: string) => void
  /** Returns this node's record of the calls between containers, up to now. */
  readonly readCalls: () => Promise<CallRecord>
  /** Returns what stopping tasks have cost the clients of this node's ingress in the last `periodMs`. */
  readonly recentDisruptions: (periodMs: number) => readonly Disruption[]
  /** Returns the driver for a backup repository. `signal` interrupts its calls. */
  readonly openRepository: (access: RepositoryAccess, signal: AbortSignal) => Restic
  /** Checks that a repository can be read and written through rclone, as the backups of workers are. */
  readonly probeRepository: (access: RepositoryAccess, signal: AbortSignal) => Promise<void>
  /** Lists the folders of a target. `Repository` is empty. */
  readonly listFolders: (access: RepositoryAccess, signal: AbortSignal) => Promise<string[]>
  /** Tries the backup targets from this node, and returns the problems. */
  readonly probeTargets: () => Promise<TargetProblem[]>
  /** The blobs of pushed images. */
  readonly blobs: ClusterBlobs
  readonly version: string
  /** The largest event loop delay in the last `windowMs`, by default a minute. */
  readonly eventLoopDelayMs: (windowMs?: number) => number
  /** The metrics of this node's ingress. */
  readonly ingressMetrics: () => readonly Metric[]
  /** The published ports of this node. Null while its ingress is not running. */
  readonly ingressPorts: () => readonly IngressPort[] | null
  /** Why servers of the dynamic file fail this node's health checks, by their ids. */
  readonly failingServers: () => ReadonlyMap<string, string>
  /** Returns the traffic controller of the current Raft term. Null unless this node leads. */
  readonly trafficController: () => TrafficController | null
  /** Polls a tap in this node's ingress. */
  readonly pollTap: (poll: TapPoll) => Promise<TapReport>
  /** Searches the failed and slow requests that this node has kept. */
  readonly queryHistory: (query: HistoryQuery) => Promise<HistoryReport>
  /** Asks a ban list of this node's ingress about an address. Null if that gives no verdict. */
  readonly queryBan: (query: BanQuery) => Promise<BanVerdict | null>
  /** The route table of this node's ingress. Null until it has one. */
  readonly routeTable: () => RouteTable | null
  /** The address at which other nodes reach this one. */
  readonly advertiseAddress: string
  readonly dataPathPort: number
  /** Returns the endpoint of another node's API. */
  readonly dialApi: (node: NodeId) => NodeEndpoint
  /** Like `dialApi`, with a separate pool, so that long streams do not block short requests. */
  readonly dialStream: (node: NodeId) => NodeEndpoint
  readonly fanOut: FanOut
  readonly membership: MembershipCommands
  readonly succession: Pick<SuccessionWatch, 'formerMembership' | 'isForeign' | 'statement'>
  readonly diagnostics: DiagnosticSources
  readonly clock: Clock
  readonly random: Random
  readonly log: Log
}

/**
 * The origin of a request.
 * - `local`: a process with access to the unix socket.
 * - `peer`: another node, authenticated by its certificate.
 * - `user`: a remote client, authenticated by a certificate from `meshctl user add`.
 * - `scraper`: an unauthenticated client of the metrics port.
 */
export type Caller =
  | { readonly kind: 'local' }
  | { readonly kind: 'peer'; readonly node: NodeId }
  | { readonly kind: 'user'; readonly id: string; readonly address: string }
  | { readonly kind: 'scraper' }
