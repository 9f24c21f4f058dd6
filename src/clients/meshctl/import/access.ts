// Finds what a move opens and closes. It is pure.
import { accessOfMove, type SwarmMove } from '#model/access/swarm-move.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { exactHostOf } from '#model/edge/rule-overlap.ts'
import { risk, type Concern } from '../migration/plan.ts'
import { markOf, unmarked } from '../swarm/import-mark.ts'
import type { BothSides, MovingService } from './plan.ts'
import { attachmentsOf, networksOf } from './swarm.ts'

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
    inCluster: here.services.map(specOf).filter(stays),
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
  const risks = openings.map(({ way: { route, target }, text }) =>
    risk('access', (route && exactHostOf(route.term)) ?? target.name, `the move ${text}`),
  )
  return { changes, risks }
}

/** Adds the site of each accepted opening to the values of `--accept`, because its probe will see that opening. */
export const withAcceptedSites = (accept: readonly string[]): string[] =>
  accept.flatMap((id) => [id, id.replace(/^access:/, 'site:')])
