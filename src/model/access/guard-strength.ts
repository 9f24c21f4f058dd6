// Decides whether some guards are as strict as others. Only the check before a change compares guards.
import { isInRanges, parseIpRange } from '#mesh/base/ip-address.ts'
import { jsonEqual } from '../json-equal.ts'
import type { EdgeService } from '../edge/declarations.ts'
import { parseHttpUrl } from '../edge/http-url.ts'
import { ownerNameOf } from '../edge/ownership.ts'
import { isPrivateRange } from '../edge/private-entry-points.ts'
import { subrequestOf } from '../edge/resolve/middlewares.ts'
import { coversClientAuth } from '../edge/tls-requirement.ts'
import type { GuardCheck } from '../edge/link/guards.ts'
import type { AccessGuard } from './way.ts'

/** Whether one login server stands for another with the same URL. Undefined is a server in the DNS. */
type ServerSuccession = (server?: EdgeService, former?: EdgeService) => boolean

/** Whether a login server has moved from a Compose project to the stack of that name. */
export const hasMovedToStack: ServerSuccession = (server, former) =>
  Boolean(server?.stack) && server?.stack === former?.container?.project

/** Whether `checks` are known to refuse every client that `wanted` refuse. */
export const coversChecks = (
  checks: readonly GuardCheck[],
  wanted: readonly GuardCheck[],
  succeeds: ServerSuccession = () => false,
): boolean => wanted.every((model) => checks.some((check) => isAsStrict(check, model, succeeds)))

function isAsStrict(step: GuardCheck, wanted: GuardCheck, succeeds: ServerSuccession): boolean {
  if (step.kind === 'certificate' && wanted.kind === 'certificate') {
    return coversClientAuth(step.required, wanted.required)
  }
  if (step.kind === 'entry-point' && wanted.kind === 'entry-point') {
    const added = step.listen.filter((item) => !isListed(item, wanted.listen))
    if (step.name !== wanted.name) return added.length === 0

    // A private subnet may take the place of an interface, as it admits no further address. Only the nodes
    // know which interface has that subnet, so the operator's word counts.
    const dropped = wanted.listen.filter(
      (item) => !parseIpRange(item) && !step.listen.includes(item),
    )
    return added.length <= dropped.length && added.every(isPrivateRange)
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
    return (
      jsonEqual(step.ipStrategy, wanted.ipStrategy) &&
      step.ranges.every((range) => isListed(range, wanted.ranges))
    )
  }
  return jsonEqual(step, wanted)
}

const isListed = (item: string, list: readonly string[]): boolean =>
  list.includes(item) || list.some((outer) => isWithin(item, outer))

function isWithin(innerText: string, outerText: string): boolean {
  const [inner, outer] = [innerText, outerText].map(parseIpRange)
  if (!inner || !outer || inner.prefixLength < outer.prefixLength) return false
  return isInRanges(inner.address.toString(), [outer])
}

/**
 * Whether `check` continues the guard `former`, so that the change needs no answer. Any list of
 * passwords does, and so does a login that calls the same server by another name.
 */
export function keepsCheck(check: GuardCheck, former: GuardCheck): boolean {
  if (check.kind === 'basic-auth') return former.kind === 'basic-auth'
  if (check.kind !== 'forward-auth' || former.kind !== 'forward-auth') {
    return coversChecks([check], [former])
  }

  const [server, formerServer] = [check, former].map((it) => subrequestOf(it)?.server)
  // A name that no service had may have been a host in the DNS, so only a service may succeed it unasked.
  if (lacksServer(check) || (lacksServer(former) && server !== undefined)) return true
  if (formerServer === undefined) return server === undefined && check.url === former.url
  if (server === undefined || ownerNameOf(server) !== ownerNameOf(formerServer)) return false
  const isSameServer = server.name === formerServer.name || formerServer.container !== undefined
  return isSameServer && portAndPathOf(check.url) === portAndPathOf(former.url)
}

/** Lists the `wanted` guards that none of `guards` continues. */
export const missingIn = (
  guards: readonly AccessGuard[],
  wanted: readonly AccessGuard[],
): AccessGuard[] =>
  wanted.filter((model) => !guards.some(({ check }) => keepsCheck(check, model.check)))

/** Whether a host has no domain, and so most likely means a service. */
export const looksLikeServiceName = (host: string): boolean =>
  /^(?!localhost$)(?:tasks\.)?[\w-]+$/.test(host)

/** Whether a login admits nobody, because its host is the name of a service that does not exist. */
export const lacksServer = (check: GuardCheck): boolean =>
  check.kind === 'forward-auth' &&
  check.upstream === undefined &&
  looksLikeServiceName(parseHttpUrl(check.url)?.host ?? '')

const portAndPathOf = (url: string): string =>
  `${parseHttpUrl(url)?.port} ${url.replace(/^\w+:\/\/[^/?]*\/?/, '')}`
