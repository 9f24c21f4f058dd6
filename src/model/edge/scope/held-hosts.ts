// Keeps services from the hosts that containers had first. The stack with a Compose project's name takes
// the project's hosts over, once its guards are no weaker.
import { servedMatcherOf, withoutRequests, type LinkedRouter } from '../build-routes.ts'
import { fileOwner } from '../declarations.ts'
import { describeOwner, isSameStack, isSharedWith, shareLabelFor } from '../ownership.ts'
import { isRedirect, reachOf, takenBy, type RouteReach } from '../route-reach.ts'
import { overlapOf, type RuleTerm } from '../rule-overlap.ts'
import { belongsToService, isHeldAgainst, type LinkedEdge } from '../service-hosts.ts'
import type { EdgeSettings } from '../settings.ts'
import { displaces } from '../takeover.ts'
import { disputesAnyHost } from '../tls-hosts.ts'
import { coversClientAuth } from '../tls-requirement.ts'
import {
  bindsService,
  describeRouteOwner,
  isSuccessorOf,
  ownerKey,
  ownerKeyOf,
  releaseCommand,
  routeOwnerOf,
  type HostBinding,
} from './bindings.ts'
import { hasGuardsOf, hasMovedToStack } from './guard-strength.ts'
import {
  bySite,
  describeAbsence,
  digestGuards,
  hasClaim,
  standsIn,
  termsFor,
} from './host-claims.ts'
import { isImportedWithContainers } from './imported-guards.ts'

/** The result of comparing the routes of services with the hosts of containers. */
export interface HeldHosts {
  /** The bindings that still hold, by their name. */
  readonly held: ReadonlyMap<string, HostBinding>
  /** The bindings of the hosts that services have taken over. */
  readonly taken: readonly HostBinding[]
  /** The routers of services that must be inactive, each with its problem. */
  readonly locks: ReadonlyMap<LinkedRouter, string>
}

/**
 * Decides which hosts stay with their containers.
 *
 * @param base - The compilation without containers.
 * @param routers - The routers of the compilation with containers, before conflicts are settled.
 * @param settle - Returns the routers of containers as they are served while they keep all their hosts.
 */
export function findHeldHosts(
  base: LinkedEdge,
  routers: readonly LinkedRouter[],
  settle: () => LinkedRouter[],
): HeldHosts {
  const { settings } = base
  const bindings = settings.Bindings?.Hosts ?? []
  const routesOf = (all: LinkedRouter[]) => all.flatMap((one) => reachOf(one, settings) ?? [])
  const ofServices = routesOf(base.routers.filter(belongsToService))
  const wideRoutes = ofServices.filter(({ hasExactHosts }) => !hasExactHosts)
  const claimants = bySite(ofServices)

  // An inactive guard still counts for a takeover, but an inactive route without a guard does not.
  const isDisputed = bindings.some(({ Name }) => claimants.has(Name))
  const served = new Set(routesOf(isDisputed ? settle() : []).map(({ linked }) => linked.router))
  const declared = routesOf(routers.filter(({ service }) => service.container))
  const ofContainers = declared.filter((one) => one.isGuarded || served.has(one.linked.router))
  const unserved = bySite(declared.filter(({ linked }) => !served.has(linked.router)))
  const wideGuards = ofContainers.filter((one) => one.isGuarded && !one.hasExactHosts)
  const holders = bySite(ofContainers)

  const held = new Map<string, HostBinding>()
  const locks = new Map<LinkedRouter, string>()
  const taken = new Map<string, HostBinding>()
  const judge = (stored: HostBinding): void => {
    const { TakenBy: compared, TakenAt: _, ...binding } = stored
    const { Name } = binding
    const own = holders.get(Name) ?? []
    const all = (claimants.get(Name) ?? []).filter(({ linked }) =>
      bindsService(binding, linked.service),
    )
    const active = own.filter(({ linked }) => served.has(linked.router))
    const isOwners = ({ linked }: RouteReach) =>
      ownerKeyOf(linked.service) === ownerKey(binding.Owner)
    const isPresent = own.some(isOwners)
    const givers = [...own.filter(isOwners), ...active]
    const isHeir = ({ linked }: RouteReach) => isSuccessorOf(linked.service, binding.Owner)
    const entitled = all.filter((one) => isHeir(one) || givers.some((old) => mayReplace(one, old)))
    const successors = entitled.filter(({ linked }) => !locks.has(linked))

    // The services of a stack arrive one by one, so each is compared once, also after the takeover.
    const serving = all.length === 0 ? [] : [...successors, ...wideRoutes.filter(isHeir)]
    const fresh = serving.filter(({ linked }) => !compared?.includes(linked.service.id))
    const guards = [...own.filter(({ isGuarded }) => isGuarded), ...wideGuards]
    const site = { name: Name, holders: own, inactive: unserved.get(Name) ?? [] }
    const lost = guards.find((guard) => isWeakened(guard, site, serving, fresh))
    const stranded = active.find((old) => !successors.some((one) => mayReplace(one, old)))

    // Without the containers, only the hash of their guards is known.
    const isComparable = isPresent || digestGuards(successors, Name) === binding.Guards?.Digest
    // After a takeover, a stack that has waited for the host would be the older one.
    const isUndisputed = entitled.length === all.length && stranded === undefined
    const mayStart = isComparable && isUndisputed && successors.some((one) => !isRedirect(one))
    if (lost === undefined && (compared ? all.length > 0 : mayStart)) {
      const weaker = isPresent ? [] : findWeaker(Name, serving, fresh)
      for (const { linked } of weaker) locks.getOrInsert(linked, describeWeaker(binding))

      const waiting = new Set([...locks.keys()].map(({ service }) => service.id))
      const ids = new Set([...all, ...serving].map(({ linked }) => linked.service.id))
      const isCompared = (id: string) => !compared || compared.includes(id) || !waiting.has(id)
      taken.set(Name, { ...stored, TakenBy: [...ids].filter(isCompared) })
      return
    }

    taken.delete(Name)
    held.set(Name, binding)
    for (const route of all) {
      const problem = isPresent
        ? describeHold(binding, route, entitled.includes(route), lost, stranded)
        : describeAbsence(binding)
      locks.getOrInsert(route.linked, problem)
    }
  }

  // A router that must wait for one host cannot take over another host either.
  const relays = declared.filter(({ linked }) => linked.router.protocol === 'tcp')
  const rivals = [...relays, ...wideGuards]
  const newer = wideRoutes.filter(({ linked }) => isNewerService(linked, settings))
  for (let known = -1; known < locks.size;) {
    known = locks.size
    for (const binding of bindings) {
      if (!held.has(binding.Name)) judge(binding)
    }
    for (const route of newer) {
      const problem = findLostConnections(route, rivals, held)
      if (problem !== undefined) locks.getOrInsert(route.linked, problem)
    }
  }
  return { held, taken: [...taken.values()], locks }
}

