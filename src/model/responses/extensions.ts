// The responses of the endpoints that Docker does not have.
import type { NodeLabels } from '../cluster/node-preset.ts'
import type { AuditEntry, User } from '../cluster/user.ts'
import type { RouterDeclaration } from '../edge/declarations.ts'
import type { EdgeSettings } from '../edge/settings.ts'
import type { CreateResult, WriteResult } from './objects.ts'
import type { CodedWarning } from '../warnings.ts'
import type { Remedy } from '../remedies.ts'

/** An entry of `GET /mesh/ingress`: the published ports of one node. */
export interface ApiIngress extends IngressReport {
  readonly NodeID: string
  readonly NodeName: string
}

/** The response of `GET /mesh/ingress/self`. */
export interface IngressReport {
  /** Why the ports are unknown. Absent if the node reported them. */
  readonly Error?: string
  readonly Ports: readonly ApiIngressPort[]
  /** Only with `errors=true`: the errors since the daemon started. */
  readonly Errors?: readonly IngressError[]
}

/** Requests or TLS handshakes that have failed on one node in the same way. */
export interface IngressError {
  /** An HTTP status, or `TLS`. */
  readonly Status: string
  /** Why they failed: a constant of meshd or OpenSSL, without bytes of the client. */
  readonly Reason: string
  /** The code of `Reason`, if a program acts on it. With `from-task`, the ingress has only passed the status on. */
  readonly Code?: 'no-route' | 'from-task' | undefined
  /**
   * What they were for: `SERVICE:PORT`, or the host that the client has named. No path is kept,
   * because it may hold a token.
   */
  readonly Target: string
  readonly Detail: string
  /** The address of the last client. */
  readonly Client: string
  readonly Count: number
  readonly LastAtMs: number
}

/** One published port on one node. */
export interface ApiIngressPort {
  readonly Port: number
  readonly Protocol: string
  readonly Mode: string
  /** Where tasks find the client's address; see `ClientAddressMode`. Absent if no task runs. */
  readonly ClientAddress?: string | undefined
  readonly ServiceID: string
  readonly ServiceName: string
  /** The addresses on which the port is bound. */
  readonly Listening: readonly string[]
  /** Whether it is bound on all requested addresses that the node has. */
  readonly Bound: boolean
  /** The number of tasks that can receive traffic. */
  readonly Tasks: number
  readonly Warnings: readonly string[]
  /** The remedy for the first warning, if that is an error. */
  readonly Remedy?: Remedy | undefined
}

/** Which requests reach the targets of a router. Only a router that is served has these fields. */
export interface RouterAccess {
  /** What every client must pass, in the words of `meshctl access`. */
  readonly Guards?: readonly string[]
  /** The names of the services that it asks for a login. Absent if there is none. */
  readonly LoginServices?: readonly string[]
  /** A replica declares the same router, and its route leads to the tasks of both. */
  readonly IsDuplicate?: true
  /** It answers every request with a redirect. */
  readonly IsRedirect?: true
  /** The router that gets all its requests instead; with `IsPartial`, only for some of its hosts. */
  readonly ShadowedBy?: {
    readonly Name: string
    readonly Protocol: RouterDeclaration['protocol']
    readonly Priority: number
    readonly IsPartial: boolean
  }
}

/** An entry of `GET /mesh/routes`. Without a `Name`, it holds only problems of a service. */
export interface ApiRouter extends RouterAccess {
  readonly Name?: string
  /** For `ROUTER@ENTRYPOINT`, which the defaults of an entry point have split off: the name without that suffix. */
  readonly PartOf?: string
  readonly ServiceID: string
  readonly ServiceName: string
  readonly Protocol?: RouterDeclaration['protocol']
  readonly Rule?: string
  readonly Priority?: number
  readonly EntryPoints?: readonly string[]
  /**
   * How the router uses TLS. `redirect`: on `websecure`, with a
   * redirect from `web`. `mutual`: its clients need a certificate.
   */
  readonly TLS?: RouterDeclaration['tls'] | 'mutual'
  readonly Middlewares?: readonly string[]
  /** Where the router forwards to, each as `SERVICE:PORT`. */
  readonly Targets?: readonly string[]
  /** The number of tasks that accept connections. */
  readonly Tasks?: number
  /**
   * Whether the router is served. `closed`: it answers 503. `off`: it is not served. `inactive`: it
   * belongs to a container, and a service has its host.
   */
  readonly State?: 'active' | 'closed' | 'off' | 'inactive'
  /** Why the router serves no site. Set only for the causes that an import tells apart. */
  readonly Cause?: 'invalid-in-traefik' | 'page-of-traefik'
  readonly Problems: readonly string[]
}

/** An entry of `GET /mesh/routes/outages`: a route of a service that is not served. */
export interface ApiRouteOutage {
  readonly Name: string
  readonly ServiceID: string
  readonly ServiceName: string
  /**
   * `broken`: its state is not `active`, or its login is missing or stopped. `no-listener`: no task
   * accepts on the TCP port of its backend or its login. `outranked`: other routes get all its requests.
   */
  readonly Cause: 'broken' | 'no-listener' | 'outranked'
  readonly Problem: string
  /** With `outranked`: the values of `--accept`, each of which allows that. */
  readonly RiskIDs?: readonly string[]
  /** With `no-listener`: how long the youngest of its tasks has been running. */
  readonly UptimeMs?: number
  /** With `no-listener`: the port before a change of the labels, at which the tasks still serve the route. */
  readonly FormerPort?: number
}

/** What the dashboard's proxy passes on of `GET /mesh/edge`. */
export type EdgeSummary = Pick<EdgeSettings, 'Enabled' | 'EntryPoints' | 'Constraints'>

