import type { Listener, Route, RouteIndex } from '../upstream/route-index.ts'

/** Returns the route to an upstream of the edge, or undefined if that has left the table. */
export function routeToUpstream(routes: RouteIndex, key: string): Route | undefined {
  const upstream = routes.upstream(key)
  return upstream?.edge && { options: upstream.edge.options, upstream }
}

/** Returns the route for all flows of a UDP entry point, or undefined if it has none. */
export function udpRouteOf(routes: RouteIndex, { config }: Listener): Route | undefined {
  const name = config.entryPoint ?? ''
  const route = routes.table?.edge?.udp.find(({ entryPoints }) => entryPoints.includes(name))
  return route && routeToUpstream(routes, route.upstream)
}
