// What a deploy notes about a service (`model/deploy-notes.ts`), and the anonymous volumes that follow from it.
import { withDeployNotes, type DeployChoice, type DeployNotes } from '#model/deploy-notes.ts'
import { classifyMounts, writesData, type ClassifiedMount } from '#model/volumes/mounts.ts'
import { isInCacheFolder } from '#model/data-paths.ts'
import type { Service, ServiceSpec } from '#model/docker.ts'
import {
  anonymousPathsOf,
  isCacheMount,
  mayKeepAnonymous,
  mountAt,
  namedAnonymousMountsOf,
} from '#model/anonymous-volumes.ts'
import type { Stack, StackService } from './stack.ts'

/**
 * Returns the notes about one service of a stack.
 *
 * @param nodes - By service: the id of the node whose files it mounts.
 */
export function notesOf(
  { isSwarmCompatible, services }: Stack,
  { spec, written }: StackService,
  nodes?: ReadonlyMap<string, string>,
): DeployNotes {
  const { order, failure_action: onFailure } = written.deploy?.update_config ?? {}
  const choices: DeployChoice[] = []
  if (isSwarmCompatible) choices.push('swarm')
  if (order === 'start-first') choices.push(order)
  if (onFailure === 'rollback') choices.push(onFailure)

  const homeConstraints = services.flatMap((it) => homeConstraintsFor(it.spec, nodes))
  return { choices, node: nodes?.get(spec.Name), homeConstraints: [...new Set(homeConstraints)] }
}

/** Returns what a service with data demands of its node. */
function homeConstraintsFor(spec: ServiceSpec, nodes?: ReadonlyMap<string, string>): string[] {
  const node = nodes?.get(spec.Name)
  if (node !== undefined) return [`node.id==${node}`]
  const data = classifyMounts(spec).filter(writesData)
  const isSingle = (spec.Mode?.Replicated?.Replicas ?? 0) === 1
  const isKept = (mount: ClassifiedMount): boolean =>
    !mount.isPerSlot &&
    (mount.class === 'kept' || (mount.class === 'bind' && (isSingle || mount.isColocated === true)))
  return data.some(isKept) ? [...(spec.TaskTemplate.Placement?.Constraints ?? [])] : []
}

type KeptPathsOwner = Pick<Service, 'Spec' | 'KeptPaths'>

/**
 * Describes the anonymous volumes that a deploy begins to keep.
 *
 * @param before - The services before the deploy.
 * @param after - The services after it, which also have the `VOLUME`s that the nodes have found in the images.
 */
export function describeAnonymous(
  stack: Stack,
  before: readonly KeptPathsOwner[],
  after: readonly KeptPathsOwner[] = [],
): string[] {
  return stack.services.flatMap((service) => {
    const Spec = withDeployNotes(service.spec, notesOf(stack, service))
    const [former = [], known = []] = [before, after].map(
      (services) => services.find((it) => it.Spec.Name === Spec.Name)?.KeptPaths,
    )
    const added = mayKeepAnonymous(Spec) ? anonymousPathsOf(Spec.TaskTemplate) : []
    const KeptPaths = [
      ...added.filter((it) => !known.some(({ Path }) => Path === it)).map((Path) => ({ Path })),
      ...known,
    ].filter(({ Path }) => !former.some((it) => it.Path === Path))
    return namedAnonymousMountsOf({ Spec, KeptPaths }).map(
      ({ Source, Target }) =>
        `mount an anonymous volume at ${Spec.Name}:${Target}: volume ${Source}`,
    )
  })
}

/** Describes what an update does to the anonymous volumes that a service keeps, one line for each. */
export function describeKeptPaths(current: KeptPathsOwner, spec: ServiceSpec): string[] {
  const { Image } = current.Spec.TaskTemplate.ContainerSpec
  const hasNewImage = Image !== spec.TaskTemplate.ContainerSpec.Image
  return namedAnonymousMountsOf(current).flatMap(({ Source, Target }) => {
    const isOfImage = mountAt(spec.TaskTemplate, Target) === undefined
    const endsNow = isOfImage && hasNewImage && isInCacheFolder(Target)
    if (endsNow || isCacheMount(spec.Labels, Target)) {
      return `a new task gets the image's files in ${Target}; the former files stay in volume ${Source}`
    }
    if (!hasNewImage || !isOfImage) return []
    return `the VOLUME ${Target} keeps what tasks have written there, also the former image's code`
  })
}
