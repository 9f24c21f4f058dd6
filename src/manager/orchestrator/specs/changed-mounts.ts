// Makes a write take effect at once if it changes what tasks mount, and not their spec.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { isCacheMount } from '#model/anonymous-volumes.ts'
import { isInCacheFolder } from '#model/data-paths.ts'
import type { KeptPath, Service, ServiceSpec } from '#model/docker.ts'
import { isJob } from '#model/jobs/job.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { withForcedUpdate } from '#model/service.ts'
import { isSameContainer } from '#model/task-spec.ts'
import { tasksOfService } from '#model/task.ts'
import { classifyMounts } from '#model/volumes/mounts.ts'

const sourcesOf = (spec: ServiceSpec): string[] => classifyMounts(spec).map(({ source }) => source)

/**
 * Returns the spec to store, which forces an update if only its labels give the tasks other mounts: a kept
 * anonymous volume has become a cache, or a source's template reads a label.
 */
export function withMountsInEffect(
  catalog: CatalogReader,
  { id, body: { Spec: current } }: { readonly id: string; readonly body: Service },
  spec: ServiceSpec,
): ServiceSpec {
  if (isJob(spec.Mode) || !isSameContainer(current.TaskTemplate, spec.TaskTemplate)) return spec

  const dropsVolume = tasksOfService(catalog, id).some(
    ({ isRunnable, body }) =>
      isRunnable &&
      isSameContainer(body.Spec, spec.TaskTemplate) &&
      body.AnonymousVolumes?.some(({ Target }) => isCacheMount(spec.Labels, Target)),
  )
  const hasOtherSources = !jsonEqual(sourcesOf(current), sourcesOf(spec))
  return dropsVolume || hasOtherSources ? withForcedUpdate(spec) : spec
}

/**
 * Returns the kept paths of a service with its next spec. Release 1.3 also kept an image's `VOLUME /tmp` and
 * its like. That ends with the next new container, so that neither the upgrade nor a crash changes a mount.
 */
export function keptPathsAfter(
  { Spec, KeptPaths = [] }: Service,
  spec: ServiceSpec,
): readonly KeptPath[] {
  if (isSameContainer(Spec.TaskTemplate, spec.TaskTemplate)) return KeptPaths
  return KeptPaths.filter(({ Path, IsOfImage }) => !(IsOfImage && isInCacheFolder(Path)))
}
