// The writable mounts that no backup holds, and that no label excludes.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { decidingUsers, userGroupsOf } from '#model/backup/planning/coverage.ts'
import {
  hasKnownNode,
  isDumped,
  isIncluded,
  needsInclusion,
} from '#model/backup/planning/included-mounts.ts'
import { backupTargetsOf } from '#model/backup/target.ts'
import { backupLabel, backupSettingsOf } from '#model/labels/backup-labels.ts'
import { selectsMount } from '#model/labels/label-row.ts'
import type { SkippedMount } from '#model/responses/backups.ts'
import { servicesOf, type ServiceView } from '#model/service.ts'
import { tasksOfService } from '#model/task.ts'
import { isCachePath } from '#model/volumes/image-volumes.ts'
import { classifyMounts, type ClassifiedMount } from '#model/volumes/mounts.ts'
import type { VolumeUse } from '#model/volumes/users.ts'
import { isOnSharedStorage, volumesNamed } from '#model/volumes/volume.ts'

type GapCause = Pick<SkippedMount, 'Reason' | 'Remedy'>

/**
 * Lists the writable mounts that no backup holds and no label excludes, each with a reason and a
 * remedy.
 *
 * @param canBackUp - Whether a backup target exists; by default, the catalog says. Without a
 *   target, every such mount is listed.
 */
export function skippedMountsOf(
  catalog: CatalogReader,
  canBackUp: boolean = backupTargetsOf(catalog).length > 0,
): SkippedMount[] {
  const noTarget = {
    Reason: 'there is no backup target',
    Remedy: 'run `meshctl backup target add`',
  }
  const shared = userGroupsOf(catalog).filter((users) => users.length > 1)
  return servicesOf(catalog).flatMap((service) => [
    ...dataMountsOf(service).flatMap((mount) => {
      const cause =
        explainGap(catalog, service, mount) ??
        explainOtherDump({ service, mount }, shared) ??
        (canBackUp ? null : noTarget)
      if (cause === null) return []
      return { Service: service.name, Mount: mount.source || mount.target, ...cause }
    }),
    ...imageVolumesOf(catalog, service).map((Mount) => ({
      Service: service.name,
      Mount,
      Reason: 'its image declares a VOLUME there, which ends with its task',
      Remedy: `save its files, and mount a named volume at ${Mount}; ${howToExclude(Mount)}`,
    })),
  ])
}

const howToExclude = (target: string): string =>
  `if it needs no backup, list ${target} in mesh.volume.cache, or set ${backupLabel}=none for the whole service`

const isExcluded = ({ labels }: ServiceView, target: string): boolean =>
  backupSettingsOf(labels).isOff ||
  selectsMount(backupSettingsOf(labels).exclude, target) ||
  isCachePath(labels, target)

/**
 * Lists the paths at which a service's image declares a `VOLUME`, as the nodes have reported for
 * its current tasks. Paths that a label excludes are left out.
 */
function imageVolumesOf(catalog: CatalogReader, service: ServiceView): string[] {
  const paths = tasksOfService(catalog, service.id).flatMap(({ isRunnable, body }) =>
    isRunnable ? (body.ImageVolumes ?? []) : [],
  )
  return [...new Set(paths)].filter((path) => !isExcluded(service, path))
}

/**
 * Lists the writable mounts of a service that need a backup. It leaves out what a label excludes,
 * and what holds no data: memory, sockets and the kernel's folders.
 */
function dataMountsOf(service: ServiceView): ClassifiedMount[] {
  const { Spec } = service.body
  return classifyMounts(Spec, 1, service.id).filter((mount, index) => {
    if (!mount.isWritable || isExcluded(service, mount.target)) return false
    if (mount.class === 'bind') return needsInclusion(mount)
    const { Type, VolumeOptions } = Spec.TaskTemplate.ContainerSpec?.Mounts?.[index] ?? {}
    const fileSystem = VolumeOptions?.DriverConfig?.Options?.['type']
    return Type !== 'tmpfs' && fileSystem !== 'tmpfs' && fileSystem !== 'ramfs'
  })
}

function explainGap(
  catalog: CatalogReader,
  service: ServiceView,
  mount: ClassifiedMount,
): GapCause | null {
  const { target } = mount
  const gap = (Reason: string, remedy: string): GapCause => ({
    Reason,
    Remedy: `${remedy}; ${howToExclude(target)}`,
  })
  const include = `list ${target} in the label ${backupLabel}.include`
  const volumes = volumesNamed(catalog, mount.source).filter(({ body }) =>
    body.Services.includes(service.name),
  )

  if (mount.class === 'disposable') {
    return gap('it ends with its task', 'give the volume a fixed name')
  }
  if (mount.class === 'shared' || volumes.some(({ body }) => isOnSharedStorage(body))) {
    return gap('it is on shared storage, or has another driver', 'back it up where it is stored')
  }

  if (needsInclusion(mount) && !isIncluded({ service, mount })) {
    if (mount.class === 'bind') return gap('it is a bind mount', include)
    return mount.class === 'replicated' && volumes.some(({ home }) => home !== null)
      ? gap('only the copy of the first replica is backed up', include)
      : gap('each node has a copy of its own', include)
  }
  if (needsInclusion(mount) && !hasKnownNode(catalog, { service, mount })) {
    return gap('no task shows which node has it', 'start the service until its first backup')
  }

  // The dump of a database is unlikely to contain a second volume, such as one with uploads.
  const isBackedUp = (it: ClassifiedMount): boolean =>
    it.class === 'kept' || (needsInclusion(it) && isIncluded({ service, mount: it }))
  const dumped = dataMountsOf(service).filter(
    (it) => isBackedUp(it) && isDumped({ service, mount: it }),
  )
  if (dumped.length < 2 || !dumped.some((it) => it.target === target)) return null
  return {
    Reason: `${backupLabel}.dump is stored in place of its files`,
    Remedy: `keep the dumped data in a kept volume, and list the other mounts in the label ${backupLabel}.include`,
  }
}

const commandOf = ({ labels }: ServiceView): string | null => backupSettingsOf(labels).dump

/**
 * Explains that another service's dump is stored in place of this mount's files, or returns null. A
 * volume has one backup, so if several of its writers have a dump, only the first writer's is
 * taken.
 */
function explainOtherDump(
  { service, mount }: VolumeUse,
  groups: readonly (readonly VolumeUse[])[],
): GapCause | null {
  const other = groups
    .filter((users) =>
      users.some((it) => it.service === service && it.mount.target === mount.target),
    )
    .map((users) => decidingUsers(users).find(isDumped)?.service)
    .find((it) => it !== undefined && commandOf(it) !== commandOf(service))
  if (other === undefined) return null
  return {
    Reason: `the ${backupLabel}.dump of service ${other.name} is stored in place of its files`,
    Remedy: `give each service a volume of its own; if that dump has all the data, mount it read-only in ${service.name}, or set ${backupLabel}=none there`,
  }
}