const isNewerService = (linked: LinkedRouter, settings: EdgeSettings): boolean =>
  linked.service.isScoped === true &&
  !linked.service.container &&
  !isImportedWithContainers(linked, settings)

/**
 * Describes the route of a container that would lose whole connections to an HTTPS route for all hosts:
 * a TCP route, or a route whose clients have other CAs. `spareHeldHosts` can leave out only requests.
 */
function findLostConnections(
  route: RouteReach,
  rivals: readonly RouteReach[],
  held: HeldHosts['held'],
): string | undefined {
  const { linked } = route
  if (linked.router.protocol !== 'http') return undefined
  const loses = (one: RouteReach): boolean =>
    one.linked.router.protocol === 'tcp'
      ? !mayReplace(route, one) && displaces(route, one)
      : disputesAnyHost(linked, one.linked) &&
        hasClaim(one, held) &&
        !isSharedWith(one.linked.service, linked.service)
  const loser = rivals.find((one) => loses(one) && isHeldAgainst(one.linked, linked, held))?.linked
  if (loser === undefined) return undefined
  return `it would take the connections of route ${loser.router.name} of ${describeOwner(loser.service)}; if that is intended, give that container the label ${shareLabelFor(linked.service)}`
}

/**
 * Takes the requests of containers out of the rules for many hosts of newer services, where those would
 * displace the containers' routes.
 */
export function spareHeldHosts(edge: LinkedEdge, held: HeldHosts['held']): LinkedEdge {
  const { settings } = edge
  const holders = edge.routers.flatMap(
    (one) => (one.service.container && reachOf(one, settings)) ?? [],
  )
  const routers = edge.routers.map((linked) => {
    const route = isNewerService(linked, settings) ? reachOf(linked, settings) : null
    if (route === null || route.hasExactHosts || isRedirect(route)) return linked
    const spared = holders.filter(
      (one) =>
        one.linked.router.protocol === linked.router.protocol &&
        isDisplacedBy(one, route) &&
        isHeldAgainst(one.linked, linked, held),
    )
    return withoutRequests(
      linked,
      spared.map((one) => servedMatcherOf(one.linked, one.matcher)),
    )
  })
  return { ...edge, routers }
}

const isDisplacedBy = (holder: RouteReach, route: RouteReach): boolean =>
  displaces(route, holder) && !isSharedWith(holder.linked.service, route.linked.service)

/** Whether the owner of a service's route may take the place of a container's route. */
const mayReplace = ({ linked: { service } }: RouteReach, { linked: old }: RouteReach): boolean =>
  service === fileOwner ||
  isSuccessorOf(service, routeOwnerOf(old.service)) ||
  isSharedWith(old.service, service)

const hasInputsOf = (route: RouteReach, other: RouteReach): boolean =>
  other.inputs.every(
    (input) =>
      route.inputs.includes(input) ||
      (other.linked.router.tls === 'redirect' && !input.endsWith(' tls')),
  )

/** Whether a route has the guards of `model`. The guards of a closed route are not known. */
const isAsGuarded = (route: RouteReach, model: RouteReach): boolean =>
  model.isClosed ? route.isGuarded : hasGuardsOf(route.linked, model.linked, hasMovedToStack)

