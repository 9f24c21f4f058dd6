// Generic resources such as GPUs, which an engine advertises with `node-generic-resources`.
import type { GenericResource } from '#model/docker.ts'

/** The resources for a task, or the first kind of which the node has too few. */
export type GenericClaim =
  | { readonly kind: 'claimed'; readonly resources: readonly GenericResource[] }
  | { readonly kind: 'short'; readonly resource: string }

/**
 * Picks a task's resources on a node. As in Swarm, a task requests a number of each kind, and a
 * node offers either a number or named units.
 *
 * @param held - What the node's other tasks were assigned.
 */
export function claimGenericResources(
  requested: ReadonlyMap<string, number>,
  offered: readonly GenericResource[],
  held: readonly GenericResource[],
): GenericClaim {
  const resources: GenericResource[] = []
  for (const [Kind, Value] of requested) {
    const taken = new Set(namesOf(held, Kind))
    const free = [...new Set(namesOf(offered, Kind))].filter((name) => !taken.has(name))
    if (free.length >= Value) {
      resources.push(
        ...free.slice(0, Value).map((name) => ({ NamedResourceSpec: { Kind, Value: name } })),
      )
    } else if (countOf(offered, Kind) - countOf(held, Kind) >= Value) {
      resources.push({ DiscreteResourceSpec: { Kind, Value } })
    } else return { kind: 'short', resource: Kind }
  }
  return { kind: 'claimed', resources }
}

const namesOf = (resources: readonly GenericResource[], kind: string): string[] =>
  resources.flatMap(({ NamedResourceSpec: named }) => (named?.Kind === kind ? named.Value : []))

const countOf = (resources: readonly GenericResource[], kind: string): number =>
  resources.reduce(
    (sum, { DiscreteResourceSpec: one }) => sum + (one?.Kind === kind ? one.Value : 0),
    0,
  )
