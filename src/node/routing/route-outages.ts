// Why routes of the edge are not served now. The doctor and the commands that wait both word this result.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import { findUnknownAuthService } from '#model/edge/link/link-routers.ts'
import { stateOf, type LinkedRouter } from '#model/edge/link/linked-router.ts'
import type { Middleware } from '#model/edge/middleware.ts'
import { subrequestOf } from '#model/edge/resolve/middlewares.ts'
import type { EdgeUpstream, UpstreamMember } from '#model/edge/resolve/upstreams.ts'
import type { EdgeSettings } from '#model/edge/settings.ts'
import type { ClusterView } from '#model/observed.ts'
import { isSwitchedOff, serviceById } from '#model/service.ts'
import { replicasOf, trafficStateOf } from '#model/traffic/state.ts'
import { servingContainersOf, type ServingContainers } from './derive-containers.ts'
import { endpointsOf } from './derive-edge.ts'
import { observedHealth } from './node-health.ts'
import {
  routedPortOf,
  servingTasksOf,
  targetState,
  type ServingTask,
  type ServingTasks,
} from './serving-tasks.ts'

/** Members that should have a task that accepts connections on their port, and have none. */
export type ClosedMembers = readonly [UpstreamMember, ...UpstreamMember[]]

/** One reason why a router is not served. */
export type RouteOutage =
  /** Its state is not `active`. The router's last problem says why. */
  | { readonly kind: 'broken' }
  /** Its login server is in the cluster, and cannot answer. */
  | { readonly kind: 'login-unknown'; readonly problem: string }
  | { readonly kind: 'login-off'; readonly name: string }
  | { readonly kind: 'login-closed'; readonly members: ClosedMembers }
  /**
   * A site's own tasks do not accept on the port that its labels name. Visitors may still reach a
   * replica in another stack, or an old task at `formerPort`, the port before a change of the labels.
   */
  | {
      readonly kind: 'no-listener'
      readonly members: ClosedMembers
      readonly formerPort: number | null
    }
  /**
   * The ingress has no target at all for the members that are not idle. `closedPort` is the port on
   * which their running tasks do not listen, or null if no task runs.
   */
  | {
      readonly kind: 'no-endpoint'
      readonly members: readonly UpstreamMember[]
      readonly closedPort: number | null
    }

/** The lookups of the tasks and the containers that may get traffic. */
export interface RouteTargets {
  readonly serving: ServingTasks
  readonly containers: ServingContainers
}

/** Returns the targets in one state of the cluster. The tasks of each service are listed only once. */
export function targetsOf(view: ClusterView): RouteTargets {
  const healthOf = (node: NodeId) => observedHealth(view.observed, node)
  const known = new Map<string, readonly ServingTask[]>()
  return {
    serving: (id) => known.getOrInsertComputed(id, () => servingTasksOf(view, id, healthOf)),
    containers: servingContainersOf(view, healthOf),
  }
}

/** Returns the outages of each router that has any, in the order of the edge's routers. */
export function routeOutagesOf(
  view: ClusterView,
  { routers, settings }: CompiledEdge,
): ReadonlyMap<LinkedRouter, readonly RouteOutage[]> {
  const { catalog } = view
  const targets = targetsOf(view)

  const outagesOf = (linked: LinkedRouter): RouteOutage[] => {
    const { service, middlewares, target } = linked
    if (stateOf(linked) !== 'active') return [{ kind: 'broken' }]
    if (target.kind !== 'forward') return []

    const outages = checkEndpoints(targets, target.upstream)
    if (isSiteInUse(catalog, linked, settings)) {
      outages.push(...middlewares.flatMap((step) => checkLogin(catalog, targets, step)))
    }
    if (isSite(linked, settings)) {
      const members = findClosed(catalog, targets, ownMembersOf(service.id, target.upstream))
      if (members !== null) {
        outages.push({ kind: 'no-listener', members, formerPort: formerPortOf(targets, members) })
      }
    }
    return outages
  }

  const entries = routers.map((linked) => [linked, outagesOf(linked)] as const)
  return new Map(entries.filter(([, outages]) => outages.length > 0))
}

