// Finds what a move opens and closes. It is pure.
import { accessOfMove, type MoveAccess } from '#model/access/swarm-move.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { markOf, unmarked } from '../swarm/import-mark.ts'
import type { BothSides, MovingService } from './plan.ts'
import { attachmentsOf, networksOf } from './swarm.ts'

/**
 * Compares access before and after `services` change sides.
 *
 * @param traefik - The Swarm's Traefik, if the edge takes its place for these services.
 */
export function compareAccess(
  { there, here }: BothSides,
  services: readonly MovingService[],
  traefik: ServiceSpec | undefined,
  isBack: boolean,
): MoveAccess {
  const networks = [...there.networks, ...here.networks]
  const nameOf = (id: string): string => networks.find(({ Id }) => Id === id)?.Name ?? id
  const specOf = ({ Spec }: { readonly Spec: ServiceSpec }): ServiceSpec => {
    const Networks = attachmentsOf(Spec).map((it) => ({ ...it, Target: nameOf(it.Target) }))
    return { ...Spec, TaskTemplate: { ...Spec.TaskTemplate, Networks } }
  }

  const leftOut = new Set([traefik?.Name, ...services.map(({ Spec }) => Spec.Name)])
  const stays = ({ Name }: ServiceSpec): boolean => !leftOut.has(Name)
  const running = there.services.filter((it) => markOf(it)?.phase !== 'moved').map(unmarked)
  return accessOfMove({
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
  })
}
