// Tells to which router, and to which service, containers or servers, the requests of a route count.
import { memoize } from '../catalog-object.ts'
import { httpRouteNamesOf } from '../edge/table/build-routes.ts'
import { isServed, type LinkedRouter } from '../edge/link/linked-router.ts'
import type { CompiledEdge } from '../edge/compile.ts'
import { backendIdOf, type EdgeUpstream } from '../edge/resolve/upstreams.ts'

/** What the requests of one route count to. */
export interface CountOwner {
  readonly router: string
  /** The id of its backend. A route without a backend counts to the service that declares it. */
  readonly backendId: string
  /** The ids of all services and containers that may answer. Empty if an outside server may. */
  readonly memberIds: readonly string[]
}

/** Returns the routers that get HTTP requests. */
export const httpRoutersOf = (edge: CompiledEdge | null): LinkedRouter[] =>
  edge?.routers.filter((linked) => linked.router.protocol === 'http' && isServed(linked)) ?? []

/** Returns the owner of each HTTP route, by the route's name. */
export const routeOwnersOf: (edge: CompiledEdge) => ReadonlyMap<string, CountOwner> = memoize(
  (edge: CompiledEdge) => {
    const owners = new Map<string, CountOwner>()
    for (const linked of httpRoutersOf(edge)) {
      const { name: router, target, service } = linked
      const backendId = target.kind === 'forward' ? backendIdOf(target.upstream) : service.id
      const memberIds = target.kind === 'forward' ? memberIdsOf(target.upstream) : [service.id]
      const owner = { router, backendId, memberIds }
      for (const name of httpRouteNamesOf(linked, edge.settings)) owners.set(name, owner)
    }

    // The route to a Swarm's Traefik has no router, and is named like its backend.
    for (const { fallback } of edge.routes.entryPoints) {
      const name = fallback?.cleartext.name
      if (name !== undefined) owners.set(name, { router: name, backendId: name, memberIds: [] })
    }
    return owners
  },
)

const memberIdsOf = ({ members, servers = [] }: EdgeUpstream): string[] =>
  servers.length > 0 ? [] : members.flatMap(({ serviceId, isIdle }) => (isIdle ? [] : serviceId))

/** Names the stand-alone containers or the outside servers of an upstream. Null for a service's. */
export function describeBackend({
  backend,
  members,
}: EdgeUpstream): { readonly Name: string; readonly Kind: 'container' | 'server' } | null {
  const [first] = members
  if (first === undefined) return { Name: backend.name, Kind: 'server' }
  if (first.container === undefined) return null
  const { name, defaultName } = first.container
  return { Name: members.length > 1 ? defaultName : name, Kind: 'container' }
}
