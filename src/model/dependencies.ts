// What a service of a stack depends on, and the order in which services stop because of that.
import { namespaceLabel, type ServiceSpec } from './docker.ts'

/**
 * The label in which `meshctl stack deploy` lists the services that a service reaches through
 * `depends_on`, directly or not. Only services of the same stack count.
 */
export const dependsOnLabel = 'meshd.stack.depends-on'

/** A condition of `depends_on`. Field names are stored. */
export interface ServiceDependency {
  /** The name in the cluster of the service to wait for. */
  readonly service: string
  readonly condition: 'service_started' | 'service_healthy' | 'service_completed_successfully'
  /** Whether a failure of that service holds back the dependent service. */
  readonly isRequired: boolean
}

type Named = Pick<ServiceSpec, 'Name' | 'Labels'>

/** Returns the spec with the label for these services. */
export function withDependencies(spec: ServiceSpec, names: Iterable<string>): ServiceSpec {
  const value = [...names].sort().join(',')
  return value === '' ? spec : { ...spec, Labels: { ...spec.Labels, [dependsOnLabel]: value } }
}

const keyIn = ({ Labels }: Named, name: string): string => `${Labels?.[namespaceLabel]} ${name}`
const keyOf = (spec: Named): string => keyIn(spec, spec.Name)

const dependencyKeysOf = (spec: Named): string[] =>
  spec.Labels?.[dependsOnLabel]?.split(',').map((name) => keyIn(spec, name)) ?? []

/** Whether a service depends on another, directly or not. */
export const dependsOn = (spec: Named, other: Named): boolean =>
  spec.Name !== other.Name && dependencyKeysOf(spec).includes(keyOf(other))

/**
 * Groups items by the order in which they stop: nothing depends on an item of an earlier group. The
 * members of a cycle, and what they depend on, share the last group.
 *
 * @param specOf - The service of an item, or undefined if that is not known.
 * @param othersOf - Services that an item needs besides those of its label.
 */
export function stopGroups<T>(
  items: readonly T[],
  specOf: (item: T) => Named | undefined,
  othersOf: (item: T) => readonly Named[] = () => [],
): T[][] {
  let rest = items.map((item) => {
    const spec = specOf(item) ?? { Name: '' }
    return {
      item,
      key: keyOf(spec),
      needs: [...dependencyKeysOf(spec), ...othersOf(item).map(keyOf)],
    }
  })

  const groups: T[][] = []
  while (rest.length > 0) {
    const needed = new Set(rest.flatMap(({ needs }) => needs))
    const free = rest.filter(({ key }) => !needed.has(key))
    groups.push((free.length > 0 ? free : rest).map(({ item }) => item))
    rest = free.length > 0 ? rest.filter(({ key }) => needed.has(key)) : []
  }
  return groups
}
