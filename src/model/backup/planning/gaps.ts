// The writable mounts that no backup holds, and that no label excludes.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { backupLabel, backupSettingsOf, trimPath } from '../../labels/backup-labels.ts'
import { readLabel } from '../../labels/service-labels.ts'
import type { SkippedMount } from '../../responses/backups.ts'
import { servicesOf, type ServiceView } from '../../service.ts'
import { classifyMounts, type ClassifiedMount } from '../../volumes/mounts.ts'
import { isOnSharedStorage, volumesNamed } from '../../volumes/volume.ts'
import { backupTargetsOf } from '../target.ts'
import { isDumped, isIncluded, needsInclusion } from './included-mounts.ts'

type GapCause = Pick<SkippedMount, 'Reason' | 'Remedy'>

/** @param hasTarget - Default: whether the catalog has one. Without one, every such mount is listed. */
export function skippedMountsOf(
  catalog: CatalogReader,
  hasTarget: boolean = backupTargetsOf(catalog).length > 0,
): SkippedMount[] {
  const noTarget = {
    Reason: 'there is no backup target',
    Remedy: 'run `meshctl backup target add`',
  }
  return servicesOf(catalog).flatMap((service) =>
    dataMountsOf(service).flatMap((mount) => {
      const cause = explainGap(catalog, service, mount) ?? (hasTarget ? null : noTarget)
      if (cause === null) return []
      return { Service: service.name, Mount: mount.source || mount.target, ...cause }
    }),
  )
}

/** Leaves out what a label excludes, and what holds no data: memory, sockets and the kernel's folders. */
function dataMountsOf({ id, labels, body: { Spec } }: ServiceView): ClassifiedMount[] {
  const cached = readLabel(labels, 'mesh.volume.cache') ?? []
  if (backupSettingsOf(labels).isOff || cached === 'all') return []
  return classifyMounts(Spec, 1, id).filter((mount, index) => {
    if (!mount.isWritable || cached.includes(trimPath(mount.target))) return false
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
    Remedy: `${remedy}; if it needs no backup, list ${target} in mesh.volume.cache, or set ${backupLabel}=off for the whole service`,
  })
  const include = `list ${target} in the label ${backupLabel}.include`
  const volumes = volumesNamed(catalog, mount.source).filter(({ body }) =>
    body.Services.includes(service.name),
  )
  if (mount.class === 'disposable')
    return gap('it ends with its task', 'give the volume a fixed name')
  if (mount.class === 'shared' || volumes.some(({ body }) => isOnSharedStorage(body))) {
    return gap('it is on shared storage, or has another driver', 'back it up where it is stored')
  }
  if (needsInclusion(mount) && !isIncluded({ service, mount })) {
    if (mount.class === 'bind') return gap('it is a bind mount', include)
    return mount.class === 'replicated' && volumes.some(({ home }) => home !== null)
      ? gap('only the copy of the first replica is backed up', include)
      : gap('each node has a copy of its own', include)
  }
  // The dump of a database is unlikely to contain a second volume, such as one with uploads.
  const dumped = dataMountsOf(service).filter(
    (it) =>
      (it.class === 'kept' || (needsInclusion(it) && isIncluded({ service, mount: it }))) &&
      isDumped({ service, mount: it }),
  )
  if (dumped.length < 2 || !dumped.some((it) => it.target === target)) return null
  return {
    Reason: `${backupLabel}.dump is stored in place of its files`,
    Remedy: `keep the dumped data in a kept volume, and list the other mounts in the label ${backupLabel}.include`,
  }
}