/** Whether a router is meant to pass visitors to a TCP port. */
function isSite(
  { router, target, onlyRedirects }: LinkedRouter,
  { DefaultRule }: EdgeSettings,
): boolean {
  if (target.kind !== 'forward' || router.protocol === 'udp' || onlyRedirects) return false
  // Traefik's built-in rule names no site. A service that only defines middlewares gets that rule,
  // and has a dummy port because Traefik demands a port.
  return !router.hasDefaultRule || Boolean(DefaultRule)
}

/** Whether a router is a site, and its service is neither stopped nor scaled to zero. */
export const isSiteInUse = (
  catalog: CatalogReader,
  linked: LinkedRouter,
  settings: EdgeSettings,
): boolean => isSite(linked, settings) && !isSwitchedOff(catalog, linked.service.id)

/** Checks that the ingress has a task, a container or a server for an upstream. */
function checkEndpoints(
  { serving, containers }: RouteTargets,
  upstream: EdgeUpstream,
): RouteOutage[] {
  const { open, closed } = endpointsOf(upstream, serving, containers)
  const members = upstream.members.filter(({ isIdle }) => !isIdle)
  if (open.length > 0 || upstream.servers?.length || members.length === 0) return []
  return [{ kind: 'no-endpoint', members, closedPort: closed[0]?.targetPort ?? null }]
}

/** Checks the server of a step that is a login, unless that server is outside the cluster. */
function checkLogin(
  catalog: CatalogReader,
  targets: RouteTargets,
  step: Middleware,
): RouteOutage[] {
  if (step.kind !== 'forward-auth') return []
  const [problem] = findUnknownAuthService(step)
  if (problem !== undefined) return [{ kind: 'login-unknown', problem }]

  const { upstream, server } = subrequestOf(step) ?? {}
  if (server !== undefined && isSwitchedOff(catalog, server.id)) {
    return [{ kind: 'login-off', name: server.name }]
  }
  const members = findClosed(catalog, targets, upstream?.members ?? [])
  return members === null ? [] : [{ kind: 'login-closed', members }]
}

/** Returns the members of a site's upstream of which one must accept connections. */
function ownMembersOf(
  serviceId: string,
  { members, servers = [] }: EdgeUpstream,
): readonly UpstreamMember[] {
  // A replica in another stack must not hide that the service's own port is wrong.
  const own = members.filter((member) => member.serviceId === serviceId)
  if (own.length > 0) return own
  return servers.length > 0 ? [] : members
}

/** Returns the members that should have a task, unless there are none or one of their tasks accepts connections. */
function findClosed(
  catalog: CatalogReader,
  { serving }: RouteTargets,
  all: readonly UpstreamMember[],
): ClosedMembers | null {
  const accepts = ({ serviceId, port }: UpstreamMember): boolean =>
    serving(serviceId).some((task) => targetState(task, 'tcp', port) === 'open')

  const members = all.filter((it) => shouldServeNow(catalog, it))
  const [first, ...others] = members
  return first === undefined || members.some(accepts) ? null : [first, ...others]
}

/** Returns the former port of a task that still serves there, and has reported the member's port as closed. */
function formerPortOf({ serving }: RouteTargets, [member]: ClosedMembers): number | null {
  for (const task of serving(member.serviceId)) {
    const port = routedPortOf(task, member)
    if (port === undefined || targetState(task, 'tcp', member.port) !== 'closed') continue
    if (targetState(task, 'tcp', port) === 'open') return port
  }
  return null
}

/** Whether a member should have a task that takes requests now. */
function shouldServeNow(catalog: CatalogReader, { serviceId, isIdle }: UpstreamMember): boolean {
  const service = serviceById(catalog, serviceId)
  if (service === undefined || isIdle || service.mesh.isStopped) return false
  return (
    service.mode.kind === 'global' || replicasOf(trafficStateOf(catalog, serviceId), service) > 0
  )
}