/** Whether no successor requires the certificate of an HTTPS route, which applies to all paths of its host. */
function losesCertificate(
  { linked }: RouteReach,
  site: string,
  successors: readonly RouteReach[],
): boolean {
  if (linked.router.protocol !== 'http' || !linked.tlsOptions || !linked.requiredCertificate) {
    return false
  }
  return !successors.some(
    (one) =>
      one.linked.router.protocol === 'http' &&
      termsFor(one, site).length > 0 &&
      coversClientAuth(one.linked.requiredCertificate, linked.requiredCertificate),
  )
}

/** A site with the routes that it has before a takeover. */
interface HeldSite {
  readonly name: string
  /** The routes that are served or guarded. */
  readonly holders: readonly RouteReach[]
  /** The routes that are not served. A wider guard may have their requests. */
  readonly inactive: readonly RouteReach[]
}

/** Whether the `fresh` routes among `successors` would serve a request of a site with less than `guard` asks of it now. */
function isWeakened(
  guard: RouteReach,
  { name: site, holders, inactive }: HeldSite,
  successors: readonly RouteReach[],
  fresh: readonly RouteReach[],
): boolean {
  if (fresh.length === 0) return false
  const isOwn = holders.includes(guard)
  const outranksHolder = holders.some((one) => takenBy(guard, one) !== 'none')
  const guardsSite = isOwn || outranksHolder || inactive.some((one) => standsIn(guard, one))
  if (!guardsSite) return false
  if (isOwn && losesCertificate(guard, site, successors)) return true

  const host = holders.flatMap((one) => termsFor(one, site))[0]?.host ?? null
  const termsOn = (route: RouteReach): RuleTerm[] => {
    const named = termsFor(route, site)
    return named.length > 0 ? named : route.sites.flat().map((term) => ({ ...term, host }))
  }
  const terms = termsOn(guard)

  const isAnsweredByGuard = (route: RouteReach): boolean =>
    !inactive.includes(guard) && inactive.includes(route) && standsIn(guard, route)
  // The containers have this route too, and the guard does not apply to it: a webhook beside a login.
  const isException = (route: RouteReach): boolean =>
    holders.some(
      (old) =>
        old !== guard &&
        !isAnsweredByGuard(old) &&
        isSameStack(old.linked.service, guard.linked.service) &&
        takenBy(guard, old) === 'none' &&
        hasInputsOf(old, route) &&
        isAsGuarded(route, old) &&
        termsOn(route).every((term) => overlapOf(old.matcher, term) === 'all'),
    )
  const strict = successors.filter((one) => isAsGuarded(one, guard))
  const isShielded = (route: RouteReach, term: RuleTerm): boolean =>
    strict.some(
      (one) =>
        overlapOf(one.matcher, term) === 'all' &&
        takenBy(one, route) !== 'none' &&
        hasInputsOf(one, route),
    )

  return fresh
    .filter((one) => !strict.includes(one) && !isRedirect(one) && !isException(one))
    .some((one) =>
      terms.some((it) => overlapOf(one.matcher, it) !== 'none' && !isShielded(one, it)),
    )
}

/**
 * Lists the `fresh` routes that would lift a guard of the other `serving` routes. After a takeover, those
 * routes stand for the absent containers.
 */
function findWeaker(
  site: string,
  serving: readonly RouteReach[],
  fresh: readonly RouteReach[],
): RouteReach[] {
  const models = serving.filter((one) => !fresh.includes(one) && termsFor(one, site).length > 0)
  const before = { name: site, holders: models, inactive: [] }
  return fresh.filter((route) =>
    models.some((guard) => guard.isGuarded && isWeakened(guard, before, serving, [route])),
  )
}

const describeWeaker = ({ Name, Owner }: HostBinding): string =>
  `${Name} would lose a guard that it had in ${describeRouteOwner(Owner)}; add the same guard, or run ${releaseCommand(Name)}`

function describeHold(
  { Name, Owner }: HostBinding,
  { linked }: RouteReach,
  isSuccessor: boolean,
  lost: RouteReach | undefined,
  stranded: RouteReach | undefined,
): string {
  const start = `${Name} stays with ${describeRouteOwner(Owner)}`
  const release = `run ${releaseCommand(Name)}`
  if (!isSuccessor) {
    return `${start}; to move it, give that container the label ${shareLabelFor(linked.service)}, or ${release}`
  }
  if (lost === undefined && stranded !== undefined) {
    return `${start}, because ${describeOwner(stranded.linked.service)} would lose its route; move it to a stack too, or give it the label ${shareLabelFor(linked.service)}`
  }
  if (lost === undefined) {
    return `${start}, while another stack names it too, or this stack only redirects it`
  }
  const guard = `route ${lost.linked.router.name} of ${describeOwner(lost.linked.service)}`
  return `${start}, because it would lose a guard of ${guard}; add the same guard, or ${release}`
}
