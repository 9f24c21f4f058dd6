// Looks for files in the anonymous volumes that the images of this node's tasks declare.
import { opendir } from 'node:fs/promises'
import { join } from 'node:path'
import { withTimeout } from '#mesh/base/clock.ts'
import {
  maxObservedImageVolumes,
  type ImageVolumeObservation,
} from '#model/diagnosis/observations.ts'
import { tasksOfNode } from '#model/task.ts'
import { anonymousName } from '../containers/docker/container-state.ts'
import { dataRootOf } from '../containers/docker/docker-client.ts'
import { volumePaths } from '../volumes/volume-files.ts'
import type { ObservedParts } from './node-parts.ts'

const timeoutMs = 7000
/** A volume with more folders than this counts as holding files, which bounds the search. */
const maxFolders = 200

/** The part of an entry of `GET /containers/json` that names its volumes. */
interface ListedContainer {
  readonly Id: string
  readonly Mounts?: readonly { readonly Name?: string; readonly Destination: string }[]
}

type ProbedParts = Pick<ObservedParts, 'node' | 'view' | 'readEngine' | 'clock'>

/** Tells for each such volume whether it holds files. It leaves out a volume that it cannot read in time. */
export async function probeImageVolumes(parts: ProbedParts): Promise<ImageVolumeObservation[]> {
  const found: ImageVolumeObservation[] = []
  let isLate = false
  const search = async (): Promise<void> => {
    for (const { task, path, folder } of await listImageVolumes(parts)) {
      const hasFiles = isLate ? null : await holdsFiles(folder).catch(() => null)
      if (hasFiles !== null) found.push({ task, path, hasFiles })
    }
  }

  // The check of the engine reports why it does not answer.
  await withTimeout(parts.clock, timeoutMs, search(), () => undefined).catch(() => {})
  isLate = true
  return found.slice(0, maxObservedImageVolumes)
}

async function listImageVolumes({ node, view, readEngine }: ProbedParts) {
  const tasks = tasksOfNode(view().catalog, node.self).filter(
    ({ isRunnable, body }) => isRunnable && body.ImageVolumes !== undefined,
  )
  if (tasks.length === 0 || readEngine === null) return []

  const [info, listing] = await Promise.all([readEngine('/info'), readEngine('/containers/json')])
  const containers = new Map((listing as unknown as ListedContainer[]).map((it) => [it.Id, it]))
  return tasks.flatMap(({ id: task, body }) => {
    const mounts = containers.get(body.Status.ContainerStatus?.ContainerID ?? '')?.Mounts ?? []
    return mounts.flatMap(({ Name = '', Destination: path }) =>
      anonymousName.test(Name) && body.ImageVolumes?.includes(path)
        ? { task, path, folder: volumePaths(dataRootOf(info), Name).data }
        : [],
    )
  })
}

/** Whether a folder has a regular file at any depth. Many images bring empty folders, and programs add sockets. */
async function holdsFiles(root: string): Promise<boolean> {
  const folders = [root]
  for (const folder of folders) {
    for await (const entry of await opendir(folder)) {
      if (entry.isFile()) return true
      if (entry.isDirectory() && folders.push(join(folder, entry.name)) > maxFolders) return true
    }
  }
  return false
}
