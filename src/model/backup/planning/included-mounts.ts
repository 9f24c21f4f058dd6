// The mounts without a home that `mesh.backup.include` adds to the backups. Their paths come
// from the specs, and their nodes from the tasks that the leader has assigned.
import { hash32 } from '#mesh/base/hash.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { memoize } from '../../catalog-object.ts'
import { expandTemplate } from '../../container-template.ts'
import { cleanPath, pathsDownTo } from '../../formats/posix-path.ts'
import { backupSettingsOf } from '../../labels/backup-labels.ts'
import { nodeById, type NodeView } from '../../node.ts'
import { servicesOf, servingOf, type ServiceView } from '../../service.ts'
import { isGlobal } from '../../service-mode.ts'
import { endedAtMs, hasRun, tasksOfService, type TaskView } from '../../task.ts'
import {
  classifyTaskMounts,
  volumeNamePattern,
  type ClassifiedMount,
} from '../../volumes/mounts.ts'
import { mountsOfSlots, type VolumeUse } from '../../volumes/users.ts'
import {
  buildVolumeView,
  isOnSharedStorage,
  volumesNamed,
  type VolumeView,
} from '../../volumes/volume.ts'
import { pathInName, repositoriesOf, type BackupRepository, type NodeMount } from '../repository.ts'
import { isDataPath, isSocket } from '../../data-paths.ts'

/** One path or volume on one node. */
export interface IncludedMount {
  readonly mount: NodeMount
  /** The name shown to the operator: `SOURCE@NODE`. */
  readonly title: string
  /** The mount described as a volume; see `volumeOfMount`. */
  readonly volume: VolumeView
  readonly users: readonly VolumeUse[]
  /**
   * When a task last used the mount. Infinity while a task uses it, and 0 if the catalog has no
   * such task.
   */
  readonly usedAtMs: number
  /**
   * Whether one of its services runs no task anywhere, such as a stopped service or a job between
   * its runs.
   */
  readonly isIdle: boolean
}

/** Whether `mesh.backup.include` names a mount of its service. `all` names those that need it. */
export function isIncluded({ service, mount }: VolumeUse): boolean {
  if (mount.isExcluded) return false
  const { include } = backupSettingsOf(service.labels)
  return include === 'all' ? needsInclusion(mount) : include.includes(cleanPath(mount.target))
}

/** Whether a mount is backed up only if `mesh.backup.include` names it. */
export const needsInclusion = (mount: ClassifiedMount): boolean =>
  mount.isWritable &&
  !isSocket(mount.source) &&
  (mount.isBind
    ? mount.class !== 'disposable'
    : ['per-node', 'replicated'].includes(mount.class)) &&
  (isDataPath(mount.source) || !isInMemory(mount.source))

/** Whether a path lies in a file system of the kernel. The label may ask for any other folder of the system. */
const isInMemory = (path: string): boolean =>
  /^\/(?:dev|proc|sys|run|var\/run)(?:\/|$)/.test(cleanPath(path))

/** The included mounts of all slots of a service. A source that depends on the node is still a template. */
export const includedMountsOf: (service: ServiceView) => readonly ClassifiedMount[] = memoize(
  (service: ServiceView) => {
    if (backupSettingsOf(service.labels).include.length === 0) return []
    return mountsOfSlots(
      service,
      (mount) => needsInclusion(mount) && isIncluded({ service, mount }),
    )
  },
)

/** Returns the path or the volume that a mount has on a node, or null if it has neither. */
export function sourceOnNode(
  { service, mount }: VolumeUse,
  node: NodeView,
  slot = 0,
): string | null {
  const { Hostname, Platform } = node.body.Description
  const expanded = expandTemplate(mount.source, {
    Service: { ID: service.id, Name: service.name, Labels: service.labels },
    Node: { ID: node.id, Hostname, Platform },
    Task: { ID: '', Name: '', Slot: isGlobal(service.body.Spec.Mode) ? node.id : String(slot) },
  })
  if (expanded.kind !== 'text') return null
  const { text } = expanded
  const isValid = mount.isBind ? text.startsWith('/') : volumeNamePattern.test(text)
  return isValid ? cleanPath(text) : null
}

