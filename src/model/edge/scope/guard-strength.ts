// Compares the guards of two routers.
import { isInRanges, parseIpRange } from '#mesh/base/ip-address.ts'
import { jsonEqual } from '../../json-equal.ts'
import type { LinkedRouter } from '../build-routes.ts'
import { subrequestOf } from '../middleware-registry.ts'
import { isGuard, type Middleware } from '../middleware.ts'
import { coversClientAuth } from '../tls-requirement.ts'
import { isSuccessorOf, routeOwnerOf } from './bindings.ts'

/**
 * Whether `router` is known to refuse every client that `model` refuses.
 *
 * @param isTakeover - A login also counts if its server has moved from a project to the stack of that name.
 */
export const hasGuardsOf = (
  router: LinkedRouter,
  model: LinkedRouter,
  isTakeover = false,
): boolean =>
  coversClientAuth(router.requiredCertificate, model.requiredCertificate) &&
  model.middlewares
    .filter(isGuard)
    .every((wanted) => router.middlewares.some((step) => isAsStrict(step, wanted, isTakeover)))

function isAsStrict(step: Middleware, wanted: Middleware, isTakeover: boolean): boolean {
  if (step.kind === 'basic-auth' && wanted.kind === 'basic-auth') {
    return step.users.every((user) => wanted.users.some((other) => jsonEqual(user, other)))
  }
  if (step.kind === 'forward-auth' && wanted.kind === 'forward-auth') {
    const [server, former] = [step, wanted].map((one) => subrequestOf(one)?.server)
    const hasMoved = isTakeover && server && former && isSuccessorOf(server, routeOwnerOf(former))
    return step.url === wanted.url && (hasMoved || step.upstream === wanted.upstream)
  }
  if (step.kind === 'ip-allow-list' && wanted.kind === 'ip-allow-list') {
    const isListed = (range: string) => wanted.ranges.some((outer) => isWithin(range, outer))
    return jsonEqual(step.ipStrategy, wanted.ipStrategy) && step.ranges.every(isListed)
  }
  return false
}

function isWithin(innerText: string, outerText: string): boolean {
  const [inner, outer] = [innerText, outerText].map(parseIpRange)
  if (!inner || !outer || inner.prefixLength < outer.prefixLength) return false
  return isInRanges(inner.address.toString(), [outer])
}
