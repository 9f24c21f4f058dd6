// Keeps stand-alone containers from the hosts that services name exactly, unless the services share them.
// A node reports its own containers, so this limits what a lying node can take.
import { memoize } from '../../catalog-object.ts'
import { fileOwner, isSameDeclaration, type EdgeService } from '../declarations.ts'
import {
  belongsToService,
  closeRouter,
  isServed,
  warn,
  type LinkedRouter,
} from '../link/linked-router.ts'
import { describeOwner, isSharedWith, shareHintOf } from '../ownership.ts'
import type { Matcher } from '../route-model.ts'
import { hostsOf, matchesName } from '../rule-overlap.ts'
import { hostMatchersOf, type HostMatcher } from '../tls-requirement.ts'

/** An exact host in the rule of a router that leads to `service`. */
interface NamedHost {
  readonly host: Extract<Matcher, { kind: 'host' }>
  readonly linked: LinkedRouter
  readonly service: EdgeService
}

const exactHostsOf = memoize((matcher: Matcher): NamedHost['host'][] =>
  hostsOf(matcher).flatMap((name) => (name.startsWith('*') ? [] : { kind: 'host', name })),
)

/** Takes the hosts of services out of the routers of containers, also while the services' routes are not served. */
export function reserveServiceHosts(
  routers: readonly LinkedRouter[],
  servicesById: ReadonlyMap<string, EdgeService>,
): readonly LinkedRouter[] {
  if (!routers.some(({ service }) => service.container)) return routers

  const all = routers.filter(belongsToService).flatMap((linked): NamedHost[] => {
    const { router, backend } = linked
    const members = backend?.members.flatMap(({ serviceId }) => servicesById.get(serviceId) ?? [])
    const services = linked.service === fileOwner ? (members ?? []) : [linked.service]
    const hosts = router.matcher === null ? [] : exactHostsOf(router.matcher)
    return hosts.flatMap((host) => services.map((service) => ({ host, linked, service })))
  })
  const byName = Map.groupBy(all, ({ host }) => host.name)

  return routers.map((linked) => {
    const { service, router } = linked
    if (!service.container || router.matcher === null) return linked
    const isReserved = (named: NamedHost): boolean =>
      competes(linked, named.linked) && !isSharedWith(named.service, service)

    const named = exactHostsOf(router.matcher).flatMap(({ name }) => byName.get(name) ?? [])
    const covered = hostMatchersOf(router.matcher)
      .filter((own) => own.kind !== 'host' || own.name.startsWith('*'))
      .flatMap((own) => all.filter(({ host }) => covers(own, host.name)))
    return withoutCovered(
      withoutNamed(linked, named.filter(isReserved)),
      covered.filter(isReserved),
    )
  })
}

/**
 * Whether two routers can compete for a host. Two HTTP routers do so across all entry points, and a
 * TCP router only on its own entry points.
 */
const competes = (left: LinkedRouter, right: LinkedRouter): boolean =>
  (left.router.protocol === 'http' && right.router.protocol === 'http') ||
  left.entryPoints.some((name) => right.entryPoints.includes(name))

/** Whether a wildcard or a pattern matches an exact host. A pattern sees a trailing dot, which `Host` ignores. */
const covers = (wide: HostMatcher, name: string): boolean =>
  wide.kind === 'host'
    ? wide.name === '*' || wide.name === name.replace(/^[^.]+/, '*')
    : matchesName(wide, name) || matchesName(wide, `${name}.`)

/** Removes the hosts that a container's rule names. They leave the rule, because a handshake goes by every name in it. */
function withoutNamed(linked: LinkedRouter, reserved: readonly NamedHost[]): LinkedRouter {
  const { router } = linked
  const [first] = reserved
  if (first === undefined || router.matcher === null) return linked

  const matcher = withoutHosts(router.matcher, new Set(reserved.map(({ host }) => host.name)))
  if (matcher === null) return deactivate(linked, first)
  const warned = warn(linked, describeReservation(linked, first), { isConflict: true })
  return { ...warned, router: { ...router, matcher }, displacedBy: first.service }
}

/** Returns a rule without its alternatives for some hosts, or null if no alternative is left. */
function withoutHosts(matcher: Matcher, names: ReadonlySet<string>): Matcher | null {
  if (matcher.kind === 'host') return names.has(matcher.name) ? null : matcher
  if (!('operands' in matcher)) return matcher
  const operands = matcher.operands.flatMap((operand) => withoutHosts(operand, names) ?? [])
  const neededCount = matcher.kind === 'and' ? matcher.operands.length : 1
  return operands.length < neededCount ? null : { kind: matcher.kind, operands }
}

/** Leaves some hosts out of a container's rule for many hosts. */
function withoutCovered(linked: LinkedRouter, reserved: readonly NamedHost[]): LinkedRouter {
  const [first] = reserved
  if (first === undefined || linked.isInactive) return linked

  // A TCP route without TLS sees no host, so it cannot leave a host out.
  const { protocol, tls } = linked.router
  if (protocol === 'tcp' && tls === 'none') return deactivate(linked, first)
  return {
    ...linked,
    excluded: [...new Map(reserved.map(({ host }) => [host.name, host])).values()],
  }
}

const deactivate = (linked: LinkedRouter, cause: NamedHost): LinkedRouter => ({
  ...closeRouter(linked, describeReservation(linked, cause)),
  target: { kind: 'none' },
  isInactive: true,
  displacedBy: cause.service,
})

const describeReservation = (
  container: LinkedRouter,
  { host, linked, service }: NamedHost,
): string =>
  `${host.name} is reserved by route ${linked.router.name} of ${describeOwner(linked.service)}; if the container is still needed there, ${shareHintOf(service, container.service)}`

/**
 * Marks each router of a container that has the rule and priority of a service which shares with it. So a
 * Compose project becomes a stack without a gap. An open container never stands in for a guarded service.
 */
export function markStandbys(routers: readonly LinkedRouter[]): readonly LinkedRouter[] {
  const sharing = routers.filter(
    (it) => it.service.sharedWith.length > 0 && belongsToService(it) && isServed(it),
  )
  if (sharing.length === 0) return routers

  return routers.map((linked) => {
    if (!linked.service.container || !isServed(linked)) return linked
    const rivals = sharing.filter(
      (it) => isSharedWith(it.service, linked.service) && hasSameRequests(it, linked),
    )
    if (!linked.isGuarded && rivals.some(({ isGuarded }) => isGuarded)) return linked
    const [standbyFor] = rivals.flatMap(({ target }) =>
      target.kind === 'forward' ? target.upstream : [],
    )
    return standbyFor ? { ...linked, standbyFor } : linked
  })
}

const hasSameRequests = (left: LinkedRouter, right: LinkedRouter): boolean =>
  left.router.protocol === right.router.protocol &&
  left.router.priority === right.router.priority &&
  left.inputs.some((input) => right.inputs.includes(input)) &&
  isSameDeclaration([left.router.matcher], [right.router.matcher])
