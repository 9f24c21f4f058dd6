// The rules for the risk `site`: an owner loses a site, or must share it, through the change of another owner.
import { memoize } from '../../catalog-object.ts'
import type { CompiledEdge } from '../../edge/compile.ts'
import type { EdgeService } from '../../edge/declarations.ts'
import { isTlsInput, type LinkedRouter } from '../../edge/link/linked-router.ts'
import {
  describeOwner,
  isSameOwner,
  isSharedWith,
  ownerKeyOf,
  ownerNameOf,
} from '../../edge/ownership.ts'
import { coversClientAuth } from '../../edge/tls-requirement.ts'
import { jsonEqual } from '../../json-equal.ts'
import { changeRisk, siteNameOf, type ChangeRisk } from '../risk.ts'
import {
  coversSite,
  endpointsOf,
  isForMoreHosts,
  membersOf,
  redirectedBy,
  type RouteChoice,
} from './route-choice.ts'
import type { ServedDiff } from './route-diff.ts'

/** A service that competes for a site. */
interface SiteRival {
  readonly service: EdgeService
  /** What it does to the site's holder, as the words between their two names. */
  readonly effect: string
}

/**
 * Lists the risks for the holders of the site to which some requests belong.
 *
 * @param authors - The keys of the owners whose declarations the change writes. They may give their own sites away.
 */
export function findTakenSite(diff: ServedDiff, authors: ReadonlySet<string>): ChangeRisk[] {
  const site = findCoveredSite(diff)
  if (site === undefined || outranksStandby(diff)) return []

  const holders = holdersOf(diff.from).filter(
    (holder) => !authors.has(ownerKeyOf(holder)) && !onlyRedirectsToHttps(diff, holder),
  )
  return holders.flatMap((holder) => {
    const rivals = findTakeover(diff, holder, site) ?? [
      ...findNewReplicas(diff, site),
      ...findTieLosers(diff, site),
      ...findCertificateDemand(diff, site),
    ]
    return rivals
      .filter(({ service }) => !mayHaveSite(service, holder))
      .map(({ service, effect }) => {
        const text = `${describeOwner(service)} ${effect} ${describeOwner(holder)}`
        return changeRisk('site', site, [holder, service], text)
      })
  })
}

/**
 * Names the site that the new route covers as a whole. A new `a.test/api` beside `a.test` covers no site.
 *
 * A service may route `a.test` at priority 100 and `a.test/api` at priority 1. The second router gets no
 * requests, but another stack that takes `a.test/api` still takes a site.
 */
function findCoveredSite({ from, to }: ServedDiff): string | undefined {
  const { linked } = from
  const outranked = from.matches.filter(({ route }) => route.linked.service === linked.service)
  const covered = [from, ...outranked].find(({ term }) => coversSite(to, { linked, term }))
  return covered && siteNameOf(linked, covered.term)
}

/** The priority with which a router says that it should serve only while no other router does. */
const standbyPriority = 1

/** Whether a site returns in front of its standby, such as a page for `a.test/shop` that says "back soon". */
const outranksStandby = ({ from, to }: ServedDiff): boolean =>
  from.linked.router.priority === standbyPriority &&
  to.linked.router.priority > standbyPriority &&
  !isForMoreHosts(to, from)

/**
 * Whether the new route only sends clients to the holder's HTTPS. A redirect for all hosts gets
 * `http://a.test/shop`, and that takes nothing while the holder serves `https://a.test/shop`.
 */
function onlyRedirectsToHttps(diff: ServedDiff, holder: EdgeService): boolean {
  const { from, to } = diff
  if (redirectedBy(to, diff) !== 'cleartext') return false
  const hasHttps = from.matches.some(
    ({ route }) => isSameOwner(route.linked.service, holder) && route.inputs.some(isTlsInput),
  )
  return hasHttps || redirectedBy(from, diff) === 'cleartext'
}

