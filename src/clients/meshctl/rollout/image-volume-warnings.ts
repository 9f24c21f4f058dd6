// Warns of the folders that an image declares with `VOLUME`. Only the node of a task knows them.
import { quote } from '#mesh/base/mesh-error.ts'
import { isCacheOfImage } from '#model/anonymous-volumes.ts'
import type { ApiService, ApiTask } from '#model/responses/objects.ts'
import { howToKeep } from '#model/volumes/mount-hints.ts'

/**
 * Returns a warning for each `VOLUME` that the service has since its current spec: after its first deploy,
 * or after a new image has added the folder. Later deploys stay quiet, and `doctor` takes over.
 *
 * @param tasks - All tasks of the service, including its history.
 */
export function imageVolumeWarnings(
  { Spec: { Name, Labels = {} }, SpecVersion }: ApiService,
  tasks: readonly ApiTask[],
): string[] {
  // The warning comes with the first version that runs, even if its deploy fails for another reason.
  const ran = tasks.filter((task) => task.RunningAt !== undefined)
  const current = ran.filter((task) => task.SpecVersion.Index === SpecVersion.Index)
  const earlier = ran.filter((task) => !current.includes(task))

  return [...pathsOf(current).difference(pathsOf(earlier))]
    .filter((path) => !isCacheOfImage(Labels, path))
    .map(
      (path) =>
        `${Name}: its image declares a VOLUME at ${quote(path)}, so every new task starts without the files there; to keep them, ${howToKeep(Name, Labels, path)}`,
    )
}

const pathsOf = (tasks: readonly ApiTask[]): Set<string> =>
  new Set(tasks.flatMap(({ ImageVolumes = [] }) => ImageVolumes))
