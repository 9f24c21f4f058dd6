import type { AddressReport, AddressResult } from '../../addresses/report.ts'
import type { ProgramProblems } from '../../backup/programs.ts'
import type { LegoProblem } from '../../certificates/lego-problem.ts'
import type { CallRecord } from '../../calls/call-record.ts'
import type { CertificateReport, JudgedCertificate } from '../../certificates/certificate-report.ts'
import type { StackTicket } from '../../cluster/stack-ticket.ts'
import type { NodeLabels } from '../../cluster/node-preset.ts'
import type { ApiSwarmHostFacts, OwnImportFacts } from '../../cluster/swarm-import.ts'
import type { AuditEntry } from '../../cluster/user.ts'
import type { CallerIdentity } from '../../cluster/watch.ts'
import type { NodeObservation } from '../../diagnosis/observations.ts'
import type { RedactedObject } from '../../diagnosis/redaction.ts'
import type { DoctorReport } from '../../diagnosis/report.ts'
import type { SiteAnswer } from '../../diagnosis/site-answer.ts'
import type { FilteredPort, NodeFirewall } from '../../diagnosis/filtered-port.ts'
import type { JobRun, NodeSpec, ServiceSpec } from '../../docker.ts'
import type { EdgeSettings } from '../../edge/settings.ts'
import type { AddedReceiver, NewReceiver, NotifyReport } from '../../notify/report.ts'
import type { DataKind, DataSpec } from '../../secrets/data-object.ts'
import type { Load } from '../../stats/load.ts'
import type {
  ClusterStats,
  DailyUsage,
  RouteHistory,
  ServiceHistory,
  UsagePeaks,
} from '../../stats/stats-api.ts'
import type { ApiDisruption, Disruption } from '../../traffic/disruption.ts'
import type { TrafficReport } from '../../traffic/figures.ts'
import type { VolumeReport } from '../../volumes/report.ts'
import type { MoveStarted } from '../../volumes/transfer-report.ts'
import type * as access from '../access.ts'
import type * as backups from '../backups.ts'
import type { CallReport } from '../calls.ts'
import type * as extensions from '../extensions.ts'
import type * as images from '../images.ts'
import type { LinkReport, NodeLinks } from '../links.ts'
import type * as objects from '../objects.ts'
import type { CreateResult, EmptyResult, WriteResult } from '../objects.ts'
import type * as recovery from '../recovery.ts'
import type * as releases from '../releases.ts'
import type { RestorePointReport } from '../restore-points.ts'
import type { RouteDetails } from '../route-details.ts'
import type { ApiRouteExplanation, RouteQuestion } from '../route-explanation.ts'
import type { ApiSettings, GivenSetting } from '../settings.ts'
import type { ApiInfo, ApiVersion, ImageDistribution } from '../system.ts'
import type { TapQuery } from '../tap.ts'
import type { ApiPreview, ApiTrafficStatus } from '../traffic.ts'
import type * as requests from './requests.ts'
import type { BackupSelection, Filtered, Flag, LogOptions, Stale, Versioned } from './requests.ts'

/** With `since`, the response is a `DocumentDelta` of the declared response. Only the dashboard asks for that. */
type Since = { since?: string }

/**
 * The endpoints that meshd implements, without a version prefix. `/mesh` has its extensions.
 *
 * A path has at most one parameter: `{}` matches one path segment, and `{*}` one or more. A
 * `response` of null is an empty body, and a row without a `response` is a stream or is not JSON.
 */
export interface Endpoints extends DataEndpoints {
  'GET /_ping': object
  'GET /version': { response: ApiVersion }
  'GET /info': { response: ApiInfo }
  'GET /metrics': object
  /** Streams events. The stream ends only if `until` is set. */
  'GET /events': { query: Filtered & requests.TimeRange }
  /** Looks up an image's digest and platforms in its registry, through the daemon's engine. */
  'GET /distribution/{*}/json': { response: ImageDistribution }

