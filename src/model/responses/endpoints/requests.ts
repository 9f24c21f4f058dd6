// The queries and bodies of `Endpoints` that are not declared beside their responses.
import type { AliasKey } from '../../edge/aliases/alias.ts'
import type { UserRole } from '../../cluster/user.ts'
import type { NetworkSpec, ServiceSpec } from '../../docker.ts'
import type { AcmeSettings } from '../../edge/acme-settings.ts'
import type { EdgeSettings } from '../../edge/settings.ts'
import type { DataSpec } from '../../secrets/data-object.ts'

/** A boolean parameter. A client sends true as `1`, omits false, and sends a string as it is. */
export type Flag = boolean | `${boolean}` | undefined

/** Docker's `filters` parameter. An object must match every key, and any one value of each key. */
export type ListFilters = Readonly<Record<string, readonly string[]>>
export type Filtered = { readonly filters?: ListFilters }

/**
 * The query parameter `stale`, which reads the manager's own copy of the catalog and so needs no
 * quorum.
 */
export type Stale = { readonly stale?: Flag }

/** The `Version.Index` of the object that an update is based on. */
export type Versioned = { readonly version: number }

/**
 * The query parameters that limit events or logs to a period. Times are Unix seconds or RFC 3339.
 */
export type TimeRange = { readonly since?: string | undefined; readonly until?: string | undefined }

export type LogOptions = TimeRange & { readonly tail?: string | undefined } & {
  readonly [Name in 'stdout' | 'stderr' | 'follow' | 'timestamps' | 'details']?: Flag
} & {
  /** For the log of a task: masks the values of its variables and secrets. */
  readonly masked?: Flag
}

export type RotationQuery = {
  readonly [Name in 'rotateWorkerToken' | 'rotateManagerToken' | 'rotateManagerUnlockKey']?: Flag
}

/**
 * Selects audit entries: the last `tail` of each node from `since` on, which is in milliseconds
 * since the epoch.
 */
export type AuditQuery = { readonly since?: number; readonly tail?: number }

/** The query parameters that select backup repositories. Without a name, all are selected. */
export type BackupSelection = {
  /** A service, a volume, or `cluster` for the cluster's state. */
  readonly name?: string | undefined
  readonly target?: string | undefined
}

/** The body of `POST /networks/create`. A driver other than `overlay` goes to the node's engine. */
export interface NetworkCreateBody extends NetworkSpec {
  readonly Driver: string
  readonly Scope?: string
  readonly EnableIPv6?: boolean
  readonly ConfigOnly?: boolean
  readonly CheckDuplicate?: boolean
}

/** Isolates a network, or opens it again. */
export interface IsolationChange {
  readonly IsIsolated: boolean
  /** Replaces the callers that all services accept. Without it, they stay. */
  readonly Allow?: readonly string[]
  /** With `calls:NETWORK`, the network is isolated although that refuses calls that were seen. */
  readonly Accept?: readonly string[]
}

/** Connects a stand-alone container of the connected node to a network. */
export interface NetworkConnection {
  readonly Container: string
  readonly EndpointConfig: {
    readonly Aliases?: readonly string[]
    readonly IPAMConfig?: { readonly IPv4Address: string }
    readonly DriverOpts?: Readonly<Record<string, string>>
  }
}

/**
 * A request to validate a service's spec without storing it, as if the listed networks and services
 * had already been created or changed.
 */
export interface ServiceValidation {
  readonly Spec: ServiceSpec
  readonly NewNetworks: readonly string[]
  readonly ChangedServices: readonly string[]
}

/**
 * Creates a secret or config, or makes a new version of it if its data or template driver differs.
 * Services that use another version are updated. The labels are replaced by those of `Spec`.
 */
export interface PutData {
  readonly Spec: DataSpec
  /** Only reports what would happen. */
  readonly DryRun?: boolean | undefined
  /**
   * Present in a deploy: the names of the services of its files. A new version is then staged, and no service
   * gets it yet.
   */
  readonly DeployedServices?: readonly string[]
}

/** The body of `POST /mesh/users/create`. */
export interface UserRequest {
  readonly Name: string
  readonly Role: UserRole
  /** The stacks of a releaser. */
  readonly Stacks?: readonly string[]
  readonly PublicKeyPem: string
  readonly ValiditySeconds: number
  /** Names and addresses to add to the managers' certificates. */
  readonly Hosts: readonly string[]
}

export type NewAddress = { readonly Address: string; readonly Constraints: readonly string[] }

/** The body of `POST /mesh/edge`. `EntryPoints` and `Acme` are merged into the current ones. */
export type EdgeChange = Partial<Omit<EdgeSettings, 'Acme'>> & {
  /**
   * The ACME settings to change. `Enabled: false` turns ACME off, and `Removed` names the fields to
   * clear.
   */
  readonly Acme?: AcmeSettings & {
    readonly Enabled?: boolean
    readonly Removed?: readonly string[]
    /** Names on which a new DNS provider can be tried, besides those of the routes. */
    readonly KnownNames?: readonly string[]
  }
  /**
   * Removes the edge's fallback. `Fallback: null` would have no effect, because the API reads null
   * as an absent field.
   */
  readonly RemovesFallback?: boolean
  /** Forgets where the imported Traefik read its dynamic files. */
  readonly RemovesFileSource?: boolean
  /** Removes the record of a switch. */
  readonly RemovesSwitch?: boolean
  /** The targets to remove from `Reach`, whose other targets stay. */
  readonly RemovedReach?: readonly string[]
  /** The aliases to remove. An item of `Aliases` is added, or replaces the alias on its network. */
  readonly RemovedAliases?: readonly AliasKey[]
  readonly RemovedEntryPoints?: readonly string[]
  /**
   * The names or ids of the nodes whose containers no longer get routes. `Containers` may use names
   * too, and is added to the current list.
   */
  readonly RemovedContainers?: readonly string[]
}

/** The body of `POST /mesh/certificates`. */
export interface NewCertificate {
  readonly ChainPem: string
  readonly KeyPem: string
  /**
   * Where the certificate comes from. The default is `own`. An `imported` certificate is renewed by
   * ACME.
   */
  readonly Source?: 'own' | 'imported'
  readonly IsDefault?: boolean
}
