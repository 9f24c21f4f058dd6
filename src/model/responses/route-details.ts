// The response of `GET /mesh/routes/inspect`.
import type { JudgedCertificate } from '../certificates/certificate-report.ts'
import type { Middleware } from '../edge/middleware.ts'

/** What a request of one router passes. It adds to the router's entry in `GET /mesh/routes`. */
export interface RouteDetails {
  /** In the order in which a request passes them, with those of chains and entry points. */
  readonly Middlewares: readonly ApiRouteStep[]
  readonly Targets: readonly ApiRouteTarget[]
  /** The hosts for which the edge terminates TLS. Without `Certificate`, a host gets the self-signed default. */
  readonly Hosts: readonly { readonly Name: string; readonly Certificate?: JudgedCertificate }[]
}

/** A middleware without its options, which may be credentials. */
export interface ApiRouteStep {
  /** Absent for a step that meshd has added. */
  readonly Name?: string
  readonly Kind: Middleware['kind']
  /** What it asks of a client, if it is a guard. */
  readonly Guard?: string
  /** The service that it calls for a login or an error page. */
  readonly ServiceID?: string
}

/** A task, a container or an outside server to which a router leads. */
export interface ApiRouteTarget {
  readonly Kind: 'task' | 'container' | 'server'
  readonly Name: string
  readonly Port: number
  /** Empty for a server. */
  readonly NodeID: string
  /** Empty unless it is a task. */
  readonly ServiceID: string
  /** `closed`: nothing listens on its port. `unhealthy`: it fails the route's health check. */
  readonly State: 'ready' | 'closed' | 'unhealthy'
}