  'GET /swarm': { response: objects.ApiSwarm }
  /**
   * Changes the cluster's spec. The body must be complete: the spec that was read, with the changes
   * applied.
   */
  'POST /swarm/update': {
    query: Versioned & requests.RotationQuery
    body: objects.ApiSwarm['Spec']
    response: WriteResult | null
  }
  /**
   * Creates a cluster. It takes Docker's `InitRequest`, and returns the id of the connected node.
   */
  'POST /swarm/init': { body: object; response: string }
  /** Joins the connected node to a cluster. It takes Docker's `JoinRequest`. */
  'POST /swarm/join': { body: object; response: null }
  /** Takes the connected node out of its cluster. It returns once the node's tasks have stopped. */
  'POST /swarm/leave': { query: { force?: Flag }; response: WriteResult | null }
  'GET /swarm/unlockkey': { response: objects.ApiUnlockKey }
  /** Unlocks the connected manager only. */
  'POST /swarm/unlock': { body: objects.ApiUnlockKey; response: null }
  /** A backup of the catalog. It contains all secrets of the cluster. */
  'GET /mesh/snapshot': object
  'POST /mesh/snapshot': {
    /** `foreign` admits the snapshot of another cluster. */
    query: { foreign?: Flag; 'dry-run'?: Flag }
    body: Uint8Array
    response: extensions.RestoreResult
  }
  'GET /mesh/snapshots': { response: extensions.SavedSnapshots }
  'GET /mesh/snapshots/{}': object

  'GET /nodes': { query: Filtered; response: objects.ApiNode[] }
  /** Returns one node, by its id, its name, an id prefix, or `self`. */
  'GET /nodes/{}': { response: objects.ApiNode }
  'DELETE /nodes/{}': { query: { force?: Flag }; response: WriteResult | null }
  'POST /nodes/{}/update': { query: Versioned; body: NodeSpec; response: WriteResult | null }
  'GET /mesh/import': { response: ApiSwarmHostFacts }
  'GET /mesh/import/self': { response: OwnImportFacts }
  'GET /mesh/import/probe': { query: { site: string }; response: SiteAnswer }
  'GET /mesh/node-presets': { response: extensions.NodePresets }
  'POST /mesh/node-presets/{}': { body: { Labels: NodeLabels }; response: EmptyResult }
  /** Removes unused images and the containers of ended tasks. */
  'POST /mesh/prune': { query: { 'dry-run'?: Flag }; response: extensions.NodePruneReport[] }

  'GET /services': { query: Filtered & { status?: Flag }; response: objects.ApiService[] }
  'POST /services/create': {
    /** `previewed`: the client has shown the warnings of `POST /mesh/access/validate`. */
    query: { imported?: Flag; previewed?: Flag }
    body: ServiceSpec
    response: CreateResult & WriteResult
  }
  'GET /services/{}': { query: { insertDefaults?: Flag }; response: objects.ApiService }
  'DELETE /services/{}': { response: null }
  'POST /services/{}/update': {
    query: Versioned & {
      imported?: Flag
      previewed?: Flag
      restart?: Flag
      rollback?: 'previous'
      registryAuthFrom?: string
    }
    body: ServiceSpec
    response: WriteResult
  }
  /** Replaces the registry credentials without updating the service. */
  'POST /services/{}/registry-auth': { response: WriteResult }
  /** Starts a run of a job without changing its spec. */
  'POST /services/{}/run': { response: Pick<JobRun, 'JobIteration'> }
  /** Creates the job of `meshctl run`. */
  'POST /services/{}/one-offs': {
    body: extensions.OneOffRequest
    response: extensions.CreatedOneOff
  }
  'GET /services/{}/explanation': { query: Stale; response: extensions.ApiExplanation }
  'GET /services/{}/traffic': { query: Stale; response: ApiTrafficStatus }
  /** Ends the step of a canary, or with `full` all of its steps. */
  'POST /services/{}/promote': { query: { full?: Flag }; response: WriteResult }
  'POST /services/{}/preview': { response: ApiPreview }
  /** Wakes a sleeping service. It returns before the tasks run. */
  'POST /services/{}/wake': { response: WriteResult }
  /** Asks the leader to spread the tasks evenly. It returns at once. */
  'POST /services/{}/rebalance': { response: WriteResult }
  'GET /services/{}/logs': { query: LogOptions }
  /** The first request of a deploy by meshctl 1.4. It is always refused. */
  'GET /mesh/stacks/{}/ticket': { response: null }
  /** Lists the newest release of each stack. */
  'GET /mesh/releases': { query: Stale; response: releases.ReleaseSummary[] }
  /** The parameter of these is the name of a stack. */
  'GET /mesh/releases/{}': { query: Stale; response: releases.ReleaseRecord[] }
  'GET /mesh/releases/{}/ticket': { response: StackTicket }
  'POST /mesh/releases/{}': { body: releases.DeployRequest; response: releases.StoredRelease }
  'GET /mesh/releases/{}/progress': {
    query: { number: number }
    response: releases.ReleaseProgress
  }
  'GET /mesh/releases/{}/rollback': {
    query: { to?: number | undefined; data?: Flag }
    response: releases.RollbackPlan
  }
  'POST /mesh/releases/{}/rollback': {
    body: releases.StackRollbackRequest
    response: releases.StoredRelease
  }
  'POST /mesh/services/validate': { body: requests.ServiceValidation; response: EmptyResult }
  'GET /tasks': { query: Filtered; response: objects.ApiTask[] }
  'GET /tasks/{}': { response: objects.ApiTask }
  'GET /tasks/{}/logs': { query: LogOptions }
  /** Resolves `SERVICE`, `SERVICE.SLOT`, `SERVICE.NODE` or a task id. 409 if no such task runs. */
  'GET /mesh/running-task/{}': { response: extensions.RunningTaskName }

