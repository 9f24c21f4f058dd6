// Which role a request needs. These are allow-lists, so a new endpoint is for admins until it is
// added here.
import type { UserRole } from '#model/cluster/user.ts'

/** A name or id. It cannot hide a slash, a dot segment or a query from these patterns. */
const name = String.raw`\w(?:[\w.:@-]|%3[Aa]|%40)*`
const anyOf = (...patterns: string[]): RegExp => new RegExp(`^/(?:${patterns.join('|')})/?$`)

const readerPaths = anyOf(
  '_ping|version|info|events|metrics|system/df',
  `(?:nodes|services|tasks|networks|secrets|configs|volumes)(?:/${name})?`,
  `(?:services|tasks)/${name}/logs`,
  `services/${name}/explanation`,
  `mesh/stats(?:/services/${name})?`,
  'mesh/(?:watch|whoami)',
  'mesh/doctor',
  `containers/(?:json|${name}/(?:json|logs|top|stats))`,
  `images/(?:json|(?:${name}/)+(?:json|history))`,
  `mesh/(?:ingress|edge|routes|certificates(?:/[\\w*%.-]+)?)`,
)

const deployerPaths = anyOf(
  '(?:services|tasks|networks|secrets|configs|volumes|containers|exec|images|distribution)/.*',
  'mesh/running-task/[^/]+',
  'auth|commit|session|grpc|build(?:/prune|/cancel)?',
  'mesh/(?:services|networks|secrets|configs|certificates|edge)(?:/.*)?',
)

/**
 * Returns the lowest role that may send a request.
 *
 * @param method - `UPGRADE` for a request that takes over its connection.
 * @param path - Without the version prefix and the query, and still percent-encoded.
 */
export function requiredRole(method: string, path: string): UserRole {
  if (isRead(method) && readerPaths.test(path)) return 'reader'
  const hasDotSegment = /(?:\/|%2f)(?:\.|%2e){2}/i.test(path)
  return deployerPaths.test(path) && !hasDotSegment ? 'deployer' : 'admin'
}

/** Whether a request belongs in the audit log: it may change something, or it reveals keys or logs. */
export const isAudited = (method: string, path: string): boolean =>
  isRead(method)
    ? /^\/(?:mesh\/snapshot|swarm\/unlockkey|mesh\/debug\/(?:state|nodes\/[^/]+))\/?$/.test(path)
    : !/^\/mesh\/\w+\/validate$/.test(path)

const isRead = (method: string): boolean => method === 'GET' || method === 'HEAD'
