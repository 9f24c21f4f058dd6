// Decides whether some guards are as strict as others, for the compiler and for `meshctl access`.
import { isInRanges, parseIpRange } from '#mesh/base/ip-address.ts'
import { jsonEqual } from '../../json-equal.ts'
import type { LinkedRouter } from '../build-routes.ts'
import type { EdgeService } from '../declarations.ts'
import { subrequestOf } from '../middleware-registry.ts'
import { isGuard, type Middleware } from '../middleware.ts'
import { coversClientAuth, type ClientAuth } from '../tls-requirement.ts'
import { isSuccessorOf, routeOwnerOf } from './bindings.ts'

/** A check that a client must pass: a step of a linked router, or a client certificate. */
export type GuardCheck =
  | Middleware
  | { readonly kind: 'certificate'; readonly required?: ClientAuth }

/** Whether one login server stands for another with the same URL. Undefined is a server in the DNS. */
type ServerSuccession = (server?: EdgeService, former?: EdgeService) => boolean

/** Whether a login server has moved from a Compose project to the stack of that name. */
export const hasMovedToStack: ServerSuccession = (server, former) =>
  server !== undefined && former !== undefined && isSuccessorOf(server, routeOwnerOf(former))

/** Whether `checks` are known to refuse every client that `wanted` refuse. */
export const coversChecks = (
  checks: readonly GuardCheck[],
  wanted: readonly GuardCheck[],
  succeeds: ServerSuccession = () => false,
): boolean => wanted.every((model) => checks.some((check) => isAsStrict(check, model, succeeds)))

/** Whether `router` is known to refuse every client that `model` refuses. */
export const hasGuardsOf = (
  router: LinkedRouter,
  model: LinkedRouter,
  succeeds?: ServerSuccession,
): boolean => coversChecks(checksOf(router), checksOf(model), succeeds)

const checksOf = ({ requiredCertificate: required, middlewares }: LinkedRouter): GuardCheck[] => [
  ...(required ? [{ kind: 'certificate', required } as const] : []),
  ...middlewares.filter(isGuard),
]

function isAsStrict(step: GuardCheck, wanted: GuardCheck, succeeds: ServerSuccession): boolean {
  if (step.kind === 'certificate' && wanted.kind === 'certificate') {
    return coversClientAuth(step.required, wanted.required)
  }
  if (step.kind === 'basic-auth' && wanted.kind === 'basic-auth') {
    const users = new Set(wanted.users.map((user) => user.join(':')))
    return step.users.every((user) => users.has(user.join(':')))
  }
  if (step.kind === 'forward-auth' && wanted.kind === 'forward-auth') {
    const [server, former] = [step, wanted].map((one) => subrequestOf(one)?.server)
    return (
      step.url === wanted.url && (step.upstream === wanted.upstream || succeeds(server, former))
    )
  }
  if (step.kind === 'ip-allow-list' && wanted.kind === 'ip-allow-list') {
    const isListed = (range: string) =>
      wanted.ranges.includes(range) || wanted.ranges.some((outer) => isWithin(range, outer))
    return jsonEqual(step.ipStrategy, wanted.ipStrategy) && step.ranges.every(isListed)
  }
  return false
}

function isWithin(innerText: string, outerText: string): boolean {
  const [inner, outer] = [innerText, outerText].map(parseIpRange)
  if (!inner || !outer || inner.prefixLength < outer.prefixLength) return false
  return isInRanges(inner.address.toString(), [outer])
}