/** An item of `GET /mesh/edge/aliases`: the state of one alias on one node. */
export interface ApiAliasStatus {
  readonly Network: string
  readonly Node: string
  /**
   * `waiting`: another container still has its name or address, or the edge's port is not open yet.
   * `starting`: that container has stopped, and the engine starts the alias's placeholder.
   * `releasing`: it has been removed, but the node has not finished that.
   */
  readonly State: 'active' | 'waiting' | 'starting' | 'failed' | 'unknown' | 'releasing'
  readonly Addresses: readonly string[]
  readonly Problem?: string
  readonly Hint?: string
}

/** The response of the dashboard's own `POST /session`. */
export interface SignInResult {
  readonly Session: string
}

/** The response of `POST /mesh/edge`. */
export interface EdgeResult {
  readonly Settings: EdgeSettings
  /** The names of the nodes that meet its constraints. */
  readonly Nodes: readonly string[]
  readonly Warnings: readonly string[]
  readonly WarningCodes?: readonly CodedWarning[]
}

/** Why tasks of a service are pending: one line per scheduling filter, and a suggestion. */
export interface ApiExplanation {
  readonly Lines: readonly string[]
  readonly Hint: string
}

/** The response of `GET /mesh/running-task/{target}`. */
export interface RunningTaskName {
  /** The full name, `service.slot.id` or `service.node.id`. */
  readonly Name: string
  readonly NodeName: string
}

/** The objects that a restore changed or would change, each as its kind and name: `service web`. */
export interface RestoreResult {
  readonly Created: readonly string[]
  readonly Updated: readonly string[]
  readonly Removed: readonly string[]
  /** Names of nodes that are in the snapshot and not in the cluster. */
  readonly MissingNodes: readonly string[]
  /** When the snapshot was taken, and the manager's time, in RFC 3339. */
  readonly TakenAt: string
  readonly Now: string
}

/** What `POST /mesh/secrets/put` or `POST /mesh/configs/put` did, or would do. */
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
  /** In a dry run: the secret stands for a large copy, whose blob must be uploaded first. */
  readonly NeedsUpload?: true
  /** One warning for each service whose canary keeps the earlier version in use. */
  readonly Warnings?: readonly string[]
}

/** An entry of `GET /mesh/users`. */
export type ApiUser = User & { readonly ID: string }

/** A new user with its certificate. `Managers` are `host:port`. */
export interface CreatedUser extends ApiUser {
  readonly CertificatePem: string
  readonly CaCertificatePem: string
  readonly Managers: readonly string[]
  /** The user's earlier certificates, which stay valid. */
  readonly Earlier: readonly Pick<ApiUser, 'ID' | 'ExpiresAt'>[]
  /** What a releaser will not be able to deploy. */
  readonly Warnings?: readonly string[]
}

/** The audit entries of one node, or why they are missing. */
export interface AuditReport {
  readonly NodeName: string
  readonly Error?: string
  readonly Entries: readonly AuditEntry[]
}

/** One node's files of a debug bundle, by name. `Error` completes a sentence about the node. */
export type NodeFiles =
  | { readonly Files: Readonly<Record<string, string>> }
  | { readonly Error: string }

/** The response of `GET /mesh/node-presets`: labels by host name in lower case. */
export type NodePresets = Readonly<Record<string, NodeLabels>>

/** The response of `POST /mesh/certificates`. */
export interface AddedCertificate extends CreateResult, WriteResult {
  readonly Names: readonly string[]
}

/** The response of `POST /mesh/certificates/{id}/renew`: the names that are being ordered. */
export interface RenewalResult extends WriteResult {
  readonly Names: readonly string[]
}

/** The response of `GET /mesh/snapshots`: the snapshots of the catalog that a manager has kept. */
export interface SavedSnapshots {
  /** The saved snapshots, newest first. */
  readonly Snapshots: readonly {
    readonly ID: string
    /** When the snapshot was taken, in RFC 3339. */
    readonly TakenAt: string
    readonly Bytes: number
    readonly Services: number
  }[]
  /** Why the current state could not be kept as a snapshot, or null. */
  readonly Error: string | null
}

/** The response of `POST /mesh/prune/self`: what a node removed, or would remove in a dry run. */
export interface NodeCleanup {
  /** The removed images. `Size` is in bytes, and includes the layers that other images share. */
  readonly Images: readonly { readonly Name: string; readonly Size: number }[]
  readonly Containers: readonly string[]
  /** By how much the free space of its images' disk grew. 0 in a dry run. */
  readonly ReclaimedBytes: number
  /** Why the cleanup has failed, in part or in whole. */
  readonly Error?: string
}

/** An item of the response of `POST /mesh/prune`. */
export interface NodePruneReport extends NodeCleanup {
  readonly NodeID: string
  readonly Name: string
}

/** A task that has left the catalog, and whose log its node keeps. */
export interface RemovedTask {
  readonly ID: string
  readonly Slot: number
}

/** What a one-off container has other than its service. The fields are those of Docker's `Config`. */
export interface OneOffRequest {
  /** Empty for the service's own command. */
  readonly Cmd: readonly string[]
  readonly Entrypoint?: readonly string[]
  readonly Env?: readonly string[]
  readonly User?: string
  readonly WorkingDir?: string
  readonly Tty?: boolean
  /** It may write to the service's data even while the service does. */
  readonly Writable?: boolean
}

/** A stored one-off. */
export interface CreatedOneOff {
  /** The id of its job. */
  readonly ID: string
  /** The targets of the mounts that outlast its container. */
  readonly LastingPaths: readonly string[]
  /** Those of them that it may only read, because `Writer` may be writing to them. */
  readonly ReadOnlyPaths: readonly string[]
  /** The name of a service that may write to that data. */
  readonly Writer: string | null
}
