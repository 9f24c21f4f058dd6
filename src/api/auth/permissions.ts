// The roles of the engine's paths, the routes of a releaser, and the checks of names. The roles of
// meshd's own endpoints are a column of the routing table.
import { unescape } from 'node:querystring'
import type { UserRole } from '#model/cluster/user.ts'
import type { EndpointName } from '#model/responses/endpoints/endpoints.ts'

/** The lowest role that may send a request, and whether the request belongs in the audit log. */
export interface Permission {
  readonly role: UserRole
  readonly isAudited: boolean
  /** Whether a releaser may send it too, whatever `role` says. */
  readonly admitsReleaser?: boolean
}

/**
 * The routes that meshctl and docker need to deploy a stack and to watch it. Every other route is closed
 * to a releaser. Before you add a route, make its handler apply the `ReleaserScope`.
 */
export const releaserEndpoints: ReadonlySet<string> = new Set<EndpointName>([
  // A releaser gets what a reader gets.
  'GET /_ping',
  'GET /version',
  'GET /info',
  'GET /nodes',
  'GET /nodes/{}',
  'GET /mesh/whoami',
  'GET /mesh/edge',
  'GET /mesh/doctor/firewall',

  // Another stack's object looks like a missing object.
  'GET /services',
  'GET /services/{}',
  'GET /services/{}/logs',
  'GET /services/{}/explanation',
  'GET /services/{}/traffic',
  'GET /tasks',
  'GET /tasks/{}',
  'GET /tasks/{}/logs',
  'GET /networks',
  'GET /networks/{}',
  'GET /secrets',
  'GET /secrets/{}',
  'GET /configs',
  'GET /configs/{}',
  'GET /mesh/routes',
  'GET /mesh/routes/outages',
  'GET /mesh/disruptions',
  'GET /mesh/images',
  'GET /mesh/releases',
  'GET /mesh/releases/{}',
  'GET /mesh/releases/{}/progress',
  'GET /mesh/restore-points/{}',
  'GET /distribution/{*}/json',
  'POST /mesh/images/{*}/ports',

  // The writes and their dry runs. A blob has no name, so its upload needs no check.
  'POST /services/{}/update',
  'POST /services/{}/registry-auth',
  'GET /mesh/stacks/{}/ticket',
  'GET /mesh/releases/{}/ticket',
  'POST /mesh/releases/{}',
  'GET /mesh/releases/{}/rollback',
  'POST /mesh/releases/{}/rollback',
  'POST /mesh/services/validate',
  'POST /mesh/access/validate',
  'POST /mesh/restore-points/{}/rollback',
  'POST /secrets/{}/update',
  'POST /configs/{}/update',
  'POST /mesh/secrets/put',
  'POST /mesh/configs/put',
  'POST /mesh/images/validate',
  'POST /mesh/images/{*}/push',
  'POST /mesh/image-blobs/{}',
])

/**
 * Pattern of a name or id in a path. It cannot hide a slash, a dot segment or a query from the
 * patterns below.
 */
const name = String.raw`\w(?:[\w.:@-]|%3[Aa]|%40)*`
const anyOf = (...patterns: string[]): RegExp => new RegExp(`^/(?:${patterns.join('|')})/?$`)

const readerPaths = anyOf(
  'system/df',
  `volumes(?:/${name})?`,
  `containers/(?:json|${name}/(?:json|logs|top|stats))`,
  `images/(?:json|(?:${name}/)+(?:json|history))`,
)

const deployerPaths = anyOf(
  '(?:networks|volumes|containers|exec|images)/.*',
  'auth|commit|session|grpc|build(?:/prune|/cancel)?',
)

/**
 * Matches the GET requests that go to the audit log. They return the files of a container, among
 * them its secrets, or the files of an image.
 */
const auditedReads = anyOf('containers/.*/(?:archive|export)', 'images/(?:.*/)?get')

/**
 * Returns the permission for a request that has no route and goes to the engine. The patterns are
 * allow-lists, so an unknown path is for admins.
 *
 * @param method - `GET` also for HEAD, and `UPGRADE` for a request that takes over its connection.
 * @param path - Without the version prefix and the query, and still percent-encoded.
 */
export function enginePermission(method: string, path: string): Permission {
  // The engine decodes the path, so an escape could hide any of these reads.
  const isAudited = method !== 'GET' || auditedReads.test(unescape(path))
  if (method === 'GET' && readerPaths.test(path)) return { role: 'reader', isAudited }
  return { role: deployerPaths.test(path) ? roleOn(path, 'deployer') : 'admin', isAudited }
}

/** Returns `role`, or `admin` if the path has a dot segment, which may lead to another endpoint. */
export const roleOn = (path: string, role: UserRole): UserRole =>
  /(?:\/|%2f)(?:\.|%2e){2}/i.test(path) ? 'admin' : role

/** The role of a route that readers may call with a plain name. Other names need `otherwise`. */
export const readerOr =
  (otherwise: UserRole, plainName = new RegExp(`^${name}$`)) =>
  (parameter: string): UserRole =>
    plainName.test(parameter) ? 'reader' : otherwise