  'GET /networks': { query: Filtered; response: objects.ApiNetwork[] }
  'POST /networks/create': { body: requests.NetworkCreateBody; response: objects.CreatedNetwork }
  'POST /networks/prune': { query: Filtered; response: objects.PrunedNetworks }
  'GET /networks/{}': { query: { verbose?: Flag; scope?: string }; response: objects.ApiNetwork }
  'DELETE /networks/{}': { response: null }
  'POST /networks/{}/connect': { body: requests.NetworkConnection; response: null }
  'POST /networks/{}/disconnect': { body: { Container: string; Force: boolean }; response: null }
  'POST /mesh/networks/{}/isolation': {
    body: requests.IsolationChange
    response: objects.IsolationResult
  }
  'POST /mesh/networks/validate': { body: requests.NetworkCreateBody; response: EmptyResult }

  'GET /mesh/calls': {
    query: { service?: string | undefined; suggest?: Flag }
    response: CallReport
  }
  'GET /mesh/access': { query: Stale & { name?: string }; response: access.AccessReport }
  /** Tells what a change would open and close, and stores nothing. */
  'POST /mesh/access/validate': { body: access.AccessProposal; response: access.AccessPreview }

  /** Returns the edge's settings. `brief` omits the dynamic file, whose reads are audited. */
  'GET /mesh/edge': { query: Stale & { brief?: Flag }; response: EdgeSettings }
  'GET /mesh/edge/aliases': { query: Stale; response: extensions.ApiAliasStatus[] }
  'POST /mesh/edge': { body: requests.EdgeChange; response: extensions.EdgeResult }
  'GET /mesh/edge/watcher': { response: { readonly SourceHash: number } }
  'GET /mesh/routes': { query: Stale & Since; response: extensions.ApiRouter[] }
  'GET /mesh/routes/outages': { query: Stale; response: extensions.ApiRouteOutage[] }
  /** What stopping tasks have cost the clients of each service in the last `period-ms`. */
  'GET /mesh/disruptions': { query: { 'period-ms': number }; response: ApiDisruption[] }
  'GET /mesh/routes/inspect': {
    query: Stale & { name: string; protocol?: string }
    response: RouteDetails
  }
  /** Says what the edge does with a request. It needs no quorum. */
  'GET /mesh/routes/explain': { query: { request: RouteQuestion }; response: ApiRouteExplanation }
  'GET /mesh/ingress': { query: { errors?: boolean }; response: extensions.ApiIngress[] }
  /** Lists the floating addresses. It needs no quorum, and no manager. */
  'GET /mesh/addresses': { response: readonly AddressReport[] }
  'POST /mesh/addresses': { body: requests.NewAddress; response: AddressResult }
  'POST /mesh/addresses/{}/move': { body: { Node: string }; response: AddressResult }
  'DELETE /mesh/addresses/{}': { response: null }
  'GET /mesh/certificates': { query: Stale; response: JudgedCertificate[] }
  'POST /mesh/certificates': {
    body: requests.NewCertificate
    response: extensions.AddedCertificate
  }
  /** Returns one certificate, by its id, a DNS name, or an id prefix. */
  'GET /mesh/certificates/{}': { response: CertificateReport }
  /** Returns a valid certificate with its private key. */
  'GET /mesh/certificates/{}/export': {
    response: { Names: readonly string[]; NotAfter: string; ChainPem: string; KeyPem: string }
  }
  'DELETE /mesh/certificates/{}': { response: null }
  /** Replaces the key of the ACME account. The next order registers the new account. */
  'POST /mesh/certificates/rotate-account': { response: null }
  /** Orders a certificate again. It does not wait for the CA. */
  'POST /mesh/certificates/{}/renew': { response: extensions.RenewalResult }

