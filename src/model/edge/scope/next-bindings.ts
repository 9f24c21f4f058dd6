// Derives the bindings to store from what the edge serves.
import { isServed, type LinkedRouter } from '../build-routes.ts'
import type { CompiledEdge } from '../compile.ts'
import { splitReference } from '../reference.ts'
import { reachOf, type RouteReach } from '../route-reach.ts'
import { claimsHosts, hostlessSitesOf, sitesOf } from '../service-hosts.ts'
import type { EdgeSettings } from '../settings.ts'
import {
  allServices,
  dnsOwner,
  isSuccessorOf,
  nameKey,
  noBindings,
  orderOnSite,
  ownerHashOf,
  ownerKey,
  ownerKeyOf,
  routeOwnerOf,
  type RecordedOwner,
  type EdgeBindings,
  type HostBinding,
  type NameBinding,
} from './bindings.ts'
import { backendsOf } from './container-order.ts'
import { containerRoutesOf, standsIn, withClaims } from './host-claims.ts'

/** The share of each list that one node's containers may fill, as JSON. It holds 200 to 400 entries. */
const maxBytesPerNode = 48 * 1024
/** The most owners in a host's `NamedBy`. */
const maxNamedBy = 4
/** The most owners in a host's `LaterOrders`. */
const maxLaterOwners = 32
/** The most backends of absent containers that an owner keeps when it gets another backend. */
const maxAbsentBackends = 64
/** How long new services count as part of the deploy that took a host from an absent project. */
const maxDeploySeconds = 3600

/**
 * Returns the bindings after a compilation. An owner of containers keeps its age and its names while
 * it is absent, because it may be created anew.
 *
 * @param listedNodes - The chosen nodes whose containers are known.
 */
export function nextBindings(
  edge: CompiledEdge,
  listedNodes: readonly string[],
  nowMs: number,
): EdgeBindings {
  const last = edge.settings.Bindings ?? noBindings
  const chosen = edge.settings.Containers?.map(({ Node }) => Node) ?? []
  const listedAt = chosen
    .filter((node) => node in last.ListedAt || listedNodes.includes(node))
    .map((node) => [node, last.ListedAt[node] ?? Math.floor(nowMs / 1000)] as const)

  const present = new Set(edge.services.map(ownerKeyOf))
  /** Drops the entries beyond the share of their node, first those of absent owners. */
  function bounded<Entry>(entries: Entry[], ownerOf: (entry: Entry) => RecordedOwner): Entry[] {
    const isPresent = (entry: Entry): boolean => present.has(ownerKey(ownerOf(entry)))
    const bytesLeft = new Map(chosen.map((node) => [node, maxBytesPerNode]))
    const fits = (entry: Entry): boolean => {
      const { Node } = ownerOf(entry)
      if (Node === undefined) return true
      const left = (bytesLeft.get(Node) ?? 0) - JSON.stringify(entry).length
      bytesLeft.set(Node, left)
      return left >= 0
    }
    const absent = entries.filter((entry) => !isPresent(entry))
    const kept = new Set([...entries.filter(isPresent), ...absent].filter(fits))
    return entries.filter((entry) => kept.has(entry))
  }

  return {
    Names: bounded(nextNames(edge, last, nowMs), ({ User }) => User),
    Hosts: bounded(nextHosts(edge, listedNodes, nowMs), ({ Owner }) => Owner),
    Owners: bounded(nextOwners(edge, last), (owner) => owner),
    ListedAt: Object.fromEntries(listedAt),
  }
}

function nextNames(
  { names, settings, routers }: CompiledEdge,
  last: EdgeBindings,
  nowMs: number,
): NameBinding[] {
  // A login of the file is resolved only while a route uses it, so its text is searched instead.
  const { Dynamic, TraefikLabels, EntryPointDefaults } = settings
  const text = JSON.stringify([Dynamic, TraefikLabels, EntryPointDefaults]).toLowerCase()
  // The middlewares after a missing one are not resolved either.
  const named = new Set(routers.flatMap(({ router }) => router.middlewares))
  const isNeeded = (one: NameBinding): boolean =>
    names.has(nameKey(one)) ||
    one.User.Node !== undefined ||
    (one.User.Name === allServices.Name && named.has(one.Name)) ||
    (one.User.Name === '' && text.includes(splitReference(one.Name).name.toLowerCase()))

  const next = new Map(last.Names.filter(isNeeded).map((one) => [nameKey(one), one]))
  for (const [key, { binding }] of names) {
    const since = binding?.Owner === dnsOwner && { Since: Math.floor(nowMs / 1000) }
    if (binding) next.set(key, { ...binding, ...since })
  }
  return [...next.values()]
}

/**
 * A host is released when its containers no longer name it. That does not apply to a guarded host, nor
 * while a service waits for the host, which would otherwise get it at the next restart of a container.
 */
