// Finds what a move opens and closes. It is pure.
import { routersBehind } from '#model/access/container-guards.ts'
import { accessOfMove, type SwarmMove } from '#model/access/swarm-move.ts'
import type { ServiceSpec } from '#model/docker.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import { exactHostOf } from '#model/edge/rule-overlap.ts'
import { risk, type Concern } from '../migration/plan.ts'
import { markOf, unmarked } from '../swarm/import-mark.ts'
import type { BothSides, MovingService } from './plan.ts'
import { attachmentsOf, networksOf } from './swarm.ts'
import type { TraefikPlan } from './traefik-plan.ts'
import { hostsIn } from './volumes.ts'

/**
 * Describes the services of both sides before `services` change sides.
 *
 * @param traefik - The Swarm's Traefik, if the edge takes its place for these services.
 */
export function swarmMoveOf(
  { there, here }: BothSides,
  services: readonly MovingService[],
  traefik: ServiceSpec | undefined,
  isBack: boolean,
): SwarmMove {
  const networks = [...there.networks, ...here.networks]
  const nameOf = (id: string): string => networks.find(({ Id }) => Id === id)?.Name ?? id
  const specOf = ({ Spec }: { readonly Spec: ServiceSpec }): ServiceSpec => {
    const Networks = attachmentsOf(Spec).map((it) => ({ ...it, Target: nameOf(it.Target) }))
    return { ...Spec, TaskTemplate: { ...Spec.TaskTemplate, Networks } }
  }

  const leftOut = new Set([traefik?.Name, ...services.map(({ Spec }) => Spec.Name)])
  const stays = ({ Name }: ServiceSpec): boolean => !leftOut.has(Name)
  const running = there.services.filter((it) => markOf(it)?.phase !== 'moved').map(unmarked)
  return {
    inSwarm: running.map(specOf).filter(stays),
    inCluster: here.services
      .filter(({ Inactive }) => !Inactive)
      .map(specOf)
      .filter(stays),
    moving: {
      swarm: services.map(specOf),
      cluster: services.map((it) => specOf((isBack && it.counterpart) || it)),
    },
    isBack,
    networks,
    edge: here.edge,
    traefikNetworks: traefik ? networksOf(traefik).map(nameOf) : null,
  }
}

/** Compares access before and after a move. Each way that opens to outsiders is a risk. */
export function compareAccess(move: SwarmMove): {
  readonly changes: readonly string[]
  readonly risks: readonly Concern[]
} {
  const { changes, openings } = accessOfMove(move)
  const risks = openings.map(({ way: { route, destination }, text }) =>
    risk('access', (route && exactHostOf(route.term)) ?? destination.name, `the move ${text}`),
  )
  return { changes, risks }
}

/** Finds the stand-alone containers beside Traefik whose routers may guard a part of a moving site. */
export function checkContainerGuards(
  { imported, places }: TraefikPlan,
  { machines }: BothSides,
  services: readonly MovingService[],
  edge: CompiledEdge,
): Concern[] {
  if (imported.containers === undefined) return []
  const names = new Set(services.map(({ Spec }) => Spec.Name))
  const moving = edge.routers.filter(
    ({ target }) =>
      target.kind === 'forward' && target.upstream.members.some((it) => names.has(it.serviceName)),
  )

  return hostsIn(places).flatMap((host) =>
    (machines.get(host)?.StandAlone ?? []).flatMap(({ Name, Guards = [] }) => {
      const exposed = new Set(Guards.flatMap((guard) => routersBehind(guard, moving)))
      return [...exposed].map(({ name }) => {
        const text = `container ${Name} on ${host} may guard requests of route ${name}, but in the edge no container guards a service; give the stack that guard`
        return risk('access', Name, text)
      })
    }),
  )
}

/** Adds the site of each accepted opening to the values of `--accept`, because its probe will see that opening. */
export const withAcceptedSites = (accept: readonly string[]): string[] =>
  accept.flatMap((id) => [id, id.replace(/^access:/, 'site:')])
