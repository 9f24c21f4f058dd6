// Judges one diff: whether its requests lose their route, their owner or a guard.
import { memoize } from '../catalog-object.ts'
import { redirectedRequestsOf } from '../edge/link/guards.ts'
import { isClosedRouter, isTlsInput, type LinkedRouter } from '../edge/link/linked-router.ts'
import type { CompiledEdge } from '../edge/compile.ts'
import type { EdgeService } from '../edge/declarations.ts'
import { parseHttpUrl } from '../edge/http-url.ts'
import { subrequestOf } from '../edge/resolve/middlewares.ts'
import {
  describeOwner,
  isSameOwner,
  isSharedWith,
  ownerKeyOf,
  ownerNameOf,
} from '../edge/ownership.ts'
import { exactHostOf, overlapOf, termsOf } from '../edge/rule-overlap.ts'
import { coversClientAuth } from '../edge/tls-requirement.ts'
import { jsonEqual } from '../json-equal.ts'
import { keepsCheck, lacksServer, looksLikeServiceName } from './guard-strength.ts'
import { guardsOf } from './guards.ts'
import { allOf, type RouteChoice, type RouteDiff } from './route-diff.ts'
import { changeRisk, describeRoute, siteNameOf, type ChangeRisk } from './risk.ts'
import { isHostCondition } from './route-address.ts'
import { describeGuards, type AccessGuard } from './way.ts'

/** What all diffs of one change share. */
interface JudgedChange {
  /** The keys of the owners whose declarations the change writes. */
  readonly authors: ReadonlySet<string>
  readonly after: CompiledEdge
  /** The routers of `after` that `mesh.ignore-bypass` names. */
  readonly openRouters: ReadonlySet<LinkedRouter>
}

/** A diff whose requests still have a route. */
type ServedDiff = RouteDiff & { readonly to: RouteChoice }

/** Lists the risks of a diff. */
export function risksOfDiff(diff: RouteDiff, change: JudgedChange): ChangeRisk[] {
  const { from, to } = diff
  const problems = whyUnserved(diff, change.after)
  const broken = problems ? [brokenRouteRisk(from, problems)] : []
  if (to === undefined) return broken

  const served = { ...diff, to }
  // `mesh.ignore-bypass` allows an exemption beside a guarded route, but not the loss of that route's guard.
  const staysGuarded = to.matches.some(
    ({ route, term }) =>
      route.isGuarded && route.linked !== to.linked && jsonEqual(term, from.term),
  )
  const isExemption =
    staysGuarded &&
    change.openRouters.has(to.linked) &&
    isSameOwner(from.linked.service, to.linked.service)
  return [
    ...broken,
    ...findTakenSite(served, change),
    ...(isExemption ? [] : findLiftedGuard(served)),
  ]
}

const maxProblemLength = 300

/** The risk of a working route that gets these problems. */
export function brokenRouteRisk(
  { linked, term }: Pick<RouteChoice, 'linked' | 'term'>,
  problems: readonly string[],
): ChangeRisk {
  const site = siteNameOf(linked, term)
  const why = problems.join('; ').slice(0, maxProblemLength)
  const text = `the change breaks ${site} of ${describeOwner(linked.service)}: ${why}`
  return changeRisk('route', site, [linked.service], text)
}

/** Indexes the services of an edge, its duplicate routers, and its routers with problems. */
const lookupOf = memoize(({ services, routers }: CompiledEdge) => ({
  services: new Map(services.map((it) => [it.id, it])),
  duplicates: Map.groupBy(
    routers.filter((it) => it.isDuplicate),
    replicaKeyOf,
  ),
  problems: new Map(
    routers.filter((it) => it.problems.length > 0).map((it) => [describeRoute(it), it.problems]),
  ),
}))

const upstreamOf = ({ target }: LinkedRouter) =>
  target.kind === 'forward' ? target.upstream : undefined

const replicaKeyOf = ({ router }: LinkedRouter): string =>
  `${router.protocol} ${router.name} ${router.priority} ${router.rule}`