  /** Returns the load of the cluster. With `service`, it has only the tasks of that service. */
  'GET /mesh/stats': {
    query: Since & { service?: string | undefined; tasks?: Flag }
    response: ClusterStats
  }
  'GET /mesh/stats/nodes/{}': { response: NodeLinks }
  'GET /mesh/stats/nodes/{}/usage': { response: DailyUsage }
  'GET /mesh/stats/route': { query: { name: string }; response: RouteHistory }
  'GET /mesh/stats/services/{}': { response: ServiceHistory }
  'GET /mesh/stats/services/{}/usage': { response: DailyUsage }
  /** Streams the requests of all nodes, as one `TapBatch` on each line. */
  'GET /mesh/tap': { query: TapQuery }
  'GET /mesh/watch': object
  'GET /mesh/doctor': { response: DoctorReport }
  'GET /mesh/doctor/firewall': {
    query: { ports?: string; targets?: string }
    response: readonly NodeFirewall[]
  }
  'GET /mesh/debug/state': { response: RedactedObject[] }
  'GET /mesh/debug/nodes/{}': { response: extensions.NodeFiles }
  'GET /mesh/settings': { response: ApiSettings }
  'GET /mesh/notifications': { query: Stale; response: NotifyReport }
  'POST /mesh/notifications/receivers': { body: NewReceiver; response: AddedReceiver }
  'DELETE /mesh/notifications/receivers/{}': { response: null }
  /** Sends a test message, and returns once the receiver has accepted it. */
  'POST /mesh/notifications/receivers/{}/test': { response: null }

  'GET /mesh/whoami': { query: { folder?: string }; response: CallerIdentity }
  'GET /mesh/users': { response: extensions.ApiUser[] }
  'POST /mesh/users/create': { body: requests.UserRequest; response: extensions.CreatedUser }
  'DELETE /mesh/users/{}': { response: null }
  'GET /mesh/audit': { query: requests.AuditQuery; response: extensions.AuditReport[] }

  /** The parameter is the id of a service. */
  'GET /mesh/restore-points/{}': { response: RestorePointReport }
  'POST /mesh/restore-points/{}/rollback': { body: { ID: string }; response: WriteResult }

  /** Lists the cluster's volumes. `filters` is `ListFilters` as JSON. */
  'GET /mesh/volumes': { query: Stale & { filters?: string }; response: VolumeReport[] }
  /** Takes `NAME`, `NAME@NODE`, or the id of a home, and returns one entry for each home. */
  'GET /mesh/volumes/{}': { response: VolumeReport[] }
  'DELETE /mesh/volumes/{}': { query: { force?: Flag }; response: WriteResult }
  /** Records the machine on which a Swarm's service had a volume. */
  'POST /mesh/volumes/{}/import': {
    body: { Hostname: string; Service: string }
    response: EmptyResult
  }
  /** Starts a move, or cancels a move if `Node` is the home. */
  'POST /mesh/volumes/{}/move': { body: { Node: string }; response: MoveStarted }
  'POST /mesh/volumes/{}/restore': {
    body: recovery.VolumeRestoreRequest
    response: recovery.VolumeRestorePlan | recovery.StackRestorePlan
  }
  'POST /mesh/volumes/{}/failover': {
    /** The requests with the same random `command` share what the targets have shown. */
    query: { command?: string }
    body: recovery.VolumeRestoreRequest
    response: recovery.VolumeRestorePlan
  }
  'GET /mesh/volumes/{}/dump': { query: { at?: string | undefined; target?: string | undefined } }

  'GET /mesh/backup-targets': { response: backups.ApiBackupTarget[] }
  'POST /mesh/backup-targets': {
    body: backups.NewBackupTarget
    response: backups.AddedBackupTarget
  }
  'POST /mesh/backup-targets/{}/update': { body: backups.BackupTargetUpdate; response: WriteResult }
  'DELETE /mesh/backup-targets/{}': { response: null }
  'GET /mesh/backups': { query: Stale & BackupSelection; response: backups.JudgedBackup[] }
  'GET /mesh/backups/gaps': {
    query: Pick<BackupSelection, 'name'> & Stale & { excluded?: Flag }
    response: backups.SkippedMount[]
  }
  'GET /mesh/backups/passwords': { query: BackupSelection; response: recovery.RepositoryPassword[] }
  'POST /mesh/backups/run': RunRequest
  'POST /mesh/backups/verify': RunRequest
  'POST /mesh/backups/restore': {
    body: recovery.MountRestoreRequest
    response: recovery.MountRestorePlan
  }
  'POST /mesh/recovery': { body: recovery.RecoveryRequest; response: recovery.RecoveryPlan }

