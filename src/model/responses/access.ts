// The bodies of `/mesh/access`.
import type { ServiceSpec } from '../docker.ts'
import type { EdgeChange } from './endpoints/requests.ts'
import type { ApiRouter } from './extensions.ts'

/** One way to a service, a container or a server; see `AccessWay`. */
export interface ApiWay {
  readonly Target: string
  readonly TargetKind: 'service' | 'container' | 'server'
  readonly Stack: string
  readonly Port: string
  readonly Kind: 'route' | 'published-port' | 'host-port' | 'network'
  readonly Name: string
  /** For a route: its router, as in `GET /mesh/routes`. */
  readonly Router?: Required<Pick<ApiRouter, 'Name' | 'Protocol'>>
  readonly Address: string
  /** The addresses within `Address` that another route guards or refuses. */
  readonly Except: readonly string[]
  readonly ClientKind: 'anyone' | 'node' | 'proxies' | 'nobody' | 'network'
  readonly Clients: string
  readonly Guards: readonly string[]
  readonly IsOpenOnPurpose: boolean
}

/** The response of `GET /mesh/access`. */
export interface AccessReport {
  readonly Ways: readonly ApiWay[]
  /** The unguarded ways to guarded ports. */
  readonly Warnings: readonly string[]
}

/** A change whose effect on access is to be shown. Nothing of it is stored. */
export interface AccessProposal {
  /** Each is created, or replaces the service with its name. */
  readonly Services?: readonly ServiceSpec[]
  /** The names of the services to remove. */
  readonly RemovedServices?: readonly string[]
  readonly NewNetworks?: readonly { readonly Name: string; readonly Attachable: boolean }[]
  readonly Edge?: EdgeChange
  /** Asks for `AccessPreview.Routes`. */
  readonly ListsRoutes?: boolean
  /** For `edge import`: the containers of a node as its engine lists them, and the names of its bridges. */
  readonly Engine?: {
    readonly Node: string
    readonly Containers: readonly object[]
    readonly Bridges: readonly string[]
  }
}

/** The response of `POST /mesh/access/validate`. */
export interface AccessPreview {
  readonly Changes: readonly {
    readonly Effect: 'opens' | 'restricts' | 'closes'
    /** The way's name, as in `ApiWay`. */
    readonly Name: string
    readonly Text: string
    /** It lets in clients whom a guard has kept out. */
    readonly LiftsGuard: boolean
    /** With `Engine`: why Traefik has kept this way closed, or an empty string. */
    readonly TraefikRefusal: string
  }[]
  /** With `ListsRoutes`: the routers after the change, as `GET /mesh/routes` would list them. */
  readonly Routes?: readonly ApiRouter[]
  /** The unguarded ways to guarded ports: those of the proposal's services, and all that are new. */
  readonly Warnings: readonly string[]
}
