// The rules that say which stacks must be on the same side. They are pure.
import type { ServiceSpec } from '#model/docker.ts'
import type { EdgeSettings } from '#model/edge/settings.ts'
import { mergeConcerns, note, obstacle, risk, type Concerns } from '../migration/plan.ts'
import { hasCronSchedule, isCronScheduler } from '../swarm/cronjob.ts'
import { unmarked } from '../swarm/import-mark.ts'
import { anyHost, findLinkedStacks, routedHostsOf, stackOf } from './links.ts'
import { findNamedLinks } from './named-links.ts'
import type { BothSides } from './plan.ts'
import { networksOf, type SwarmState } from './swarm.ts'

/** The Swarm's Traefik. `needs` says whether it cannot run without a service. */
interface LinkedTraefik {
  readonly spec: ServiceSpec
  needs(spec: ServiceSpec): boolean
}

/** Says what to do about a stack that cannot stay behind. Only a stack that the Swarm has can be named. */
export const describeLink = ({ services }: SwarmState, stack: string, reason: string): string =>
  services.some((it) => stackOf(unmarked(it).Spec) === stack)
    ? `${stack} must move too, so add its name: ${reason}`
    : `${stack} exists only in meshd, so remove it here and deploy it to the Swarm first: ${reason}`

/**
 * Names the stacks that must move too. A link that is only inferred is a risk.
 *
 * @param specs - The services of the side that `stacks` leave, without Traefik.
 * @param traefik - Its networks link only the services that name each other.
 */
export function checkLinks(
  { there, here }: BothSides,
  stacks: ReadonlySet<string>,
  specs: readonly ServiceSpec[],
  traefik: LinkedTraefik | null,
): Concerns {
  const moves = (spec: ServiceSpec): boolean => stacks.has(stackOf(spec))
  const overlays = [...there.networks, ...here.networks].filter((it) => it.Driver === 'overlay')
  const names = new Map(overlays.map(({ Id, Name }) => [Id, Name]))
  const exempt = traefik ? networksOf(traefik.spec).map((id) => names.get(id)) : []
  const linking = new Map([...names].filter(([, name]) => !exempt.includes(name)))

  const linked = new Map([
    ...findLinkedStacks(stacks, specs, linking, here.edge),
    ...(traefik ? linksOfTraefik(traefik, specs, moves, here.edge) : []),
  ])
  const concerns = [...linked].map(([stack, reason]) =>
    obstacle(describeLink(there, stack, reason)),
  )

  const calls = findNamedLinks(specs, names, [...there.configs, ...here.configs]).map((link) => ({
    ...link,
    reason: `${link.caller.Name} names ${link.target.Name} in ${link.where}, and would no longer reach it on network ${link.network}`,
  }))
  for (const { caller, target, reason } of [...calls, ...findSchedules(specs)]) {
    const staying = stackOf(moves(caller) ? target : caller)
    if (moves(caller) === moves(target) || linked.has(staying)) continue
    concerns.push(
      risk('link', `${caller.Name}:${target.Name}`, describeLink(there, staying, reason)),
    )
  }

  if (traefik && !moves(traefik.spec)) {
    for (const { Name } of specs.filter((it) => !moves(it) && isHostless(it, here.edge))) {
      concerns.push(
        note(`service ${Name}: its routers without a host name do not get the hosts that move`),
      )
    }
  }
  return mergeConcerns(concerns)
}

const isHostless = (spec: ServiceSpec, edge: EdgeSettings): boolean =>
  routedHostsOf(spec, edge).includes(anyHost)

/** Yields the stacks that must move because Traefik does, or else the reasons why Traefik must. */
function* linksOfTraefik(
  traefik: LinkedTraefik,
  specs: readonly ServiceSpec[],
  moves: (spec: ServiceSpec) => boolean,
  edge: EdgeSettings,
): Iterable<[stack: string, reason: string]> {
  if (moves(traefik.spec)) {
    for (const spec of specs.filter((it) => !moves(it) && routedHostsOf(it, edge).length > 0)) {
      yield [stackOf(spec), `${spec.Name} would lose its routes`]
    }
    return
  }

  const stack = stackOf(traefik.spec)
  for (const spec of specs.filter(moves)) {
    if (isHostless(spec, edge)) {
      yield [stack, `${spec.Name} has a router without a host name, or on a third entry point`]
    }
    if (traefik.needs(spec)) yield [stack, `Traefik needs ${spec.Name}`]
  }
}

/** Pairs swarm-cronjob with each service that it starts. It sees only the services of its own side. */
const findSchedules = (specs: readonly ServiceSpec[]) =>
  specs.filter(isCronScheduler).flatMap((caller) =>
    specs.filter(hasCronSchedule).map((target) => ({
      caller,
      target,
      reason: `${caller.Name} would no longer start ${target.Name} on its schedule`,
    })),
  )
