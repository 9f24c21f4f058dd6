// The bodies and options of requests. Specs and responses are types of `src/model`.
import type { NetworkSpec } from '#model/docker.ts'
import type { AcmeSettings } from '#model/edge/acme-settings.ts'
import type { EdgeSettings } from '#model/edge/settings.ts'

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
  readonly DriverOpts?: Readonly<Record<string, string>>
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

export interface PutDataOptions {
  /** Only reports what would happen. */
  readonly isDryRun?: boolean
  /** The names of services that the caller updates itself. */
  readonly skipServices?: readonly string[]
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