/** Lists the services that declare a route: one service, or several replicas. */
function holdersOf({ edge, linked }: RouteChoice): EdgeService[] {
  const namesakes = lookupOf(edge).duplicates.get(replicaKeyOf(linked)) ?? []
  const replicas = namesakes.filter((it) => endpointsOf(it).isSubsetOf(endpointsOf(linked)))
  return [linked, ...replicas].map(({ service }) => service)
}

/** Lists the services whose tasks get the requests of a route. */
const membersOf = ({ edge, linked }: RouteChoice): EdgeService[] =>
  (upstreamOf(linked)?.members ?? []).flatMap(
    (it) => lookupOf(edge).services.get(it.serviceId) ?? [],
  )

/** Returns why the requests of a route are no longer served although nothing is wrong with its router. */
function whyUnserved({ from, to }: RouteDiff, after: CompiledEdge): readonly string[] | undefined {
  if (isClosedRouter(from.linked)) return undefined
  if (to === undefined || isForMoreHosts(to, from)) {
    // A service has named the host of a container, and serves only a part of it.
    const mayBeDisplaced = from.linked.service.container && exactHostOf(from.term) !== null
    const problems = mayBeDisplaced
      ? lookupOf(after).problems.get(describeRoute(from.linked))
      : undefined
    if (problems || !to) return problems
  }
  if (isClosedRouter(to.linked)) {
    const isStillDeclared = to.matches.some(
      ({ route }) => route.linked.service.id === from.linked.service.id,
    )
    return isStillDeclared && coversSite(to, from) ? to.linked.problems : undefined
  }

  const [hadNoLogin, hasNoLogin] = [from, to].map(({ linked }) =>
    linked.middlewares.some(lacksServer),
  )
  if (
    hasNoLogin &&
    !hadNoLogin &&
    isSameOwner(from.linked.service, to.linked.service) &&
    coversSite(to, from)
  ) {
    return ['no service has the name of its login server']
  }

  // A name in the dynamic file that no service has is left to the DNS.
  const [urls, nextUrls] = [from, to].map(({ linked }) => upstreamOf(linked)?.backend.servers)
  const [server] = membersOf(from)
  const meansService =
    jsonEqual(urls, nextUrls) || nextUrls?.some(({ host }) => looksLikeServiceName(host))
  const isLost = server && urls && meansService && membersOf(to).length === 0
  return isLost ? [`it no longer leads to ${describeOwner(server)}`] : undefined
}

/** Whether a route is for hosts that `other` does not match, as a catch-all is beside a site. */
const isForMoreHosts = ({ term }: RouteChoice, other: RouteChoice): boolean =>
  other.term.host !== null && overlapOf(other.term.host, term) !== 'all'

/** Whether a route matches all hosts and paths of `site`, and not only a path or a host within it. */
function coversSite({ term }: RouteChoice, site: RouteChoice): boolean {
  const hasPaths = site.linked.router.protocol === 'http'
  const conditions = term.conditions.filter(
    (it) => isHostCondition(it) || (hasPaths && ('path' in it || it.kind === 'path-regexp')),
  )
  return overlapOf(allOf(conditions), site.term) === 'all'
}

/** Says which requests of a diff a route redirects. The cleartext half of `mesh.route` is a redirect. */
const redirectedBy = ({ linked, edge }: RouteChoice, { requests, input }: RouteDiff) =>
  linked.router.tls === 'redirect' && !isTlsInput(input)
    ? 'cleartext'
    : redirectedRequestsOf(linked, requests, input, edge.settings)

/** Whether `share-with` lets `other` have the site of `holder`. A service shares a host with a container. */
const mayHaveSite = (other: EdgeService, holder: EdgeService): boolean =>
  isSameOwner(holder, other) ||
  isSharedWith(holder, other) ||
  (holder.container !== undefined && other.container === undefined && isSharedWith(other, holder))

