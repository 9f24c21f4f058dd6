import type { CatalogReader } from '#mesh/catalog/types.ts'
import { getBody } from '#model/catalog-object.ts'
import { userBody, userRoles, type UserRole } from '#model/cluster/user.ts'
import type { ApiContext } from '../server/api-context.ts'
import { ApiError, forbidden, missing } from '../server/api-error.ts'
import type { Caller } from '../server/deps.ts'
import { forwardedHeader } from '../server/gateway.ts'
import type { RequestContext } from '../server/request-context.ts'
import type { AuditActor } from '../recorders/audit-log.ts'
import type { Permission } from './permissions.ts'

/** The users that may send a request. */
type AdmittedRoles = Pick<Permission, 'role' | 'admitsReleaser'>

/**
 * Checks that `caller` may send a request. A certificate only authenticates. The role is read from
 * the catalog for every request, so that a demotion or removal takes effect at once.
 *
 * @returns The caller for the audit log. Null if the node that forwarded the request logs it.
 * @throws ApiError 403, or 404 on the metrics port.
 */
export async function authorize(
  context: ApiContext,
  { caller, req, method, path }: Pick<RequestContext, 'caller' | 'req' | 'method' | 'path'>,
  needed: AdmittedRoles,
): Promise<AuditActor | null> {
  switch (caller.kind) {
    case 'local':
      return { User: '(socket)' }
    case 'user':
      return authorizeUser(context, caller, `${method} ${path.slice(0, 200)}`, needed)
    case 'peer':
      if (method === 'POST' && wakePath.test(path)) {
        requirePeer(context, caller.node, true)
        // A wake is an event. A worker must not be able to fill the audit log with requests for one.
        return null
      }
      requirePeer(context, caller.node, false)
      return req.headers[forwardedHeader] === undefined ? { User: `(node ${caller.node})` } : null
    case 'scraper':
      if (path === '/metrics') return null
      throw missing('only /metrics is served here')
  }
}

/** Whether an authorised caller has at least this role. Only users have less than an admin. */
export function hasRole(catalog: CatalogReader, caller: Caller, role: UserRole): boolean {
  if (caller.kind !== 'user') return true
  const user = catalog.get('user', caller.id)
  return user !== undefined && includesRole(userBody(user).Role, role)
}

const includesRole = (held: UserRole, needed: UserRole): boolean =>
  userRoles.indexOf(held) >= userRoles.indexOf(needed)

async function authorizeUser(
  context: ApiContext,
  { id, address }: Extract<Caller, { kind: 'user' }>,
  request: string,
  { role: needed, admitsReleaser = false }: AdmittedRoles,
): Promise<AuditActor> {
  // A follower may not have applied a removal yet. Without a quorum, users must still get in.
  if (context.deps.node.leader().leader !== null) await context.linearizableView().catch(() => {})
  const object = context.localView().catalog.get('user', id)
  const user = object && userBody(object)
  if (user === undefined || Date.parse(user.ExpiresAt) <= context.deps.clock.nowMs()) {
    throw forbidden(
      'this certificate is no longer accepted',
      user === undefined ? 'its user was removed' : `it expired at ${user.ExpiresAt}`,
      'ask an admin for a new one (`meshctl user add`)',
    )
  }

  const isReleaser = user.Role === 'releaser'
  if (isReleaser ? admitsReleaser : includesRole(user.Role, needed)) {
    return { User: user.Name, Address: address }
  }
  context.denials.warn({ remoteAddress: address, reason: `user ${user.Name} may not ${request}` })
  throw forbidden(
    `user ${user.Name} may not do this`,
    `${request} needs the role ${needed}, and the user has the role ${user.Role}`,
    isReleaser
      ? `ask an admin; this releaser can only update the existing services of ${user.Stacks?.join(', ')}`
      : undefined,
  )
}

/**
 * Matches the request that wakes a sleeping service. Workers may send it, because their ingress
 * holds clients too, and any client could cause this request.
 */
const wakePath = /^\/mesh\/traffic\/wake\/\w+$/

function requirePeer(context: ApiContext, id: string, admitsWorkers: boolean): void {
  const node = getBody(context.localView().catalog, 'node', id)
  if (node?.Spec.Role === 'manager' || (admitsWorkers && node !== undefined)) return
  throw new ApiError({
    status: 403,
    code: 'api/not-admitted',
    what: `node ${id} may not call the API of another node`,
    why: node === undefined ? 'it is not a member of this cluster' : 'it is a worker',
    hint: 'run the command on a manager',
  })
}
