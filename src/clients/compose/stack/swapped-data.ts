// Finds the data that a deploy would take from a service, which would then start on an empty place.
import { effectiveSpecOf, isCacheMount, mountAt } from '#model/anonymous-volumes.ts'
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

/** Lists the written mounts that the services of a plan lose, unless a label calls their path a cache. */
export function findPartedMounts(
  { services }: StackPlan,
  deployed: readonly DeployedService[],
): PartedMount[] {
  return services.flatMap(({ id, spec }) => {
    const current = deployed.find(({ ID }) => ID === id)
    if (current === undefined) return []

    const wanted = classifyMounts(effectiveSpecOf({ ...current, Spec: spec }), 1, id)
    const before = effectiveSpecOf(current)
    return classifyMounts(before, 1, id)
      .filter((former) => writesData(former) && !isCacheMount(spec.Labels, former.target))
      .filter((former) => !wanted.some((mount) => shows(mount, former)))
      .map((former) => {
        const next = wanted.find(({ target }) => cleanPath(target) === cleanPath(former.target))
        const template = mountAt(before.TaskTemplate, cleanPath(former.target))?.Source ?? ''
        return { service: spec.Name, former, template, next }
      })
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
