// Finds the parts of a kept volume or folder that are neither copied nor replaced with it: those that
// `mesh.backup.exclude` names, and the kept folders of other stacks.
import type { CatalogReader, StoredObject } from '#mesh/catalog/types.ts'
import { effectiveSpecOf, mountAt } from '../anonymous-volumes.ts'
import { memoize, typedBody } from '../catalog-object.ts'
import { cleanPath, containsPath, pathsDownTo } from '../formats/posix-path.ts'
import { backupSettingsOf } from '../labels/backup-labels.ts'
import { serviceByName, stackOfService } from '../service.ts'
import { isKeptFolder } from './kept-folders.ts'
import { servicesOfVolume, volumeMountsOf, type VolumeUse } from './users.ts'
import type { Volume } from './volume.ts'

/** Most parts of each kind that labels give a volume. Further ones are backed up. */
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

/** Lists the paths of a kept folder, or of the folder behind a volume: as it is mounted, and without links. */
function pathsOf({ Name, Device = Name, Home, RealPath }: Volume): string[] {
  const isOfHome = RealPath !== undefined && RealPath.Node === Home
  return [Device, ...(isOfHome ? [RealPath.Path] : [])].filter(isKeptFolder).map(cleanPath)
}

/** A kept folder in another folder, and its absolute path in that. */
interface InnerFolder {
  readonly volume: Volume
  readonly place: string
}

/** By path: the kept folders that lie below it. */
const keptFoldersBelow = memoize((objects: readonly StoredObject[]) => {
  const below = new Map<string, InnerFolder[]>()
  for (const volume of objects.map((object) => typedBody('volume', object))) {
    for (const folder of pathsOf(volume)) {
      for (const path of pathsDownTo(folder).slice(0, -1)) {
        below.getOrInsert(path, []).push({ volume, place: folder.slice(path.length) })
      }
    }
  }
  return below
})

const innerFoldersOf = (catalog: CatalogReader, outer: Volume): InnerFolder[] =>
  pathsOf(outer)
    .flatMap((path) => keptFoldersBelow(catalog.list('volume')).get(path) ?? [])
    .filter(({ volume }) => volume.Home === outer.Home && volume.Name !== outer.Name)

const usesOf = (catalog: CatalogReader, volume: Volume): VolumeUse[] =>
  servicesOfVolume(catalog, volume).flatMap((service) =>
    volumeMountsOf(catalog, service)
      .filter(({ source }) => source === volume.Name)
      .map((mount) => ({ service, mount })),
  )

/** Lists the stacks that write through these mounts. */
const stacksOf = (all: readonly VolumeUse[]) =>
  new Set(all.flatMap(({ service, mount }) => (mount.isWritable ? [stackOfService(service)] : [])))

/** Lists the places in a volume at which its services mount data that they want backed up. */
const wantedPlacesOf = (uses: readonly VolumeUse[]): string[] =>
  uses.filter(({ mount }) => mount.isWritable && !mount.isExcluded).map(placeInVolume)

/**
 * Lists the places in a folder that are kept folders of other stacks. One that has lost its writers, as by
 * `stack rm`, stays what it was: a stack that has replaced its own mount by the folder around it needs that data.
 */
function foreignPlacesOf(
  catalog: CatalogReader,
  outer: Volume,
  uses: readonly VolumeUse[],
): string[] {
  const own = stacksOf(uses)
  const isForeign = ({ volume, place }: InnerFolder): boolean => {
    const stacks = stacksOf(usesOf(catalog, volume))
    if (stacks.size > 0) return !stacks.isSubsetOf(own)

    const wasExcluded = outer.ExcludedParts?.some((part) => containsPath(`/${part}`, place))
    return wasExcluded === true && !wantedPlacesOf(uses).some((it) => containsPath(place, it))
  }
  return innerFoldersOf(catalog, outer)
    .filter(isForeign)
    .map(({ place }) => place)
}

/** Lists the excluded parts. One that a label names is backed up if another mount has wanted data in it. */
function excludedPartsOf(uses: readonly VolumeUse[], foreign: readonly string[]): string[] {
  const wanted = wantedPlacesOf(uses)
  const labelled = [...new Set(uses.flatMap(excludedPlacesOf))].filter(
    (place) => place !== '/' && !wanted.some((it) => containsPath(place, it)),
  )
  const places = outermostOf([...outermostOf(labelled).slice(0, maxParts), ...foreign])
  return places.map((place) => place.slice(1))
}

function outermostOf(places: readonly string[]): string[] {
  const all = new Set(places)
  const isInner = (place: string) => pathsDownTo(place).some((it) => it !== place && all.has(it))
  return [...all].filter((place) => !isInner(place)).toSorted()
}

/** Whether all of a mount lies in an excluded part of its volume. */
export const isInExcludedPart = (use: VolumeUse, { ExcludedParts = [] }: Volume): boolean =>
  ExcludedParts.some((part) => containsPath(`/${part}`, placeInVolume(use)))

/** Returns a volume with its excluded parts. Without services, the last ones stay. */
export function withExcludedParts(catalog: CatalogReader, volume: Volume): Volume {
  const isLabelled = (name: string): boolean =>
    serviceByName(catalog, name)?.labels['mesh.backup.exclude'] !== undefined
  const mayHaveParts =
    volume.ExcludedParts !== undefined ||
    volume.Services.some(isLabelled) ||
    innerFoldersOf(catalog, volume).length > 0
  if (volume.Home === null || !mayHaveParts) return volume

  const uses = usesOf(catalog, volume)
  if (uses.length === 0) return volume

  const { ExcludedParts: before = [], FormerlyExcludedParts: earlier = [], ...body } = volume
  const parts = excludedPartsOf(uses, foreignPlacesOf(catalog, volume, uses))
  const former = [...earlier, ...before].filter((it) => !parts.includes(it)).slice(-maxParts)
  return {
    ...body,
    ...(parts.length > 0 && { ExcludedParts: parts }),
    ...(former.length > 0 && { FormerlyExcludedParts: former }),
  }
}
