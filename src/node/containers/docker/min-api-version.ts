import { hasTmpfsOwner, type ContainerSettings, type Mount } from '#model/container-spec.ts'

/** A container setting that an engine with an older API version silently ignores. */
export interface ApiRequirement {
  readonly field: string
  /** The field was introduced in API version `1.<minor>`. */
  readonly minor: number
}

/**
 * Returns the settings in use that need a newer API than 1.41, the oldest that meshd supports, and
 * that `mountSettings` cannot emulate. `StartChecks` emulates `Healthcheck.StartInterval`.
 */
export const apiRequirements = ({ Mounts = [] }: ContainerSettings): readonly ApiRequirement[] =>
  Mounts.flatMap(mountRequirements)

const createMountpointMinor = 42
const tmpfsOptionsMinor = 46

function mountRequirements(mount: Mount): ApiRequirement[] {
  const { BindOptions: bind, VolumeOptions } = mount
  const requirements: (ApiRequirement & { readonly isUsed: boolean })[] = [
    {
      field: 'CreateMountpoint',
      minor: createMountpointMinor,
      isUsed: bind?.CreateMountpoint === true && legacyBind(mount) === null,
    },
    // `ReadOnlyNonRecursive` is not listed, because it selects what older engines always do.
    { field: 'ReadOnlyForceRecursive', minor: 44, isUsed: bind?.ReadOnlyForceRecursive === true },
    { field: 'Subpath', minor: 45, isUsed: (VolumeOptions?.Subpath ?? '') !== '' },
    {
      field: 'Options',
      minor: tmpfsOptionsMinor,
      isUsed: tmpfsFlags(mount).length > 0 && legacyTmpfs(mount) === null,
    },
  ]
  return requirements
    .filter(({ isUsed }) => isUsed)
    .map(({ field, minor }) => ({ field: `Mounts.${field}`, minor }))
}

/**
 * Returns the fields of `HostConfig` for `mounts`. A mount with an option that `Mounts` lacks in API
 * `1.<apiMinor>` goes into the older `Binds` or `Tmpfs`, which have the same effect.
 *
 * @param relabelled - The sources that get the container's SELinux label. Only `Binds` can ask for that.
 */
export function mountSettings(
  mounts: readonly Mount[],
  apiMinor: number,
  relabelled: readonly string[] = [],
): object {
  const Mounts: object[] = []
  const Binds: string[] = []
  const Tmpfs: Record<string, string> = {}
  for (const mount of mounts) {
    const bind = apiMinor < createMountpointMinor ? legacyBind(mount) : null
    const tmpfs = apiMinor < tmpfsOptionsMinor || hasTmpfsOwner(mount) ? legacyTmpfs(mount) : null
    const labelled = relabelled.includes(mount.Source ?? '') ? bindEntry(mount, 'Z') : null
    if (labelled !== null) Binds.push(labelled)
    else if (bind !== null) Binds.push(bind)
    else if (tmpfs !== null) Tmpfs[mount.Target] = tmpfs
    else Mounts.push(toMount(mount))
  }
  return {
    Mounts,
    ...(Binds.length > 0 && { Binds }),
    ...(Object.keys(Tmpfs).length > 0 && { Tmpfs }),
  }
}

/**
 * Converts a service's mount to a container's mount, which always has a `Type` and no empty
 * `Source`. The engine refuses the options of another type even if they are empty.
 */
function toMount({ Source, BindOptions, VolumeOptions, TmpfsOptions, ...rest }: Mount): object {
  const Type = rest.Type || 'bind'
  return {
    ...rest,
    Type,
    ...(Source && { Source }),
    ...(Type === 'bind' && BindOptions && { BindOptions: toBindOptions(BindOptions) }),
    ...(Type === 'volume' && VolumeOptions && { VolumeOptions }),
    ...(Type === 'tmpfs' && TmpfsOptions && { TmpfsOptions }),
  }
}

/**
 * Drops the default propagation from the options of a non-recursive bind mount. The API shows the
 * default propagation beside `NonRecursive`, and clients write it back. The engine would refuse it
 * for a source that contains its own data, such as `/`.
 */
function toBindOptions(options: NonNullable<Mount['BindOptions']>): object {
  const { Propagation, ...others } = options
  return options.NonRecursive === true && Propagation === 'rprivate' ? others : options
}

/** The entry of `Binds` for a mount that creates its source, or null if none can express it. */
function legacyBind(mount: Mount): string | null {
  const { CreateMountpoint, NonRecursive, Propagation } = mount.BindOptions ?? {}
  return CreateMountpoint === true && NonRecursive !== true ? bindEntry(mount, Propagation) : null
}

function bindEntry({ Source = '', Target, ReadOnly }: Mount, option = ''): string | null {
  // A colon separates the fields, and a relative source would name a volume.
  if (!Source.startsWith('/') || `${Source}${Target}`.includes(':')) return null
  return `${Source}:${Target}:${ReadOnly === true ? 'ro' : 'rw'}${option && `,${option}`}`
}

const tmpfsFlags = ({ TmpfsOptions }: Mount): string[] =>
  (TmpfsOptions?.Options ?? []).map((option) => option.join('='))

/** The options of a tmpfs that meshd passes on. No engine takes the owner in `Mounts`. */
const knownTmpfsFlag = /^(?:exec|noexec|[ug]id=\d+)$/

/** The value in `Tmpfs` for a mount with options. Null if one of them is not known. */
function legacyTmpfs(mount: Mount): string | null {
  const flags = tmpfsFlags(mount)
  if (flags.length === 0 || !flags.every((flag) => knownTmpfsFlag.test(flag))) return null
  const { SizeBytes, Mode } = mount.TmpfsOptions ?? {}
  if (mount.ReadOnly === true) flags.push('ro')
  if (SizeBytes) flags.push(`size=${SizeBytes}`)
  if (Mode) flags.push(`mode=${Mode.toString(8)}`)
  return flags.join(',')
}

/** Returns the minor number of an API version such as `1.41`, or 0 if it is malformed. */
export const minorOf = (apiVersion: string): number =>
  Number(/^1\.(\d+)$/.exec(apiVersion)?.[1] ?? 0)