/** Finds the owners that lose a site, or must share it, through the change of another owner. */
function findTakenSite(diff: ServedDiff, { authors }: JudgedChange): ChangeRisk[] {
  const { from, to } = diff
  // A service also has the sites of those of its routers that its wider router outranks.
  const outranked = from.matches.filter(({ route }) => route.linked.service === from.linked.service)
  const taken = [from, ...outranked].find(({ term }) => coversSite(to, { ...from, term }))
  if (taken === undefined) return []

  const site = siteNameOf(from.linked, taken.term)
  const [sentToHttps, sendsToHttps] = [from, to].map((it) => redirectedBy(it, diff) === 'cleartext')

  return holdersOf(from).flatMap((holder) => {
    if (authors.has(ownerKeyOf(holder))) return []
    const hasHttps = from.matches.some(
      ({ route }) => isSameOwner(route.linked.service, holder) && route.inputs.some(isTlsInput),
    )
    if (sendsToHttps && (hasHttps || sentToHttps)) return []

    const riskOf = (other: EdgeService, effect: string): ChangeRisk[] =>
      mayHaveSite(other, holder)
        ? []
        : [
            changeRisk(
              'site',
              site,
              [holder, other],
              `${describeOwner(other)} ${effect} ${describeOwner(holder)}`,
            ),
          ]
    if (!holdersOf(to).some((it) => isSameOwner(it, holder))) {
      return riskOf(to.linked.service, `takes ${site} from`)
    }

    const risks = newMembersOf(diff).flatMap((it) =>
      riskOf(it, `joins ${site}, and gets requests of`),
    )
    for (const loser of newTieLosersOf(diff)) {
      risks.push(
        ...riskOf(loser, `gets no requests for ${site}, because it has the same priority as`),
      )
    }
    const [had, has] = [from, to].map(({ certifier }) => certifier?.requiredCertificate)
    if (to.certifier && to.certifier !== to.linked && !coversClientAuth(had, has)) {
      risks.push(...riskOf(to.certifier.service, `requires a client certificate for ${site} of`))
    }
    return risks
  })
}

/** Lists the services that newly declare a site at the priority of its route. Only the alphabet keeps them from taking it. */
function newTieLosersOf({ from, to, input }: ServedDiff): EdgeService[] {
  const tiedIn = ({ matches, linked, term: site }: RouteChoice): EdgeService[] =>
    matches
      .filter(({ route, term }) => route.inputs.includes(input) && jsonEqual(term, site))
      .map(({ route }) => route.linked)
      .filter(
        ({ router }) =>
          router.protocol === linked.router.protocol && router.priority === linked.router.priority,
      )
      .map(({ service }) => service)
  const known = new Set([...tiedIn(from), ...holdersOf(from), ...holdersOf(to)].map(ownerKeyOf))
  return tiedIn(to).filter((service) => !known.has(ownerKeyOf(service)))
}

/** Lists the services that get requests which the tasks of other owners had to themselves. */
function newMembersOf({ from, to }: ServedDiff): EdgeService[] {
  const former = membersOf(from)
  // A route may name its service before that service exists.
  if (former.length === 0) return []
  return membersOf(to).filter(
    (member) =>
      !former.some((it) => ownerNameOf(it) === ownerNameOf(member) || mayHaveSite(member, it)),
  )
}

type GuardedChoice = Pick<RouteChoice, 'linked' | 'term' | 'certifier'>

/** Lists the guards of a route, with the certificate of its host. `ClientIP` counts only with `hasRule`. */
function guardsOfChoice({ linked, term, certifier }: GuardedChoice, hasRule = true): AccessGuard[] {
  const requiredCertificate = certifier?.requiredCertificate
  return guardsOf(
    requiredCertificate ? { ...linked, requiredCertificate } : linked,
    hasRule ? term : { ...term, conditions: [] },
  )
}

const missingIn = (guards: readonly AccessGuard[], wanted: readonly AccessGuard[]): AccessGuard[] =>
  wanted.filter((model) => !guards.some(({ check }) => keepsCheck(check, model.check)))

function endpointsOf(linked: LinkedRouter): Set<string> {
  const { members = [], servers = [] } = upstreamOf(linked) ?? {}
  return new Set([
    ...members.map(({ serviceId, port }) => `${serviceId} ${port}`),
    ...servers.map(({ host, port }) => `${host} ${port}`),
  ])
}

