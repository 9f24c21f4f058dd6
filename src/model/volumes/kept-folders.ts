// Finds the bind mounts that are kept as volumes are. The name of such a volume is its path.
import type { CatalogReader, StoredObject } from '#mesh/catalog/types.ts'
import { memoize } from '../catalog-object.ts'
import type { ServiceSpec } from '../docker.ts'
import { cleanPath, pathsDownTo } from '../formats/posix-path.ts'
import { backupSettingsOf } from '../labels/backup-labels.ts'
import { scaleLabel } from '../labels/traffic-labels.ts'
import { serviceById, serviceView, stackOfService, type ServiceView } from '../service.ts'
import { modeView } from '../service-mode.ts'
import { classifyMounts, maxVolumeNameLength, writesData, type ClassifiedMount } from './mounts.ts'

/** Whether the name of a volume is that of a kept folder, or of a kept file. */
export const isKeptFolder = (name: string): boolean => name.startsWith('/')

/** A larger folder is backed up only if `mesh.backup.include` asks for it. */
export const maxUnaskedBytes: number = 10 * 1024 ** 3

const isKeepable = ({ class: kind, source }: ClassifiedMount): boolean =>
  kind === 'bind' &&
  isKeptFolder(source) &&
  !source.includes('{{') &&
  new TextEncoder().encode(source).length <= maxVolumeNameLength

/**
 * Whether a service runs at most one task at a time. It asks the spec, because the view of a stopped
 * service has no replicas, however many it starts with.
 */
export function hasOneReplica({ Mode, Labels }: ServiceSpec): boolean {
  const mode = modeView(Mode)
  if (mode.kind === 'replicated') return mode.replicas <= 1 && Labels?.[scaleLabel] === undefined
  return mode.kind === 'replicated-job' && Math.min(mode.maxConcurrent, mode.completions) <= 1
}

/**
 * Names the services whose nested folders are kept as one: those of a stack. A file server that
 * mounts `/srv` must not join all sites in one backup, and a dump must not replace the files around it.
 */
const nestingScopeOf = (service: ServiceView): string =>
  backupSettingsOf(service.labels).dump === null
    ? `stack ${stackOfService(service) ?? ''}`
    : `service ${service.name}`

const writtenFolders = (mounts: readonly ClassifiedMount[]): ClassifiedMount[] =>
  mounts.filter((mount) => isKeepable(mount) && writesData(mount))

const writtenFoldersOf = memoize(({ id, body: { Spec, OneOff } }: ServiceView) =>
  OneOff
    ? []
    : writtenFolders(classifyMounts(Spec, 1, id)).filter(
        ({ isColocated }) => isColocated || hasOneReplica(Spec),
      ),
)

const writtenFoldersByScope = memoize((objects: readonly StoredObject[]) => {
  const writers = objects.map(serviceView).filter((it) => writtenFoldersOf(it).length > 0)
  const scopes = [...Map.groupBy(writers, nestingScopeOf)].map(([scope, services]) => {
    const mounts = services.flatMap(writtenFoldersOf)
    return [scope, Map.groupBy(mounts, ({ source }) => cleanPath(source))] as const
  })
  return new Map(scopes)
})

/**
 * Returns the mounts, with each bind mount of data described as a mount of its kept folder. That is the
 * outermost folder that a single replica of the stack writes to, so a service that only reads it gets
 * the same data. Co-located replicas count as one. With others the class is `replicated`, which gives no folder a home.
 */
export function withKeptFolders(
  catalog: CatalogReader,
  service: ServiceView,
  mounts: readonly ClassifiedMount[],
): readonly ClassifiedMount[] {
  const owner = service.body.OneOff && serviceById(catalog, service.body.OneOff.ServiceID)
  if (owner) return withKeptFolders(catalog, owner, mounts)
  const isSingle = hasOneReplica(service.body.Spec)
  const isReplicated = modeView(service.body.Spec.Mode).kind === 'replicated'
  if (!mounts.some(isKeepable) || !(isSingle || isReplicated)) return mounts
  const ofScope = writtenFoldersByScope(catalog.list('service')).get(nestingScopeOf(service))
  // A task may have other mounts than its service has now.
  const own = writtenFolders(mounts)

  return mounts.map((mount) => {
    const isKept = isSingle || mount.isColocated === true
    if (!isKeepable(mount) || !(isKept || mount.isWritable)) return mount
    const path = cleanPath(mount.source)
    const holdsMount = (folder: string): boolean =>
      [...(ofScope?.get(folder) ?? []), ...own.filter((it) => cleanPath(it.source) === folder)]
        // A folder without backups must not take those of a folder in it.
        .some(({ isExcluded }) => !isExcluded || folder === path || !mount.isWritable)
    const source =
      mount.isWritable && !writesData(mount) ? undefined : pathsDownTo(path).find(holdsMount)
    if (source === undefined) return mount
    const subpath = source === path ? {} : { subpath: path.slice(source.length + 1) }
    return { ...mount, class: isKept ? 'kept' : 'replicated', source, device: source, ...subpath }
  })
}
