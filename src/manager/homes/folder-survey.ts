// Chooses the first home of a kept folder. Machines that are set up alike all have the path, so data
// on several nodes does not make its tasks wait, as it does for a volume.
import { cleanPath, containsPath } from '#model/formats/posix-path.ts'
import type { NodeView } from '#model/node.ts'
import { newestFirst, runningAtMs, tasksOfService } from '#model/task.ts'
import { serviceByName, type ServiceView } from '#model/service.ts'
import { trafficStateOf } from '#model/traffic/state.ts'
import { withKeptFolders } from '#model/volumes/kept-folders.ts'
import { classifyMounts, classifyTaskMounts, writesData } from '#model/volumes/mounts.ts'
import type { VolumeView } from '#model/volumes/volume.ts'
import { usersOf, volumeRecordOf, type HomeReader } from './home-store.ts'
import { projectNodeOf } from '#model/deploy-notes.ts'

/**
 * Lists the nodes that may become the home of a folder: the one on which a service last wrote to it,
 * or else those that have files in it. Among these, the home of a folder in or around it comes first.
 *
 * @param suitable - The nodes that fit the constraints of its services.
 */
export function findFolderHomes(
  reader: HomeReader,
  volume: VolumeView,
  suitable: readonly NodeView[],
): readonly NodeView[] {
  const { name } = volume
  const recordOf = ({ id }: NodeView) => volumeRecordOf(reader, id, name)
  const lastNodes = usersOf(reader, volume).map((service) => lastWriteNodeOf(reader, service, name))
  const nestedHomes = reader.volumes
    .all()
    .filter((it) => name.startsWith(`${it.name}/`) || it.name.startsWith(`${name}/`))
    .map(({ home }) => home)

  const criteria: ((node: NodeView) => boolean)[] = [
    ({ id }) => lastNodes.includes(id),
    // A `./` path means the folder of the node on which its stack was deployed.
    ({ id }) => usersOf(reader, volume).some(({ body }) => projectNodeOf(body.Spec) === id),
    (node) => recordOf(node)?.hasData === true,
    // The engine rejects a task whose folder is missing.
    (node) => recordOf(node)?.exists === true && recordOf(node)?.pathKind !== 'missing',
    ({ id }) => nestedHomes.includes(id),
  ]
  return criteria.reduce(
    (nodes, meets) => (nodes.some(meets) ? nodes.filter(meets) : nodes),
    suitable,
  )
}

function lastWriteNodeOf(
  { catalog }: HomeReader,
  service: ServiceView,
  folder: string,
): string | undefined {
  const writers = tasksOfService(catalog, service.id).filter(
    (task) =>
      runningAtMs(task) !== null &&
      classifyTaskMounts(task, service).some(
        (mount) => writesData(mount) && containsPath(folder, mount.source),
      ),
  )
  // A service that sleeps keeps no tasks.
  return newestFirst(writers)[0]?.node ?? trafficStateOf(catalog, service.id).Sleep?.Nodes[0]
}

/**
 * Whether the services of a folder still mount it, but as shared, as a cache, or as a part of a
 * folder with the same home.
 */
export function isSuperseded({ catalog, volumes }: HomeReader, volume: VolumeView): boolean {
  const { name, home, body } = volume
  if (body.Transfer ?? body.StackRestore) return false
  const services = body.Services.flatMap((it) => serviceByName(catalog, it) ?? [])
  return services.some((service) =>
    withKeptFolders(catalog, service, classifyMounts(service.body.Spec, 1, service.id)).some(
      ({ class: kind, source, subpath }) =>
        subpath === undefined
          ? cleanPath(source) === name && (kind === 'shared' || kind === 'disposable')
          : `${source}/${subpath}` === name && volumes.named(source).some((it) => it.home === home),
    ),
  )
}
