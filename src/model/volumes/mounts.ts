// Classifies the mounts of a service by what happens to their data when a task changes its node.
import { parseJsonObject } from '#mesh/base/json.ts'
import type { Mount } from '../container-spec.ts'
import { expandTemplate, type TemplateContext } from '../container-template.ts'
import { isDataPath, isSocket } from '../data-paths.ts'
import type { ServiceSpec } from '../docker.ts'
import { containsPath } from '../formats/posix-path.ts'
import { backupSettingsOf } from '../labels/backup-labels.ts'
import { selectsMount } from '../labels/label-row.ts'
import { readLabel } from '../labels/service-labels.ts'
import { visibleSlot } from '../jobs/job.ts'
import type { ServiceView } from '../service.ts'
import { isGlobal, modeView } from '../service-mode.ts'
import type { TaskView } from '../task.ts'
import { effectiveTaskSpecOf } from '../anonymous-volumes.ts'

/**
 * What happens to the data of a mount when its task changes its node.
 *
 * - `kept`: a local volume with a home. It has one replica, or co-located replicas.
 * - `replicated`: one local name in several replicas. Each node has a copy of its own. If the
 *   service got a home while it had one replica, that replica stays there.
 * - `per-node`: a local volume of a global service, or one whose name depends on the node.
 * - `shared`: a network file system, another driver, or listed in `mesh.volume.shared`.
 * - `bind`: a path of the node. `withKeptFolders` tells which of them are `kept`.
 * - `disposable`: anonymous, named after the task, tmpfs, or listed in `mesh.volume.cache`.
 */
export type MountClass = 'kept' | 'replicated' | 'per-node' | 'shared' | 'bind' | 'disposable'

/** A mount as its spec describes it. A node may still find that a `kept` one is shared. */
export interface ClassifiedMount {
  readonly class: MountClass
  /** The name of the volume or the path. Templates are expanded unless they need a task or a node. */
  readonly source: string
  readonly target: string
  readonly isWritable: boolean
  /** Whether it is a bind mount, so that `source` is a path of the node. */
  readonly isBind: boolean
  /** Whether `mesh.backup.exclude` or `mesh.backup=none` keeps it out of backups and restore points. */
  readonly isExcluded: boolean
  /** Whether the source depends on the task's slot, so that each slot has its own. */
  readonly isPerSlot: boolean
  /** Whether all replicas run on its home, and share it there; see `colocation.ts`. */
  readonly isColocated?: true
  /** The `device` option of a local volume, such as the directory of `o=bind`. */
  readonly device?: string
  /** Where the mounted path lies in the kept folder `source`, if it is not that folder itself. */
  readonly subpath?: string
}

/** The label in which `meshctl stack deploy` lists the sources that a service's replicas share, as a JSON array. */
export const colocatedLabel = 'meshd.stack.colocated'

/** Returns the sources that `colocatedLabel` lists, as the spec's mounts write them. */
export function colocatedSourcesOf({ Labels }: ServiceSpec): string[] {
  const text = Labels?.[colocatedLabel]
  const sources = text === undefined ? [] : parseJsonObject(`{"sources":${text}}`)?.['sources']
  return Array.isArray(sources) ? sources.filter((source) => typeof source === 'string') : []
}

/** The names that Docker's `local` driver accepts. */
export const volumeNamePattern: RegExp = /^[a-zA-Z0-9][\w.-]+$/

/**
 * The longest name of a volume that can get a home. A longer name does not fit the key of a
 * gossiped record.
 */
export const maxVolumeNameLength = 240

/**
 * Classifies the mounts that the task of one slot has.
 *
 * @param serviceId - Needed only for a name with `{{.Service.ID}}`.
 */
export function classifyMounts(spec: ServiceSpec, slot = 1, serviceId = ''): ClassifiedMount[] {
  const cached = readLabel(spec.Labels, 'mesh.volume.cache')
  const shared = readLabel(spec.Labels, 'mesh.volume.shared')
  const colocated = isGlobal(spec.Mode) ? [] : colocatedSourcesOf(spec)
  const backup = backupSettingsOf(spec.Labels ?? {})
  const Service = { ID: serviceId, Name: spec.Name, Labels: spec.Labels ?? {} }
  const expand = (text: string) => expandSource(text, Service, isGlobal(spec.Mode) ? null : slot)
  return (spec.TaskTemplate.ContainerSpec?.Mounts ?? []).map((mount) => {
    const { text, scope } = expand(mount.Source ?? '')
    const storage = storageOf(mount)
    const isCached = selectsMount(cached, mount.Target)
    // The engine rejects the task, as in Swarm. With a home, it would wait for ever instead.
    const isInvalid = storage === 'local' && scope !== 'node' && !volumeNamePattern.test(text)
    const isDisposable = isCached || isInvalid || text === '' || scope === 'task'
    const local = text.length > maxVolumeNameLength ? 'per-node' : localClassOf(spec, scope)
    const isShared = storage !== 'disposable' && selectsMount(shared, mount.Target)
    const lastingClass = isShared ? 'shared' : storage === 'local' ? local : storage
    const kind = isDisposable ? 'disposable' : lastingClass
    const isColocated =
      colocated.includes(mount.Source ?? '') && scope === 'service' && mayHaveHome(kind)
    const device = mount.VolumeOptions?.DriverConfig?.Options?.['device']
    return {
      class: isColocated && kind === 'replicated' ? 'kept' : kind,
      source: text,
      target: mount.Target,
      isWritable: mount.ReadOnly !== true,
      isBind: storage === 'bind',
      isExcluded: backup.isOff || selectsMount(backup.exclude, mount.Target),
      isPerSlot: scope === 'slot',
      ...(isColocated && { isColocated }),
      ...(storage === 'local' && device && { device: expand(device).text }),
    }
  })
}