/** Finds the service that gets a site in the holder's place, as a copy of `a.test/shop` with a higher priority does. */
function findTakeover(
  { to }: ServedDiff,
  holder: EdgeService,
  site: string,
): SiteRival[] | undefined {
  const keepsSite = holdersOf(to).some((it) => isSameOwner(it, holder))
  return keepsSite ? undefined : [{ service: to.linked.service, effect: `takes ${site} from` }]
}

/**
 * Finds the services that get requests which the tasks of other owners had to themselves. For example,
 * a second stack has the same `mesh.route=a.test/shop:80`, and would get half of the requests.
 */
function findNewReplicas({ from, to }: ServedDiff, site: string): SiteRival[] {
  const former = membersOf(from)
  // A route may name its service before that service exists.
  if (former.length === 0) return []

  const isKnown = (member: EdgeService): boolean =>
    former.some((it) => ownerNameOf(it) === ownerNameOf(member) || mayHaveSite(member, it))
  const effect = `shares the requests for ${site} with`
  return membersOf(to).flatMap((service) => (isKnown(service) ? [] : { service, effect }))
}

/**
 * Finds the services that newly declare a site at the priority of its route. If the routers `shop` and
 * `staging` both have `a.test/shop`, only the alphabet keeps `staging` from taking the site.
 */
function findTieLosers({ from, to, input }: ServedDiff, site: string): SiteRival[] {
  const former = [...tiedServicesOf(from, input), ...holdersOf(from), ...holdersOf(to)]
  const known = new Set(former.map(ownerKeyOf))
  const effect = `gets no requests for ${site}, because it has the same priority as`
  return tiedServicesOf(to, input).flatMap((service) =>
    known.has(ownerKeyOf(service)) ? [] : { service, effect },
  )
}

/** Lists the services that have a route with the rule and the priority of the chosen route. */
function tiedServicesOf({ matches, linked, term }: RouteChoice, input: string): EdgeService[] {
  const { protocol, priority } = linked.router
  return matches
    .filter((it) => it.route.inputs.includes(input) && jsonEqual(it.term, term))
    .map(({ route }) => route.linked)
    .filter(({ router }) => router.protocol === protocol && router.priority === priority)
    .map(({ service }) => service)
}

/**
 * Finds the service that newly requires a client certificate for the site's host. A handshake precedes
 * the path, so the TLS options of `a.test/api` also lock out the visitors of `a.test/shop`.
 */
function findCertificateDemand({ from, to }: ServedDiff, site: string): SiteRival[] {
  const { certifier } = to
  if (certifier === undefined || certifier === to.linked) return []
  if (coversClientAuth(from.certifier?.requiredCertificate, certifier.requiredCertificate)) {
    return []
  }
  return [{ service: certifier.service, effect: `requires a client certificate for ${site} of` }]
}

/** Whether `share-with` lets `other` have the site of `holder`. A service shares a host with a container. */
const mayHaveSite = (other: EdgeService, holder: EdgeService): boolean =>
  isSameOwner(holder, other) ||
  isSharedWith(holder, other) ||
  (holder.container !== undefined && other.container === undefined && isSharedWith(other, holder))

const replicaKeyOf = ({ router }: LinkedRouter): string =>
  `${router.protocol} ${router.name} ${router.priority} ${router.rule}`

const duplicatesOf = memoize(({ routers }: CompiledEdge) =>
  Map.groupBy(
    routers.filter((it) => it.isDuplicate),
    replicaKeyOf,
  ),
)

/** Lists the services that declare a route: one service, or several replicas. */
function holdersOf({ edge, linked }: RouteChoice): EdgeService[] {
  const namesakes = duplicatesOf(edge).get(replicaKeyOf(linked)) ?? []
  const replicas = namesakes.filter((it) => endpointsOf(it).isSubsetOf(endpointsOf(linked)))
  return [linked, ...replicas].map(({ service }) => service)
}
