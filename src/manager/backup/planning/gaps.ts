// The data that no backup holds.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { volumesToBackUp } from '#model/backup/planning/coverage.ts'
import { hasKnownNode, isIncluded, needsInclusion } from '#model/backup/planning/included-mounts.ts'
import { backupTargetsOf } from '#model/backup/target.ts'
import { clusterOf } from '#model/cluster/cluster.ts'
import { backupLabel, backupSettingsOf } from '#model/labels/backup-labels.ts'
import { selectsMount } from '#model/labels/label-row.ts'
import type { SkippedMount } from '#model/responses/backups.ts'
import { activeServicesOf, servicesOf, type ServiceView } from '#model/service.ts'
import { tasksOfService } from '#model/task.ts'
import { isInExcludedPart } from '#model/volumes/excluded-parts.ts'
import { howToKeep, howToLabel } from '#model/volumes/mount-hints.ts'
import { withKeptFolders } from '#model/volumes/kept-folders.ts'
import { classifyMounts, writesData, type ClassifiedMount } from '#model/volumes/mounts.ts'
import { findOwnVolume, isOnSharedStorage, volumesNamed } from '#model/volumes/volume.ts'
import { effectiveSpecOf, isCacheMount, isCacheOfImage } from '#model/anonymous-volumes.ts'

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
  return activeServicesOf(catalog).flatMap((service) => [
    ...wantedMountsOf(catalog, service).flatMap((mount) => {
      const cause = explainGap(catalog, service, mount) ?? (canBackUp ? null : noTarget)
      if (cause === null) return []
      return { Service: service.name, Mount: mount.source || mount.target, ...cause }
    }),
    ...imageVolumesOf(catalog, service).map((Mount) => ({
      Service: service.name,
      Mount,
      Reason: 'its image declares a VOLUME there, which ends with its task',
      Remedy: `save its files, and ${howToKeep(service.name, service.labels, Mount)}`,
    })),
  ])
}

/** Lists the data that a label keeps out of the backups. */
export function excludedMountsOf(catalog: CatalogReader): SkippedMount[] {
  // A volume is backed up if the labels of its other users outweigh the exclusion.
  const covered = new Set(volumesToBackUp(catalog).map(({ id }) => id))
  return servicesOf(catalog).flatMap((service) => {
    const label = backupSettingsOf(service.labels).isOff
      ? `${backupLabel}=none`
      : `${backupLabel}.exclude`
    const excluded = dataMountsOf(catalog, service).flatMap((mount) => {
      const { source, target, isExcluded } = mount
      const { id = '', body: volume } =
        findOwnVolume(volumesNamed(catalog, source), service.name) ?? {}
      // Another stack's folder has backups of its own.
      const parts = (volume?.ExcludedParts ?? [])
        .map((part) => `${source}/${part}`)
        .filter((path) => volumesNamed(catalog, path).length === 0)
      const isWhole =
        isExcluded && !covered.has(id) && !(volume && isInExcludedPart({ service, mount }, volume))
      return isWhole ? [source || target, ...parts] : parts
    })
    return [...new Set(excluded)].map((Mount) => ({
      Service: service.name,
      Mount,
      Reason: `it is excluded by ${label}`,
      Remedy: '',
      IsExcluded: true as const,
    }))
  })
}

const howToExclude = ({ labels }: ServiceView, target: string): string =>
  `if it needs no backup, ${howToLabel('mesh.backup.exclude', target, labels)}`

const isLabelled = ({ labels }: ServiceView, target: string): boolean =>
  backupSettingsOf(labels).isOff ||
  selectsMount(backupSettingsOf(labels).exclude, target) ||
  isCacheOfImage(labels, target)

/**
 * Lists the paths at which a service's image declares a `VOLUME`, as the nodes have reported for
 * its current tasks. Paths that a label excludes are left out.
 */
function imageVolumesOf(catalog: CatalogReader, service: ServiceView): string[] {
  const paths = tasksOfService(catalog, service.id).flatMap(({ isRunnable, body }) =>
    isRunnable ? (body.ImageVolumes ?? []) : [],
  )
  return [...new Set(paths)].filter((path) => !isLabelled(service, path))
}

/** Lists the mounts of a service that hold data, which caches, memory, sockets and the system's folders do not. */
function dataMountsOf(catalog: CatalogReader, service: ServiceView): ClassifiedMount[] {
  const Spec = effectiveSpecOf(service.body)
  return withKeptFolders(catalog, service, classifyMounts(Spec, 1, service.id)).filter(
    (mount, index) => {
      if (!mount.isWritable || isCacheMount(service.labels, mount.target)) return false
      if (mount.isBind) {
        return writesData(mount) || (needsInclusion(mount) && isIncluded({ service, mount }))
      }
      const { Type, VolumeOptions } = Spec.TaskTemplate.ContainerSpec?.Mounts?.[index] ?? {}
      const fileSystem = VolumeOptions?.DriverConfig?.Options?.['type']
      return Type !== 'tmpfs' && fileSystem !== 'tmpfs' && fileSystem !== 'ramfs'
    },
  )
}

const wantedMountsOf = (catalog: CatalogReader, service: ServiceView): ClassifiedMount[] =>
  dataMountsOf(catalog, service).filter(({ isExcluded }) => !isExcluded)

function explainGap(
  catalog: CatalogReader,
  service: ServiceView,
  mount: ClassifiedMount,
): GapCause | null {
  const { target } = mount
  const gap = (Reason: string, remedy: string): GapCause => ({
    Reason,
    Remedy: `${remedy}; ${howToExclude(service, target)}`,
  })
  const include = howToLabel('mesh.backup.include', target, service.labels)
  const volumes = volumesNamed(catalog, mount.source).filter(({ body }) =>
    body.Services.includes(service.name),
  )

  if (mount.class === 'disposable') {
    return gap(
      'it ends with its task',
      `save its files, and ${howToKeep(service.name, service.labels, target)}`,
    )
  }
  const isShared = mount.class === 'shared' || volumes.some(({ body }) => isOnSharedStorage(body))
  const hasHome = !isShared && volumes.some(({ home }) => home !== null)

  if (mount.class === 'kept' && hasHome) return null
  if (needsInclusion(mount) && isIncluded({ service, mount })) {
    if (hasKnownNode(catalog, { service, mount })) return null
    return gap('no task shows which node has it', 'start the service until its first backup')
  }
  if (isShared) {
    const remedy = `back it up where it is stored${mount.isBind ? `, or ${include}` : ''}`
    return gap('it is on shared storage, or has another driver', remedy)
  }
  if (mount.class !== 'kept') {
    const copies = hasHome
      ? 'only the copy of the first replica is backed up'
      : 'each node has a copy of its own'
    return gap(copies, include)
  }

  if (clusterOf(catalog)?.keepsVolumes === false) {
    return gap('it has no home', 'run `meshctl cluster update --volume-placement home`')
  }
  // A volume has no data before its first task, but a folder may.
  return mount.isBind ? gap('no task has given it a home yet', 'let the service run once') : null
}