/** Describes a mount as a volume whose home is its node, and whose name is its source. It is never stored. */
export function volumeOfMount({ Node, Source }: NodeMount, createdAtMs = 0): VolumeView {
  const id = `${Node}-${hash32(Source).toString(16).padStart(8, '0')}`
  const object = { id, version: 0, createdAtMs, updatedAtMs: 0 }
  return buildVolumeView(object, { Name: Source, Home: Node, Epoch: 1, Services: [] })
}

/** The name of a mount's repository. It has the id of the node, so that no other node gets its password. */
export const mountRepositoryName = ({ name, id }: VolumeView): string =>
  `mount-${pathInName(name)}-${id}`

interface MountObservation extends VolumeUse {
  readonly node: NodeView
  readonly source: string
  readonly task?: TaskView
  readonly isIdle: boolean
}

function observationsOf(catalog: CatalogReader, service: ServiceView): MountObservation[] {
  const mounts = includedMountsOf(service)
  if (mounts.length === 0) return []

  const tasks = tasksOfService(catalog, service.id)
  const isIdle = !tasks.some((task) => task.isRunnable && task.state === 'running')
  const ofTasks = tasks.filter(hasRun).flatMap((task) => {
    const node = nodeById(catalog, task.node ?? '')
    const own = classifyTaskMounts(task, service).map(({ source }) => source)
    return mounts.flatMap((mount) => {
      const source =
        node && own.includes(mount.source) && sourceOnNode({ service, mount }, node, task.slot)
      return node && source ? { service, mount, node, source, task, isIdle } : []
    })
  })

  // The catalog may forget the tasks of a stopped service.
  const known = isIdle ? repositoriesOf(catalog).flatMap(({ Mount }) => Mount ?? []) : []
  const ofRepositories = known.flatMap(({ Node, Source: source }) => {
    const node = nodeById(catalog, Node)
    const mount = node && mounts.find((it) => sourceOnNode({ service, mount: it }, node) === source)
    return node && mount ? { service, mount, node, source, isIdle } : []
  })
  return [...ofTasks, ...ofRepositories]
}

/** Whether a task or an earlier backup tells on which node an included mount has its data. */
export const hasKnownNode = (catalog: CatalogReader, { service, mount }: VolumeUse): boolean =>
  observationsOf(catalog, service).some((it) => it.mount.target === mount.target)

/** Whether a mount is a kept volume of its node, or lies in a kept folder of its service there. */
function isKeptThere(catalog: CatalogReader, { service, node, source }: MountObservation): boolean {
  return [source, ...pathsDownTo(source)]
    .flatMap((name) => volumesNamed(catalog, name))
    .filter(({ home, body }) => home === node.id && !isOnSharedStorage(body))
    .some(({ name, body }) => name === source || body.Services.includes(service.name))
}

/** Lists the included mounts of all nodes. It leaves out a kept volume on its home. */
export function includedMountsIn(catalog: CatalogReader): IncludedMount[] {
  const observations = servicesOf(catalog)
    .flatMap((service) => observationsOf(catalog, servingOf(service)))
    .filter((it) => !isKeptThere(catalog, it))
    .toSorted((left, right) => (left.service.name < right.service.name ? -1 : 1))
  return [...Map.groupBy(observations, (it) => `${it.node.id} ${it.source}`).values()].map(
    (all) => {
      const [{ node, source }] = all as [MountObservation]
      const tasks = all.flatMap(({ task }) => task ?? [])
      const mount = { Node: node.id, Source: source }
      const users = new Map(all.map((it) => [it.service, { service: it.service, mount: it.mount }]))
      return {
        mount,
        title: `${source}@${node.name}`,
        volume: volumeOfMount(mount, tasks[0]?.createdAtMs),
        users: [...users.values()],
        usedAtMs: Math.max(0, ...tasks.map((task) => (task.hasEnded ? endedAtMs(task) : Infinity))),
        isIdle: all.some(({ isIdle }) => isIdle),
      }
    },
  )
}

/**
 * Whether a mount still gets backups on one target. When its service has gone to other nodes, the
 * backups end with the first good backup after its last task.
 */
export function isInUse(
  { usedAtMs, isIdle }: IncludedMount,
  { Outcomes: { backup }, NextAtMs, Run }: BackupRepository,
): boolean {
  const savedAtMs = backup?.Result === 'succeeded' ? backup.EndedAtMs : 0
  return usedAtMs > savedAtMs || Run !== undefined || (isIdle && NextAtMs !== undefined)
}
