// Finds the services that write to one volume. A renamed service must not start beside its predecessor.
import { byCreation } from '#mesh/catalog/object-groups.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { clusterOf } from '../cluster/cluster.ts'
import type { ServiceSpec } from '../docker.ts'
import { imageName, taggedNameOf } from '../formats/image-reference.ts'
import { cleanPath } from '../formats/posix-path.ts'
import { jsonEqual } from '../json-equal.ts'
import { nodesOf } from '../node.ts'
import { oneOffsOf, serviceById, servicesOf, type ServiceView } from '../service.ts'
import { holdsSlot, runningAtMs, tasksOfService, type TaskView } from '../task.ts'
import { suitsAll } from './evidence.ts'
import { isKeptFolder, withKeptFolders } from './kept-folders.ts'
import { classifyMounts, classifyTaskMounts, writesData, type ClassifiedMount } from './mounts.ts'
import { holdsVolume, namedMountsOf, usesByName, volumeMountsOf, type VolumeUse } from './users.ts'
import { findOwnVolume, volumesNamed } from './volume.ts'

/**
 * The label in which `meshctl stack deploy` lists the services of the same stack files that may
 * write to a volume beside this service.
 */
const peersLabel = 'meshd.stack.volume-peers'

/** Another service that writes to a volume of this one. */
export interface OtherWriter extends VolumeUse {
  /**
   * Whether it looks like a copy of this service: it has the same image, command and mount path,
   * and no stack file has defined both.
   */
  readonly isDuplicate: boolean
}

/** Returns the volume or the path that a mount names, which may lie in a kept folder. */
const mountedSourceOf = ({ source, subpath = '' }: ClassifiedMount): string =>
  isKeptFolder(source) ? cleanPath(`${source}/${subpath}`) : source

/** The mounts through which a service writes to named volumes, and to its kept folders. */
const writtenMountsOf = (catalog: CatalogReader, service: ServiceView): ClassifiedMount[] =>
  volumeMountsOf(catalog, service).filter(
    (it) => writesData(it) && (!it.isBind || it.class === 'kept'),
  )

/**
 * Describes how a service uses a mount. The result is equal for two mounts through which the same
 * command sees the same files at the same path.
 */
function usageOf({ TaskTemplate }: ServiceSpec, mount: ClassifiedMount): string[][] {
  const { target } = mount
  const { Command = [], Args = [], Mounts = [] } = TaskTemplate.ContainerSpec
  const subpath = Mounts.find(({ Target }) => Target === target)?.VolumeOptions?.Subpath ?? ''
  return [
    [...Command, ...Args],
    [mountedSourceOf(mount), subpath],
    target.split('/').filter(Boolean),
  ]
}

const usagesOf = (spec: ServiceSpec): string[] =>
  classifyMounts(spec)
    .filter(writesData)
    .map((mount) => JSON.stringify(usageOf(spec, mount)))

/**
 * Whether two references name the same image. A tag may have moved between two deploys, so either
 * the tag or the digest suffices.
 */
function isSameImage(one: string, other: string): boolean {
  return imageName(one) === imageName(other) || taggedNameOf(one) === taggedNameOf(other)
}

const namesPeer = ({ labels }: ServiceView, { name }: ServiceView): boolean =>
  labels[peersLabel]?.split(',').includes(name) === true

/**
 * Returns the spec with the label by which it may run beside the other services of its stack file.
 * Their images are not compared, because their digests are not known yet.
 */
export function withVolumePeers(spec: ServiceSpec, stack: readonly ServiceSpec[]): ServiceSpec {
  const own = new Set(usagesOf(spec))
  const peers = stack.filter((it) => it !== spec && usagesOf(it).some((usage) => own.has(usage)))
  if (peers.length === 0) return spec
  const names = peers.map(({ Name }) => Name).sort()
  return { ...spec, Labels: { ...spec.Labels, [peersLabel]: names.join(',') } }
}

/**
 * Whether two services that mount one volume name would see the same data. Constraints can keep two
 * services on different nodes, each with its own volume of that name.
 */
function haveSameData(
  catalog: CatalogReader,
  { service, mount }: VolumeUse,
  other: ServiceView,
): boolean {
  const named = volumesNamed(catalog, mount.source)
  if (mount.class === 'shared' || named.some(({ body }) => body.IsShared)) return true
  const [own, others] = [service, other].map(({ name }) => findOwnVolume(named, name))
  if (own !== undefined && others !== undefined) return own.id === others.id
  return nodesOf(catalog).some((node) => suitsAll(node, [service, other]))
}