/** Whether a mount of this class is on a node's own disk, under one name on all nodes. */
export const mayHaveHome = (kind: MountClass): boolean =>
  kind === 'kept' || kind === 'replicated' || kind === 'bind'

/** Classifies the mounts of a task. An update may have given its service other mounts since. */
export const classifyTaskMounts = (task: TaskView, service: ServiceView): ClassifiedMount[] =>
  classifyMounts(
    { ...service.body.Spec, TaskTemplate: effectiveTaskSpecOf(task.body) },
    visibleSlot(task.body) ?? 0,
    service.id,
  )

/**
 * Whether a mount is data: the service writes to it, and expects to find that again. Two tasks with
 * such a mount could damage each other's data.
 */
export const writesData = (mount: ClassifiedMount): boolean =>
  mount.isWritable && mount.class !== 'disposable' && isDataPath(mount.source)

/** The volumes and paths to which a container with these expanded mounts can write. */
export const writtenSourcesOf = (mounts: readonly Mount[]): string[] =>
  mounts.flatMap(({ Source, ReadOnly }) => (!Source || ReadOnly || isSocket(Source) ? [] : Source))

function storageOf({ Type, VolumeOptions }: Mount): 'local' | 'shared' | 'bind' | 'disposable' {
  // As in Swarm, a mount without a type is a bind mount.
  if (!Type || Type === 'bind') return 'bind'
  if (Type !== 'volume') return 'disposable'
  const { Name, Options } = VolumeOptions?.DriverConfig ?? {}
  return storageOfDriver(Name || 'local', Options ?? {})
}

const diskTypes = /^(?:|none|bind|local|volume|ext[234]|xfs|btrfs|zfs|f2fs|vfat)$/

/** Tells where a volume with this driver and these options keeps its data. */
export function storageOfDriver(
  driver: string,
  options: Readonly<Record<string, string>>,
): 'local' | 'shared' | 'disposable' {
  if (driver !== 'local') return 'shared'
  const { type = '', o = '' } = options
  if (o.split(',').some((option) => option === 'bind' || option === 'rbind')) return 'local'
  if (type === 'tmpfs' || type === 'ramfs') return 'disposable'
  return diskTypes.test(type) ? 'local' : 'shared'
}

/** The smallest unit within which a template gives the same text. */
type NameScope = 'service' | 'slot' | 'node' | 'task'

function localClassOf({ Mode }: ServiceSpec, scope: NameScope): MountClass {
  const mode = modeView(Mode)
  if (mode.kind === 'global' || mode.kind === 'global-job' || scope === 'node') return 'per-node'
  const concurrent =
    mode.kind === 'replicated' ? mode.replicas : Math.min(mode.maxConcurrent, mode.completions)
  return concurrent > 1 && scope !== 'slot' ? 'replicated' : 'kept'
}

/**
 * Expands the template of a mount's source, and finds what it depends on by expanding it with other
 * values. Without a slot, the node's id takes its place.
 */
function expandSource(
  template: string,
  Service: TemplateContext['Service'],
  slot: number | null,
): { readonly text: string; readonly scope: NameScope } {
  if (!template.includes('{{')) return { text: template, scope: 'service' }
  const expand = (task: string, node: string, step = 0): string | null => {
    const ID = task.repeat(25)
    const Hostname = node.repeat(25)
    const Slot = slot === null ? Hostname : String(slot + step)
    const expanded = expandTemplate(template, {
      Service,
      Node: { ID: Hostname, Hostname, Platform: { Architecture: Hostname, OS: 'linux' } },
      Task: { ID, Name: `${Service.Name}.${Slot}.${ID}`, Slot },
    })
    return expanded.kind === 'text' ? expanded.text : null
  }
  const text = expand('a', 'a')
  if (text === null || text !== expand('b', 'a')) return { text: template, scope: 'task' }
  if (text !== expand('a', 'b')) return { text: template, scope: 'node' }
  return { text, scope: text === expand('a', 'a', 1) ? 'service' : 'slot' }
}

/** Whether the sources of two mounts have data in common. */
export const sharesData = (left: string, right: string): boolean =>
  left.startsWith('/') && right.startsWith('/')
    ? containsPath(left, right) || containsPath(right, left)
    : left === right
