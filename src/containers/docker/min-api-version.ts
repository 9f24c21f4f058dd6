import type { ContainerSettings, Mount } from '../../model/container-spec.ts'

/** A container setting that an engine with an older API version silently ignores. */
export interface ApiRequirement {
  readonly field: string
  /** The field was introduced in API version `1.<minor>`. */
  readonly minor: number
}

/** Returns the settings in use that need a newer API than 1.41, the oldest that meshd supports. */
export function apiRequirements(settings: ContainerSettings): readonly ApiRequirement[] {
  const { Healthcheck, Mounts = [] } = settings
  const health: ApiRequirement[] =
    (Healthcheck?.StartInterval ?? 0) > 0 ? [{ field: 'Healthcheck.StartInterval', minor: 44 }] : []
  return [...health, ...Mounts.flatMap(mountRequirements)]
}

function mountRequirements(mount: Mount): ApiRequirement[] {
  const { BindOptions: bind, VolumeOptions, TmpfsOptions } = mount
  const requirements: (ApiRequirement & { readonly isUsed: boolean })[] = [
    { field: 'CreateMountpoint', minor: 42, isUsed: bind?.CreateMountpoint === true },
    // `ReadOnlyNonRecursive` is not listed, because it selects what older engines always do.
    { field: 'ReadOnlyForceRecursive', minor: 44, isUsed: bind?.ReadOnlyForceRecursive === true },
    { field: 'Subpath', minor: 45, isUsed: (VolumeOptions?.Subpath ?? '') !== '' },
    { field: 'Options', minor: 46, isUsed: (TmpfsOptions?.Options ?? []).length > 0 },
  ]
  return requirements
    .filter(({ isUsed }) => isUsed)
    .map(({ field, minor }) => ({ field: `Mounts.${field}`, minor }))
}

/** Returns the minor number of an API version such as `1.41`, or 0 if it is malformed. */
export const minorOf = (apiVersion: string): number =>
  Number(/^1\.(\d+)$/.exec(apiVersion)?.[1] ?? 0)