/** Lists the other services that write to the volumes to which a service writes. */
export function otherWritersOf(catalog: CatalogReader, service: ServiceView): OtherWriter[] {
  const own = Map.groupBy(writtenMountsOf(catalog, service), ({ source }) => source)
  if (own.size === 0) return []
  const uses = usesByName(catalog)
  const sharing = new Set(
    [...own.keys()].flatMap((name) => uses.get(name) ?? []).map((it) => it.service.id),
  )
  return servicesOf(catalog)
    .filter(({ id }) => sharing.has(id))
    .flatMap((other) =>
      writtenMountsOf(catalog, other).flatMap((mount) => {
        const mounts = other.id === service.id ? undefined : own.get(mount.source)
        if (mounts === undefined) return []
        if (!haveSameData(catalog, { service, mount }, other)) return []
        const usage = usageOf(other.body.Spec, mount)
        const isDuplicate =
          mounts.some((it) => jsonEqual(usageOf(service.body.Spec, it), usage)) &&
          isSameImage(service.template.image, other.template.image) &&
          !namesPeer(service, other) &&
          !namesPeer(other, service)
        return { service: other, mount, isDuplicate }
      }),
    )
}

/** Why a service gets no task: a duplicate of it already writes to its volume. */
export interface WriterConflict {
  readonly volume: string
  /**
   * Whether the conflict ends by itself, because the other writer is a task of a job or a task that
   * is stopping.
   */
  readonly isTransient: boolean
  readonly reason: string
  readonly hint: string
}

const isLive = (task: TaskView): boolean => task.node !== null && !task.hasEnded

/**
 * Returns why a service that is new to a volume must wait for a duplicate, or null. A service that
 * has run on the volume is not new, so that no restart or update stops services that already share
 * it.
 *
 * @param service - It need not be stored yet.
 * @param tasksOf - By service id, with the edits of a pass.
 */
export function findWriterConflict(
  catalog: CatalogReader,
  service: ServiceView,
  tasksOf: (serviceId: string) => readonly TaskView[] = (id) => tasksOfService(catalog, id),
): WriterConflict | null {
  const turn = findOneOffConflict(catalog, service, tasksOf)
  if (turn !== null || service.body.OneOff) return turn
  if (service.mode.kind === 'global-job' || clusterOf(catalog)?.keepsVolumes === false) return null

  const tasksOn = (
    user: ServiceView,
    volume: string,
    wanted: (task: TaskView) => boolean,
  ): boolean =>
    tasksOf(user.id).some(
      (task) =>
        wanted(task) &&
        withKeptFolders(catalog, user, classifyTaskMounts(task, user)).some(
          (it) => it.source === volume,
        ),
    )
  const hasUsed = (user: ServiceView, volume: string): boolean =>
    tasksOn(user, volume, (task) => isLive(task) || (holdsSlot(task) && runningAtMs(task) !== null))

  // This spares most services the search.
  const written = writtenMountsOf(catalog, service).filter((it) => !it.isPerSlot)
  const isPerSlot = namedMountsOf(service).some((it) => it.isPerSlot)
  if (!isPerSlot && written.every(({ source }) => hasUsed(service, source))) return null

  for (const writer of otherWritersOf(catalog, service)) {
    const { service: other, mount } = writer
    if (!writer.isDuplicate || hasUsed(service, mount.source)) continue
    const isFirst = service.version === 0 || byCreation(other, service) < 0
    const isLasting = !other.mode.kind.endsWith('job') && holdsVolume(writer)
    const isHolder = isLasting && (isFirst || hasUsed(other, mount.source))
    if (isHolder || tasksOn(other, mount.source, isLive)) {
      return { volume: mount.source, isTransient: !isHolder, ...describeDuplicate(writer) }
    }
  }
  return null
}

/** Lets a service and the one-offs that are the only writers of its data take turns. */
function findOneOffConflict(
  catalog: CatalogReader,
  service: ServiceView,
  tasksOf: (serviceId: string) => readonly TaskView[],
): WriterConflict | null {
  const { OneOff } = service.body
  const ownerId = OneOff?.ServiceID ?? service.id
  const oneOffs = oneOffsOf(catalog, ownerId).filter(({ body }) => body.OneOff?.IsOnlyWriter)
  const owner = oneOffs.length > 0 ? serviceById(catalog, ownerId) : undefined
  if (owner === undefined || (OneOff && !OneOff.IsOnlyWriter)) return null

  const other = [owner, ...oneOffs].find(({ id }) => id !== service.id && tasksOf(id).some(isLive))
  if (other === undefined) return null
  const [mount] = writtenMountsOf(catalog, owner)
  return {
    volume: mount?.source ?? '',
    isTransient: true,
    reason: `${other.name} writes to its data`,
    hint: `wait until that has ended, or meshctl service ${other === owner ? 'stop' : 'rm'} ${other.name}`,
  }
}

/** Says what is wrong with a duplicate, and how to end that. */
export const describeDuplicate = ({
  service: { name },
  mount,
}: VolumeUse): Pick<WriterConflict, 'reason' | 'hint'> => ({
  reason: `${name} already writes to volume ${mount.source} with the same image, command and mount path`,
  hint: `if this service replaces it, meshctl service rm ${name}, or stack deploy --prune; if both may write at once, define both in one meshctl stack deploy`,
})