  'GET /mesh/images': { query: Stale & { copies?: Flag }; response: images.ApiImage[] }
  'POST /mesh/images/validate': { body: images.ImageOffer; response: images.MissingBlobs }
  /**
   * Uploads one blob of an image. The body is the blob, compressed with Zstandard, without its
   * first `offset` bytes.
   */
  'POST /mesh/image-blobs/{}': { query: { offset?: number }; response: EmptyResult }
  /**
   * Completes the push of an image whose blobs are uploaded. It returns once a majority of the
   * managers has copied the blobs.
   */
  'POST /mesh/images/{*}/push': { body: { Config: string }; response: images.ImagePushResult }
  /**
   * Returns the ports that an image exposes, such as `80/tcp`. They are null if the node's engine
   * lacks the image, unless `pull` is set.
   */
  'POST /mesh/images/{*}/ports': { query: { pull?: Flag }; response: { Ports: string[] | null } }
  'DELETE /mesh/images/{*}': { response: images.ImageRemoval }

  // Nodes call these endpoints on each other, and check each response with a schema.
  'GET /mesh/audit/self': { query: requests.AuditQuery; response: readonly AuditEntry[] }
  'GET /mesh/doctor/firewall/self': {
    query: { ports?: string; targets?: string }
    response: readonly FilteredPort[]
  }
  'GET /mesh/doctor/self': {
    query: { index?: number; programs?: string }
    response: { startedAtMs: number; endedAtMs: number; observation: NodeObservation }
  }
  'GET /mesh/disruptions/self': { query: { 'period-ms': number }; response: readonly Disruption[] }
  'GET /mesh/calls/self': { response: CallRecord }
  'GET /mesh/stats/links/self': { response: LinkReport }
  'GET /mesh/ingress/self': { query: { errors?: boolean }; response: extensions.IngressReport }
  'GET /mesh/logs': object
  'GET /mesh/logs/removed': {
    query: requests.LogOptions & { service: string }
    response: readonly extensions.RemovedTask[]
  }
  'GET /mesh/lego/self': {
    query: { provider: string; secret: string }
    response: { problem: LegoProblem | null }
  }
  'GET /mesh/programs/self': { response: ProgramProblems }
  'POST /mesh/prune/self': { query: { 'dry-run'?: Flag }; response: extensions.NodeCleanup }
  'GET /mesh/settings/self': { response: readonly GivenSetting[] }
  'GET /mesh/stats/self': { response: object }
  'GET /mesh/stats/self/route': { query: { name: string }; response: Load[] }
  'GET /mesh/stats/self/{}': { response: Load[] }
  'GET /mesh/stats/usage/self': { query: { service?: string }; response: UsagePeaks }
  'GET /mesh/tap/self': { query: { poll: string; history?: string }; response: object }
  'GET /mesh/traffic/self': { query: { fresh?: Flag }; response: TrafficReport }
  'POST /mesh/traffic/wake/{}': { query: { cause?: string }; response: EmptyResult }
  'DELETE /mesh/volumes/self/{}': { response: null }
}

/**
 * The endpoints for secrets and configs. A name or an id prefix selects the current version, and an
 * id any version.
 */
type DataEndpoints = Record<`GET /${DataKind}s`, { query: Filtered; response: objects.ApiData[] }> &
  Record<
    `POST /${DataKind}s/create`,
    { body: DataSpec; response: CreateResult & Partial<WriteResult> }
  > &
  Record<`GET /${DataKind}s/{}`, { response: objects.ApiData }> &
  Record<`DELETE /${DataKind}s/{}`, { response: null }> &
  Record<`POST /${DataKind}s/{}/update`, DataUpdate> &
  Record<
    `POST /mesh/${DataKind}s/put`,
    { body: requests.PutData; response: extensions.PutDataResult }
  >

type DataUpdate = { query: Versioned; body: DataSpec; response: WriteResult | null }
/**
 * An endpoint that requests backups or trial restores. The response has the affected repositories
 * as they were before.
 */
type RunRequest = {
  query: BackupSelection & { 'accept-size'?: Flag }
  response: backups.BackupReport[]
}

/** A method and a path, such as `GET /nodes/{}`. */
export type EndpointName = keyof Endpoints

type Column<Row, Key extends string> = Row extends Record<Key, infer Value> ? Value : never

/** The query parameters of an endpoint. Like the next two types, it is `never` if the row has none. */
export type QueryOf<Name extends EndpointName> = Column<Endpoints[Name], 'query'>
export type BodyOf<Name extends EndpointName> = Column<Endpoints[Name], 'body'>
export type ResponseOf<Name extends EndpointName> = Column<Endpoints[Name], 'response'>
