// The addresses at which a service can be opened. Rules come from labels, so a link is built only
// from a fixed scheme, a checked host and a path.
import type { ApiRouter, EdgeSummary } from '#model/responses/extensions.ts'
import type { PortSummary } from '#model/cluster/watch.ts'

/** A port or a route. It has no `href` if a browser cannot open it. */
export interface EndpointLink {
  readonly text: string
  readonly href?: string
}

const hostPattern = /^(?:[\w.-]+|\[[\da-f:.]+\])$/i

/** Describes a published port. `address` is that of a node on which it is open. */
export function portLink(port: PortSummary, address = ''): EndpointLink {
  const { PublishedPort, TargetPort, Protocol } = port
  if (PublishedPort === 0) return { text: `any → ${TargetPort}/${Protocol}` }
  if (Protocol !== 'tcp') return { text: `:${PublishedPort}/${Protocol}` }
  const host = address.includes(':') ? `[${address}]` : address
  const text = `:${PublishedPort}`
  return hostPattern.test(host) ? { text, href: `http://${host}:${PublishedPort}/` } : { text }
}

/** Whether the edge has a route for the router. */
export const isServed = ({ State }: ApiRouter): boolean => State !== 'off' && State !== 'inactive'

/** Describes a router by the first host and path of its rule, or else by the whole rule. */
export function routeLink(router: ApiRouter, edge: EdgeSummary | undefined): EndpointLink {
  const { Rule = '', EntryPoints = [], TLS = 'none' } = router
  const { host, path } = siteOfRouter(router)
  if (router.Protocol !== 'http' || !hostPattern.test(host)) {
    return { text: Rule || `${router.Protocol} on ${EntryPoints.join(', ')}` }
  }
  const text = path === '/' ? host : host + path
  const isSecure = TLS !== 'none'
  const usual = isSecure ? 'websecure' : 'web'
  const name = EntryPoints.includes(usual) ? usual : EntryPoints[0]
  const port = edge?.EntryPoints.find(({ Name }) => Name === name)?.Port
  if (port === undefined || !isServed(router)) return { text }
  const href = URL.parse(`${isSecure ? 'https' : 'http'}://${host}:${port}${path}`)?.href
  return href === undefined ? { text } : { text, href }
}

/**
 * Returns the first host and path of a router's rule. The rule of a `mesh.route` label is
 * `HOST[/PREFIX]`. Any other rule is in Traefik's syntax.
 */
function siteOfRouter({ Name = '', Rule = '' }: ApiRouter): { host: string; path: string } {
  if (Name.endsWith('@mesh')) {
    const [host = '', ...segments] = Rule.split('/')
    return { host, path: `/${segments.join('/')}` }
  }
  return {
    host: /(?<!!\s*)\bHost\([`"]([^`"]+)/.exec(Rule)?.[1] ?? '',
    path: /(?<!!\s*)\bPath(?:Prefix)?\([`"](\/[^`"]*)/.exec(Rule)?.[1] ?? '/',
  }
}
