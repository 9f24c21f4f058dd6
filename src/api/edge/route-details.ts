// The middlewares, targets and certificates of one router.
import { hasOwnDefault, healthOfCertificate } from '#manager/health/certificate-rules.ts'
import { formatHostPort } from '#mesh/base/host-port.ts'
import { guardOfStep } from '#model/access/guards.ts'
import {
  reportCertificates,
  type JudgedCertificate,
} from '#model/certificates/certificate-report.ts'
import { servedCertificate } from '#model/certificates/derive-credentials.ts'
import { demandOf } from '#model/certificates/order-plan.ts'
import { servedEdgeOf } from '#model/cluster/edge-containers.ts'
import { buildRoutes } from '#model/edge/table/build-routes.ts'
import { hostsOf } from '#model/edge/rule-overlap.ts'
import type { LinkedRouter } from '#model/edge/link/linked-router.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import { nameOfStep } from '#model/edge/resolve/middlewares.ts'
import type { Middleware } from '#model/edge/middleware.ts'
import type { EdgeUpstream } from '#model/edge/resolve/upstreams.ts'
import { nodeById } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ApiRouteStep, ApiRouteTarget } from '#model/responses/route-details.ts'
import { taskById } from '#model/task.ts'
import { endpointsOf, serverId } from '#node/routing/derive-edge.ts'
import { targetsOf } from '#node/routing/route-outages.ts'
import { routeKey } from '#wire/ingress-series.ts'
import type { Endpoint } from '#wire/tables/route-table.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { notFound } from '../server/api-error.ts'
import { sendJson } from '../server/request-context.ts'

/**
 * `GET /mesh/routes/inspect`: what a request of one router passes.
 *
 * @throws ApiError 404 if there is no such router.
 */
export const inspectRoute: ApiHandler<'GET /mesh/routes/inspect'> = async (context, request) => {
  const view = await context.requestedView(request)
  const name = request.query.get('name') ?? ''
  const protocol = request.query.get('protocol') ?? 'http'
  const edge = servedEdgeOf(view)
  const linked = edge?.routers.find((it) => it.name === name && it.router.protocol === protocol)
  if (!edge || !linked) throw notFound('route', name)

  const { middlewares, target } = linked
  const failures = context.deps.failingServers()
  const certificateOf = certificateLookup(view, context.deps.clock.nowMs())
  sendJson(request, 200, {
    Middlewares: middlewares.map((step) => renderStep(edge, step)),
    Targets: target.kind === 'forward' ? listTargets(view, target.upstream, failures) : [],
    Hosts: terminatedHostsOf(edge, linked).map((Name) => {
      const Certificate = certificateOf(Name)
      return { Name, ...(Certificate && { Certificate }) }
    }),
  })
}

/** Returns a lookup of the certificate that the edge serves for a name. It finds none for the self-signed default. */
export function certificateLookup(
  view: ClusterView,
  nowMs: number,
): (serverName: string) => JudgedCertificate | undefined {
  const reports = reportCertificates(view.catalog, demandOf(view), nowMs)
  return (serverName) => {
    const served = servedCertificate(view.catalog, serverName, nowMs)
    const report = reports.find(({ ID, IsDefault }) => (served ? ID === served.id : IsDefault))
    return (
      report && { ...report, Health: healthOfCertificate(report, hasOwnDefault(reports), nowMs) }
    )
  }
}

function terminatedHostsOf({ settings }: CompiledEdge, linked: LinkedRouter): string[] {
  const { http, tcp } = buildRoutes(settings, [linked]).routes
  const secure = [
    ...http.filter(({ isTls }) => isTls),
    ...tcp.filter(({ tls }) => tls === 'terminate'),
  ]
  return [...new Set(secure.flatMap(({ matcher }) => hostsOf(matcher)))]
}

function renderStep({ upstreams }: CompiledEdge, step: Middleware): ApiRouteStep {
  const Name = nameOfStep(step)
  const Guard = guardOfStep(step)[0]?.text
  const called = 'upstream' in step ? upstreams.find(({ key }) => key === step.upstream) : undefined
  const ServiceID = called?.members.find(({ container }) => !container)?.serviceId
  return {
    ...(Name && { Name }),
    Kind: step.kind,
    ...(Guard && { Guard }),
    ...(ServiceID && { ServiceID }),
  }
}

function listTargets(
  view: ClusterView,
  upstream: EdgeUpstream,
  failures: ReadonlyMap<string, string>,
): ApiRouteTarget[] {
  const { serving, containers } = targetsOf(view)
  const { open, closed } = endpointsOf(upstream, serving, containers)
  const render = (endpoint: Endpoint, State: ApiRouteTarget['State']): ApiRouteTarget => {
    const task = taskById(view.catalog, endpoint.task)
    const member = upstream.members.find(
      ({ serviceId }) => serviceId === (task?.serviceId ?? endpoint.task),
    )
    const place = { Port: endpoint.targetPort, NodeID: endpoint.node, State }
    if (task === undefined) {
      return {
        Kind: 'container',
        Name: member?.container?.name ?? endpoint.task,
        ServiceID: '',
        ...place,
      }
    }
    const slot = task.slot || nodeById(view.catalog, endpoint.node)?.name
    return {
      Kind: 'task',
      Name: `${member?.serviceName}.${slot}`,
      ServiceID: task.serviceId,
      ...place,
    }
  }

  const servers = (upstream.servers ?? []).map((server): ApiRouteTarget => {
    const State = failures.has(routeKey(serverId(upstream, server))) ? 'unhealthy' : 'ready'
    return {
      Kind: 'server',
      Name: formatHostPort(server),
      Port: server.port,
      NodeID: '',
      ServiceID: '',
      State,
    }
  })
  return [
    ...open.map((it) => render(it, 'ready')),
    ...closed.map((it) => render(it, 'closed')),
    ...servers,
  ]
}