function nextHosts(
  edge: CompiledEdge,
  listedNodes: readonly string[],
  nowMs: number,
): HostBinding[] {
  if (!edge.settings.Containers?.length) return []
  const claimed = new Set(edge.routers.filter(claimsHosts).flatMap(sitesOf))
  const awaited = new Set(edge.routers.filter(({ isWaiting }) => isWaiting).flatMap(sitesOf))
  const routers = edge.routers.filter(({ service }) => service.container)
  const named = new Map<string, Set<string>>()
  for (const one of routers) {
    for (const site of sitesOf(one)) named.getOrInsert(site, new Set()).add(ownerKeyOf(one.service))
  }
  const isNamed = ({ Name, Owner }: HostBinding): boolean =>
    named.get(Name)?.has(ownerKey(Owner)) || !listedNodes.includes(Owner.Node ?? '')
  const isNeeded = (one: HostBinding): boolean =>
    isNamed(one) || one.Guards !== undefined || awaited.has(one.Name)
  const taken = edge.takenHosts.flatMap((one) =>
    isNamed(one) ? one : whileDeploying(one, edge, nowMs),
  )

  // A host that only an inactive route has named goes to the first owner that serves it.
  const routes = containerRoutesOf(routers, edge.settings)
  const held = edge.heldHosts.filter(({ Name, Claims }) => Claims || !routes.has(Name))
  const kept = [...held.filter(isNeeded), ...taken]
  const next = new Map(kept.map((one) => [one.Name, one]))

  const Order = edge.services.findLast(({ container }) => !container)?.order ?? 0
  for (const linked of [...routers.filter(isServed), ...behindWideRoutes(routers, edge.settings)]) {
    const Owner = routeOwnerOf(linked.service)
    for (const Name of sitesOf(linked)) {
      const IsShared = claimed.has(Name)
      const mayShare = isServed(linked) && hostlessSitesOf(linked).includes(Name)
      if (next.has(Name) || (IsShared && !mayShare)) continue
      const NamedBy = [...(named.get(Name) ?? [])]
        .filter((key) => key !== ownerKey(Owner))
        .slice(0, maxNamedBy)
      next.set(Name, {
        Name,
        Owner,
        Order,
        ...(IsShared && { IsShared }),
        ...(NamedBy.length > 0 && { NamedBy }),
      })
    }
  }

  return [...next.values()].map((binding) => {
    const served = routes.get(binding.Name) ?? []
    return withLaterOwners(withClaims(binding, served), served, Order)
  })
}

/** Records `order` for each owner that is served on the host for the first time. */
function withLaterOwners(
  binding: HostBinding,
  served: readonly RouteReach[],
  order: number,
): HostBinding {
  const newcomers = served
    .filter(({ linked }) => orderOnSite(binding, linked.service) === undefined)
    .map(({ linked }) => [ownerHashOf(linked.service), order] as const)
  if (newcomers.length === 0) return binding

  const entries = [...Object.entries(binding.LaterOrders ?? {}), ...new Map(newcomers)]
  return { ...binding, LaterOrders: Object.fromEntries(entries.slice(0, maxLaterOwners)) }
}

/**
 * Lists the inactive routers whose hosts their owner still serves by a rule for many hosts, if that rule
 * has a guard or the router requires a certificate. A takeover of these hosts must be compared too.
 */
function behindWideRoutes(
  routers: readonly LinkedRouter[],
  settings: EdgeSettings,
): LinkedRouter[] {
  const routes = routers.flatMap((one) => reachOf(one, settings) ?? [])
  const wide = Map.groupBy(
    routes.filter(({ hasExactHosts }) => !hasExactHosts),
    ({ linked }) => ownerKeyOf(linked.service),
  )
  return routers.filter((linked) => {
    if (!linked.isInactive) return false
    const ownWideRoutes = wide.get(ownerKeyOf(linked.service))
    if (ownWideRoutes === undefined) return false

    const ifServed = reachOf({ ...linked, target: { kind: 'respond', status: 404 } }, settings)
    if (!ifServed) return false
    return ownWideRoutes.some(
      (one) => (one.isGuarded || ifServed.isGuarded) && standsIn(one, ifServed),
    )
  })
}

/**
 * Keeps the binding of a host that a stack has taken from an absent project, while further services of
 * the stack may arrive or wait.
 */
function whileDeploying(
  binding: HostBinding,
  { settings, routers }: CompiledEdge,
  nowMs: number,
): HostBinding[] {
  const now = Math.floor(nowMs / 1000)
  const isNew = settings.Bindings?.Hosts.some(
    ({ Name, TakenBy }) => Name === binding.Name && !TakenBy,
  )
  const TakenAt = isNew ? now : binding.TakenAt
  if (TakenAt === undefined) return []

  const isAwaited = routers.some(
    (one) => one.isWaiting && isSuccessorOf(one.service, binding.Owner),
  )
  return isAwaited || now < TakenAt + maxDeploySeconds ? [{ ...binding, TakenAt }] : []
}

function nextOwners({ services }: CompiledEdge, last: EdgeBindings): RecordedOwner[] {
  const next = new Map(last.Owners.map((one) => [ownerKey(one), one]))
  for (const one of services) {
    if (!one.container || !(one.isEnabled || one.mesh.routers.length > 0)) continue
    next.getOrInsert(ownerKeyOf(one), {
      ...routeOwnerOf(one),
      ...(!one.isScoped && { IsOriginal: true }),
    })
  }

  const originals = Map.groupBy(
    services.filter(({ container, isScoped }) => container && !isScoped),
    ownerKeyOf,
  )
  return [...next].map(([key, owner]) => {
    const present = new Set(originals.get(key)?.flatMap(backendsOf))
    const known = new Set(owner.Backends)
    if (present.isSubsetOf(known)) return owner
    const absent = [...known.difference(present)].slice(-maxAbsentBackends)
    return { ...owner, Backends: [...absent, ...present] }
  })
}