/** Finds the guards that the requests of a diff no longer pass on their way to a task. */
function findLiftedGuard(diff: ServedDiff): ChangeRisk[] {
  const { requests, from, to } = diff
  if (to.linked.target.kind !== 'forward' || redirectedBy(to, diff) !== 'none') return []

  // The clients that failed a rule's `ClientIP` have gone to the next route all along.
  const wasBehind = from.matches.some(
    ({ route, term }) =>
      route.linked.service.id === to.linked.service.id && jsonEqual(term, to.term),
  )
  const guards = guardsOfChoice(to)
  const former = guardsOfChoice(from, !wasBehind)
  const lost = missingIn(guards, former)
  if (lost.length === 0) return []

  const hasSameTasks = !endpointsOf(from.linked).isDisjointFrom(endpointsOf(to.linked))
  if (coversSite(to, from)) {
    const fallsToCatchAll = wasBehind && !hasSameTasks && isForMoreHosts(to, from)
    return fallsToCatchAll ? [] : risksOfLostGuards(diff, siteNameOf(from.linked, from.term), lost)
  }

  const site = siteNameOf(to.linked, requests)
  if (wasBehind) return risksOfLostGuards(diff, site, lost)
  // Without any guard, the new route is a bypass, which `mesh.ignore-bypass` can allow.
  if (hasSameTasks) return guards.length > 0 ? risksOfLostGuards(diff, site, lost) : []

  const hasOwnGuard = missingIn(former, guards).length > 0
  const isNewHost = to.term.host !== null && from.matches.every(({ term }) => term.host === null)
  const owners = [from.linked.service, to.linked.service] as const
  if (hasOwnGuard || isNewHost || isSameOwner(...owners)) return []
  const text = `${describeOwner(to.linked.service)} serves ${site} without the ${describeGuards(lost)} of ${describeRoute(from.linked)}`
  return [changeRisk('open-path', site, owners, text)]
}

/**
 * Finds the guards that a router loses, whether or not it gets requests now. Its site would open
 * unasked when a maintenance page goes.
 */
export function findDroppedGuards(former: LinkedRouter, next: LinkedRouter): ChangeRisk[] {
  const { matcher } = former.router
  if (matcher === null || next.target.kind !== 'forward' || next.onlyRedirects) return []
  return termsOf(matcher).flatMap((term) => {
    const from = { linked: former, term, certifier: undefined }
    const to = { ...from, linked: next }
    return risksOfLostGuards(
      { from, to },
      siteNameOf(former, term),
      missingIn(guardsOfChoice(to), guardsOfChoice(from)),
    )
  })
}

/** Words the lost guards of a site. A login that another login replaces is a risk of its own kind. */
function risksOfLostGuards(
  { from, to }: Record<'from' | 'to', GuardedChoice>,
  site: string,
  lost: readonly AccessGuard[],
): ChangeRisk[] {
  const owners = [from.linked.service, to.linked.service]
  const subject = `${site} of ${describeOwner(from.linked.service)}`
  const added = guardsOfChoice(to).filter(
    (guard) => !guardsOfChoice(from).some(({ check }) => keepsCheck(guard.check, check)),
  )

  const login = added.find(({ check }) => check.kind === 'forward-auth')?.check
  const lifted = lost.filter(({ check }) => check.kind !== 'forward-auth' || login === undefined)
  const risks: ChangeRisk[] = []
  if (lifted.length > 0) {
    const rest = added.length > 0 ? `; its new ${describeGuards(added)} admits other clients` : ''
    const text = `the change lifts the ${describeGuards(lifted)} from ${subject}${rest}`
    risks.push(changeRisk('guard', site, owners, text))
  }
  if (login?.kind === 'forward-auth' && lifted.length < lost.length) {
    const server = subrequestOf(login)?.server
    const place = server
      ? describeOwner(server)
      : `${parseHttpUrl(login.url)?.host}, outside the cluster`
    const text = `the change leads the login for ${subject} to another address, at ${place}`
    risks.push(changeRisk('login', site, server ? [...owners, server] : owners, text))
  }
  return risks
}
