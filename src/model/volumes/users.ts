// Which services mount a volume, according to their specs.
import type { CatalogReader, StoredObject } from '#mesh/catalog/types.ts'
import { memoize } from '../catalog-object.ts'
import { isScaledToZero } from '../service-mode.ts'
import { serviceByName, servicesOf, servingOf, type ServiceView } from '../service.ts'
import { isKeptFolder, withKeptFolders } from './kept-folders.ts'
import { classifyMounts, type ClassifiedMount } from './mounts.ts'
import type { Volume, VolumeView } from './volume.ts'
import { effectiveSpecOf } from '../anonymous-volumes.ts'

/** One mount of a named volume or of a kept folder. */
export interface VolumeUse {
  readonly service: ServiceView
  readonly mount: ClassifiedMount
}

/** The most slots for which a name with `{{.Task.Slot}}` is expanded. */
export const maxExpandedSlots = 1000

/** Lists the named volumes of a service. A name that depends on the slot is listed for each slot. */
export const namedMountsOf: (service: ServiceView) => readonly ClassifiedMount[] = memoize(
  (service) => {
    const mounts = effectiveSpecOf(service.body).TaskTemplate.ContainerSpec?.Mounts ?? []
    return mountsOfSlots(
      service,
      ({ source }, at) => mounts[at]?.Type === 'volume' && /^[\w.-]+$/.test(source),
    )
  },
)

const bindMountsOf = memoize(({ id, body }: ServiceView) =>
  classifyMounts(effectiveSpecOf(body), 1, id).filter(({ isBind }) => isBind),
)

/** What has been derived from a list of services. The kept folders of one depend on the others. */
const derivedFrom = memoize(
  (
    _services: readonly StoredObject[],
  ): { mounts: WeakMap<ServiceView, ClassifiedMount[]>; uses?: Map<string, VolumeUse[]> } => ({
    mounts: new WeakMap(),
  }),
)

/** Lists the named volumes of a service, and its mounts of kept folders. */
export function volumeMountsOf(
  catalog: CatalogReader,
  service: ServiceView,
): readonly ClassifiedMount[] {
  const binds = bindMountsOf(service)
  if (binds.length === 0) return namedMountsOf(service)
  return derivedFrom(catalog.list('service')).mounts.getOrInsertComputed(service, () => [
    ...namedMountsOf(service),
    ...withKeptFolders(catalog, service, binds).filter(({ device }) => device),
  ])
}

/** Lists the mounts of a service that `matches` selects. A mount whose source names the slot appears for each slot. */
export function mountsOfSlots(
  { id, body, mode }: ServiceView,
  matches: (mount: ClassifiedMount, index: number) => boolean,
): ClassifiedMount[] {
  const ofSlot = (slot: number) => classifyMounts(effectiveSpecOf(body), slot, id).filter(matches)
  const all = ofSlot(1)
  const slots = mode.kind === 'replicated' && all.some((it) => it.isPerSlot) ? mode.replicas : 1
  for (let slot = 2; slot <= Math.min(slots, maxExpandedSlots); slot++) {
    all.push(...ofSlot(slot).filter(({ isPerSlot }) => isPerSlot))
  }
  return all
}

/**
 * Lists the versions of a service that mount volumes: two during a canary. The version whose labels
 * are in effect comes first.
 */
function versionsOf(service: ServiceView): ServiceView[] {
  return [...new Set([servingOf(service), service, service.stable ?? service])]
}

/** The services of a volume that exist and still mount it. */
export function servicesOfVolume(
  catalog: CatalogReader,
  { Name, Services }: Volume,
): ServiceView[] {
  const mountsIt = (service: ServiceView): boolean =>
    isKeptFolder(Name)
      ? volumeMountsOf(catalog, service).some(({ source }) => source === Name)
      : classifyMounts(effectiveSpecOf(service.body), 1, service.id).some(
          ({ source, isPerSlot }) => source === Name || isPerSlot,
        )
  return Services.flatMap((name) => {
    const service = serviceByName(catalog, name)
    return (service && versionsOf(service).find(mountsIt)) ?? []
  })
}

const devicesOf = memoize(
  (service: ServiceView) =>
    new Map(
      namedMountsOf(service).flatMap(({ source, device }) => (device ? [[source, device]] : [])),
    ),
)

/** Returns the `device` option with which one of these services mounts a name. A kept folder is its own. */
export const deviceOf = (services: readonly ServiceView[], name: string): string | undefined =>
  isKeptFolder(name) ? name : services.map((service) => devicesOf(service).get(name)).find(Boolean)

/** Returns the `device` option with which a service of a volume mounts it. */
export const deviceInSpecs = (
  catalog: CatalogReader,
  { Name, Services }: Volume,
): string | undefined =>
  isKeptFolder(Name)
    ? Name
    : deviceOf(
        Services.flatMap((service) => serviceByName(catalog, service) ?? []),
        Name,
      )

/**
 * Whether the service of a mount holds the volume. As in Swarm, a service that is scaled to zero
 * does not.
 */
export const holdsVolume = ({ service: { mode } }: VolumeUse): boolean => !isScaledToZero(mode)

/** Groups the mounts of all services by the name of the volume. */
export function usesByName(catalog: CatalogReader): ReadonlyMap<string, VolumeUse[]> {
  const derived = derivedFrom(catalog.list('service'))
  derived.uses ??= Map.groupBy(
    servicesOf(catalog).flatMap((service) => usesOfService(catalog, service)),
    ({ mount }) => mount.source,
  )
  return derived.uses
}

/**
 * Lists a service's mounts of volumes and kept folders. A name that both versions of a canary mount is listed
 * for the first.
 */
function usesOfService(catalog: CatalogReader, current: ServiceView): VolumeUse[] {
  const uses: VolumeUse[] = []
  for (const service of versionsOf(current)) {
    const known = new Set(uses.map(({ mount }) => mount.source))
    for (const mount of volumeMountsOf(catalog, service)) {
      if (!known.has(mount.source)) uses.push({ service, mount })
    }
  }
  return uses
}

/**
 * Selects the uses that belong to one home.
 *
 * @param named - All homes of that name. If there are several, each lists its services.
 */
export const usesOfHome = (
  uses: readonly VolumeUse[],
  volume: VolumeView,
  named: readonly VolumeView[],
): VolumeUse[] =>
  uses.filter(({ service }) => named.length < 2 || volume.body.Services.includes(service.name))
