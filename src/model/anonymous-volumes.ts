// Gives names to the anonymous volumes of a stack's services, so that they are kept like named volumes.
// The leader notes their paths beside the spec, because only a node knows an image's `VOLUME`s.
import { hash32 } from '#mesh/base/hash.ts'
import { memoize } from './catalog-object.ts'
import type { Mount } from './container-spec.ts'
import { isInCacheFolder } from './data-paths.ts'
import type { Service, ServiceSpec, Task, TaskSpec } from './docker.ts'
import { cleanPath } from './formats/posix-path.ts'
import { selectsMount } from './labels/label-row.ts'
import { readLabel } from './labels/service-labels.ts'
import { choseStartFirst, hasChosen, mayBeDefault } from './deploy-notes.ts'
import { trafficSettingsOf } from './labels/traffic-labels.ts'
import { modeView } from './service-mode.ts'

/** The label of a volume that stands for an anonymous volume. Its value is the path in the container. */
export const anonymousPathLabel = 'meshd.stack.anonymous'

/** The label of a container that a rollback has made, and that gets its image's files in such a volume. */
export const rollbackLabel = 'meshd.rollback'

/** The label of a volume that stands for a folder of a project, such as `./data`. */
export const projectPathLabel = 'meshd.stack.path'

/**
 * Returns a name for what `owner` has at `path`, such as `shop_db-var-db-1x9k3fa`. The hash keeps it
 * apart from the names that users choose, and from similar paths. It is valid for a volume and for
 * a secret.
 */
export function nameForPath(owner: string, path: string): string {
  const words = `${owner}-${path}`.match(/\w+/g) ?? []
  const hash = (hash32(`${owner} ${path}`) >>> 0).toString(36).padStart(7, '0')
  return `${words.join('-').slice(0, 56).replace(/^_+/, '')}-${hash}`
}

/** Whether a name has the form that `nameForPath` gives. */
export const mayBeNameForPath = (name: string): boolean => /-[01][\da-z]{6}$/.test(name)

/** Whether a mount asks for an empty volume of its own that the task may write to. */
const isAnonymous = ({ Type, Source, ReadOnly, VolumeOptions }: Mount): boolean =>
  Type === 'volume' && !Source && ReadOnly !== true && VolumeOptions?.DriverConfig === undefined

/** Whether `mesh.volume.cache` says that the files at a path may be lost. */
export const isCacheMount = (labels: ServiceSpec['Labels'], path: string): boolean =>
  selectsMount(readLabel(labels, 'mesh.volume.cache'), path)

/** Whether an image's `VOLUME` is a cache, by its path or by that label. */
export const isCacheOfImage = (labels: ServiceSpec['Labels'], path: string): boolean =>
  isInCacheFolder(path) || isCacheMount(labels, path)

/** Lists the clean targets of a spec's anonymous mounts. */
export const anonymousPathsOf = ({ ContainerSpec }: TaskSpec): string[] =>
  (ContainerSpec.Mounts ?? []).filter(isAnonymous).map(({ Target }) => cleanPath(Target))

/** Whether a deployed spec is that of a single replica, whose user has not asked for Swarm's behaviour. */
export function mayKeepAnonymous(spec: ServiceSpec): boolean {
  const mode = modeView(spec.Mode)
  if (mode.kind !== 'replicated' || mode.replicas > 1 || hasChosen(spec, 'swarm')) return false
  const { scale, canary } = trafficSettingsOf(spec.Labels ?? {})
  return scale === null && canary === null && !choseStartFirst(spec)
}

/** Finds the mount that a task spec has at a clean path. */
export const mountAt = ({ ContainerSpec }: TaskSpec, path: string): Mount | undefined =>
  ContainerSpec.Mounts?.find(({ Target }) => cleanPath(Target) === path)

/** Returns the named mounts that take the place of a service's anonymous volumes. */
export const namedAnonymousMountsOf: (
  service: Pick<Service, 'Spec' | 'KeptPaths'>,
) => readonly Mount[] = memoize(({ Spec, KeptPaths = [] }) =>
  KeptPaths.flatMap(({ Path, IsOfImage }): Mount[] => {
    const written = mountAt(Spec.TaskTemplate, Path)
    if (written === undefined ? !IsOfImage : !isAnonymous(written)) return []
    if (isCacheMount(Spec.Labels, Path)) return []

    const VolumeOptions = { ...written?.VolumeOptions, Labels: { [anonymousPathLabel]: Path } }
    return [{ Type: 'volume', Source: nameForPath(Spec.Name, Path), Target: Path, VolumeOptions }]
  }),
)

function withMounts(spec: TaskSpec, added: readonly Mount[]): TaskSpec {
  const others = (spec.ContainerSpec.Mounts ?? []).filter(
    (mount) => !added.some(({ Target }) => Target === cleanPath(mount.Target)),
  )
  return { ...spec, ContainerSpec: { ...spec.ContainerSpec, Mounts: [...others, ...added] } }
}

/** Returns a service's spec with the mounts that its tasks really get. It is never stored. */
export const effectiveSpecOf: (service: Pick<Service, 'Spec' | 'KeptPaths'>) => ServiceSpec =
  memoize((service) => {
    const { Spec, KeptPaths } = service
    const added = KeptPaths === undefined ? [] : namedAnonymousMountsOf(service)
    return added.length === 0
      ? Spec
      : { ...Spec, TaskTemplate: withMounts(Spec.TaskTemplate, added) }
  })

/**
 * Whether an update setting of a service's spec does not count. The deploy that gave it the defaults of a
 * site without data did not know of an image's `VOLUME`.
 */
export const losesDefault = (service: Service, setting: 'start-first' | 'rollback'): boolean =>
  effectiveSpecOf(service) !== service.Spec && mayBeDefault(service.Spec, setting)

/** Returns a task's spec with the mounts that its container really has. */
export const effectiveTaskSpecOf = ({
  Spec,
  AnonymousVolumes,
}: Pick<Task, 'Spec' | 'AnonymousVolumes'>): TaskSpec =>
  AnonymousVolumes === undefined ? Spec : withMounts(Spec, AnonymousVolumes)
