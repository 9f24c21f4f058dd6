// Finds the data that a deploy would take from a service, which would then start on an empty place.
import {
  effectiveSpecOf,
  isCacheMount,
  mountAt,
  namedAnonymousMountsOf,
} from '#model/anonymous-volumes.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { repositoryOf } from '#model/formats/image-reference.ts'
import { cleanPath, containsPath } from '#model/formats/posix-path.ts'
import { howToMount } from '#model/volumes/mount-hints.ts'
import { classifyMounts, writesData, type ClassifiedMount } from '#model/volumes/mounts.ts'
import type { DeployedService, StackPlan } from './plan.ts'

/** A mount that a service has now, and that a deploy takes from it. */
export interface PartedMount {
  readonly service: string
  readonly former: ClassifiedMount
  /** The former source as the spec has it, which may be a template. */
  readonly template: string
  /** What the service gets at the same path. Undefined if it mounts nothing there. */
  readonly next: ClassifiedMount | undefined
}

/** Whether a mount shows the files of another. A folder that is gone from the spec may lie in one that stays. */
const shows = (mount: ClassifiedMount, former: ClassifiedMount): boolean => {
  if (mount.source === former.source) return true
  const outer = mount.device ?? mount.source
  return outer.startsWith('/') && containsPath(outer, former.device ?? former.source)
}

const imageOf = ({ TaskTemplate }: ServiceSpec): string =>
  repositoryOf(TaskTemplate.ContainerSpec.Image ?? '')

/**
 * Lists the written mounts that the services of a plan lose, unless a label calls their path a cache. A new
 * service with the image of one that the deploy prunes counts as that service under another name.
 */
export function findPartedMounts(
  { services, orphans }: StackPlan,
  deployed: readonly DeployedService[],
  { prunes }: { readonly prunes: boolean },
): PartedMount[] {
  const mountsAfter = services.flatMap(({ spec }) => classifyMounts(spec))
  const lostByRename = (orphan: DeployedService, spec: ServiceSpec): PartedMount[] =>
    partedMountsOf(orphan, spec, classifyMounts(spec))
      .filter(({ former }) => !mountsAfter.some((mount) => shows(mount, former)))
      .filter(({ former, next }) => next !== undefined || isAnonymous(orphan, former))

  return services.flatMap(({ id, spec }) => {
    const current = deployed.find(({ ID }) => ID === id)
    if (current !== undefined) {
      const wanted = classifyMounts(effectiveSpecOf({ ...current, Spec: spec }), 1, id)
      return partedMountsOf(current, spec, wanted)
    }
    const renamed = prunes ? orphans.filter(({ Spec }) => imageOf(Spec) === imageOf(spec)) : []
    return renamed.flatMap((orphan) => lostByRename(orphan, spec))
  })
}

const isAnonymous = (service: DeployedService, { source }: ClassifiedMount): boolean =>
  namedAnonymousMountsOf(service).some(({ Source }) => Source === source)

/** Lists the written mounts of `current` that are not among the mounts `wanted` of `spec`. */
function partedMountsOf(
  current: DeployedService,
  spec: ServiceSpec,
  wanted: readonly ClassifiedMount[],
): PartedMount[] {
  const before = effectiveSpecOf(current)
  return classifyMounts(before, 1, current.ID)
    .filter((former) => writesData(former) && !isCacheMount(spec.Labels, former.target))
    .filter((former) => !wanted.some((mount) => shows(mount, former)))
    .map((former) => {
      const next = wanted.find(({ target }) => cleanPath(target) === cleanPath(former.target))
      const template = mountAt(before.TaskTemplate, cleanPath(former.target))?.Source ?? ''
      return { service: spec.Name, former, template, next }
    })
}

/** Words the risk of a parted mount, and how to keep its data. */
export function describeSwap({ service, former, template, next }: PartedMount): {
  readonly text: string
  readonly remedy: string
} {
  const place = next?.source ? `${next.source}, in which meshd has seen no data,` : 'nothing'
  return {
    text: `${service} would find ${place} at ${former.target}, and its data would stay behind in ${former.source}`,
    remedy: `to keep the data, ${howToMount(template, former.target)}`,
  }
}
