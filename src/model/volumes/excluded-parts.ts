// Finds the parts of a kept volume or folder that `mesh.backup.exclude` keeps out of its backups.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { effectiveSpecOf, mountAt } from '../anonymous-volumes.ts'
import { cleanPath, containsPath } from '../formats/posix-path.ts'
import { backupSettingsOf } from '../labels/backup-labels.ts'
import { serviceByName } from '../service.ts'
import { servicesOfVolume, volumeMountsOf, type VolumeUse } from './users.ts'
import type { Volume } from './volume.ts'

/** Most parts of each kind that a volume lists. Further ones are backed up. */
const maxParts = 32

/** Returns where a mount lies in its volume, as an absolute path. `/` is the whole volume. */
function placeInVolume({ service, mount }: VolumeUse): string {
  const written = mountAt(effectiveSpecOf(service.body).TaskTemplate, cleanPath(mount.target))
  return cleanPath(`/${mount.subpath ?? written?.VolumeOptions?.Subpath ?? ''}`)
}

/** Lists the places in a volume that a service excludes through one of its mounts. */
function excludedPlacesOf(use: VolumeUse): string[] {
  const { service, mount } = use
  const { exclude } = backupSettingsOf(service.labels)
  // A service that only reads has not decided on the data of its writer, unless it names the path.
  if (exclude === 'all') return mount.isWritable ? [placeInVolume(use)] : []

  const target = cleanPath(mount.target)
  const inner = (effectiveSpecOf(service.body).TaskTemplate.ContainerSpec.Mounts ?? [])
    .map(({ Target }) => cleanPath(Target))
    .filter((other) => other !== target && containsPath(target, other))
  return exclude
    .filter((path) => containsPath(target, path) && !inner.some((it) => containsPath(it, path)))
    .map((path) => cleanPath(`${placeInVolume(use)}/${path.slice(target.length)}`))
}

/** Lists the excluded parts. A part in which another mount has data that is wanted is backed up. */
function excludedPartsOf(uses: readonly VolumeUse[]): string[] {
  const wanted = uses
    .filter(({ mount }) => mount.isWritable && !mount.isExcluded)
    .map(placeInVolume)
  const places = [...new Set(uses.flatMap(excludedPlacesOf))].filter(
    (place) => place !== '/' && !wanted.some((it) => containsPath(place, it)),
  )
  const outermost = places.filter(
    (place) => !places.some((other) => other !== place && containsPath(other, place)),
  )
  return outermost
    .map((place) => place.slice(1))
    .toSorted()
    .slice(0, maxParts)
}

/** Whether all of a mount lies in an excluded part of its volume. */
export const isInExcludedPart = (use: VolumeUse, { ExcludedParts = [] }: Volume): boolean =>
  ExcludedParts.some((part) => containsPath(`/${part}`, placeInVolume(use)))

/** Returns a volume with the excluded parts that its services name. Without services, the last ones stay. */
export function withExcludedParts(catalog: CatalogReader, volume: Volume): Volume {
  const isLabelled = (name: string): boolean =>
    serviceByName(catalog, name)?.labels['mesh.backup.exclude'] !== undefined
  if (volume.Home === null || !(volume.ExcludedParts || volume.Services.some(isLabelled))) {
    return volume
  }

  const uses = servicesOfVolume(catalog, volume).flatMap((service) =>
    volumeMountsOf(catalog, service)
      .filter(({ source }) => source === volume.Name)
      .map((mount) => ({ service, mount })),
  )
  if (uses.length === 0) return volume

  const { ExcludedParts: before = [], FormerlyExcludedParts: earlier = [], ...body } = volume
  const parts = excludedPartsOf(uses)
  const former = [...earlier, ...before].filter((it) => !parts.includes(it)).slice(-maxParts)
  return {
    ...body,
    ...(parts.length > 0 && { ExcludedParts: parts }),
    ...(former.length > 0 && { FormerlyExcludedParts: former }),
  }
}
