// The label `mesh.route=HOST[/PREFIX]:PORT[,…]`, which publishes a site over HTTPS.
import type { BackendDeclaration, Declarations, RouterDeclaration } from '../declarations.ts'
import type { Matcher } from '../route-model.ts'

/** The label that publishes a service as a site over HTTPS. */
export const routeLabel = 'mesh.route'

/** Whether a label has the form `mesh.route.OPTION`, or nearly so. The option need not exist. */
export const isBelowRouteLabel = (label: string): boolean => /^meshd?\.routes?[._-]/i.test(label)

/** One entry of `mesh.route`: a host and path prefix, and the task's port that serves them. */
export interface MeshRoute {
  /** The host name, in lower case. It may start with `*.`. */
  readonly host: string
  /** The path prefix: whole segments without a trailing slash, or an empty string. */
  readonly prefix: string
  readonly port: number
}

type Site = Pick<MeshRoute, 'host' | 'prefix'>

/** The entries of a label, or what is wrong with it. */
export type MeshRoutesResult =
  | { readonly kind: 'routes'; readonly routes: readonly MeshRoute[] }
  | { readonly kind: 'malformed'; readonly problem: string }

const entryPattern = /^([^/:]+)(\/[^:]*)?:(\d{1,5})$/
const hostLabelPattern = /^[a-z\d_](?:[\w-]{0,61}[a-z\d])?$/
/**
 * Matches one path segment (RFC 3986 §3.3), without the characters that separate entries and ports.
 */
const segmentPattern = /^[\w.~!$&'()+;=@-]+$/
const maxHostLength = 253

/** Whether the text is a DNS name in lower case, or a wildcard such as `*.a.test`. */
export function isHostName(text: string): boolean {
  const labels = text.replace(/^\*\./, '').split('.')
  return text.length <= maxHostLength && labels.every((label) => hostLabelPattern.test(label))
}

/** Parses the value of `mesh.route`. */
export function parseMeshRoutes(value: string): MeshRoutesResult {
  const routes = new Map<string, MeshRoute>()
  for (const entry of value.split(',').map((text) => text.trim())) {
    const route = parseEntry(entry)
    if (route === null) {
      const problem = `${JSON.stringify(entry)} must be HOST[/PREFIX]:PORT, such as app.example.com:8080`
      const hint = /\P{ASCII}/u.test(entry) ? '; write an international name as xn--…' : ''
      return { kind: 'malformed', problem: problem + hint }
    }
    if (routes.has(siteOf(route))) {
      return { kind: 'malformed', problem: `${siteOf(route)} is listed twice` }
    }
    routes.set(siteOf(route), route)
  }
  return { kind: 'routes', routes: [...routes.values()] }
}

function parseEntry(entry: string): MeshRoute | null {
  const [, name = '', path = '', digits] = entryPattern.exec(entry) ?? []
  const host = name.toLowerCase().replace(/\.$/, '')
  const prefix = path.replace(/\/$/, '')
  const port = Number(digits)
  const isPath = prefix
    .split('/')
    .slice(1)
    .every((segment) => segmentPattern.test(segment) && segment !== '.' && segment !== '..')
  return isHostName(host) && isPath && port >= 1 && port <= 65_535 ? { host, prefix, port } : null
}

/** The host and prefix of an entry, which identify it in the cluster. */
export const siteOf = ({ host, prefix }: Site): string => host + prefix

/** Declares a router for each entry, and a backend for each distinct port. */
export function declareMeshRoutes(serviceName: string, routes: readonly MeshRoute[]): Declarations {
  const backends = new Map<number, BackendDeclaration>()
  const routers = routes.map((route): RouterDeclaration => {
    // A backend is named after its first site, not its port. During an update that changes the
    // port, old tasks therefore keep serving that site.
    const backend = backends.getOrInsertComputed(route.port, (port) => ({
      protocol: 'http',
      name: `${serviceName}/${siteOf(route)}@mesh`,
      port,
      scheme: 'http',
      passesHostHeader: true,
    }))
    return routerOf(route, backend.name)
  })
  return { routers, backends: [...backends.values()], middlewares: [], problems: [] }
}

/** Declares the router that redirects one host to another. It keeps the port, the path and the query. */
export function declareRedirect(host: string, target: string): RouterDeclaration {
  const step = {
    kind: 'redirect-regex',
    pattern: '^https?://[^/:]*(:[0-9]+)?[^/]*(.*)$',
    replacement: `https://${target}$1$2`,
    isPermanent: true,
  } as const
  return {
    ...routerOf({ host, prefix: '' }, 'noop@internal'),
    middlewares: ['redirect@mesh'],
    ownMiddlewares: { 'redirect@mesh': { kind: 'steps', steps: [step] } },
  }
}

function routerOf(site: Site, backend: string): RouterDeclaration {
  return {
    protocol: 'http',
    name: `${siteOf(site)}@mesh`,
    rule: siteOf(site),
    matcher: matcherOf(site),
    priority: equivalentRule(site).length,
    entryPoints: [],
    tls: 'redirect',
    domains: [],
    middlewares: [],
    backend,
  }
}

function matcherOf({ host, prefix }: Site): Matcher {
  const byHost: Matcher = { kind: 'host', name: host }
  if (prefix === '') return byHost
  return { kind: 'and', operands: [byHost, { kind: 'path-segments', path: prefix }] }
}

/**
 * Returns the Traefik rule that is equivalent to an entry. Its length is the entry's priority among
 * Traefik's routers.
 */
const equivalentRule = ({ host, prefix }: Site): string =>
  `Host(\`${host}\`)${prefix === '' ? '' : ` && PathPrefix(\`${prefix}\`)`}`
