// Begins the restore point of a deploy, or that of one service whose image changes.
import { generateId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { isFailing } from '#manager/releases/failing-service.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { nodeById } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ServiceSet } from '#model/releases/release-spec.ts'
import { isRollback, serviceById, servicesInStack, type ServiceView } from '#model/service.ts'
import { isNodeLost } from '#model/volumes/copies.ts'
import { isInExcludedPart } from '#model/volumes/excluded-parts.ts'
import { classifyMounts, writesData, type ClassifiedMount } from '#model/volumes/mounts.ts'
import { describeOperation, findRefusing } from '#model/volumes/operations.ts'
import {
  hasVisitors,
  isActive,
  isBeingMade,
  isRollingBack,
  maxCopiedBytes,
  maxCopiedVolumes,
  promoteRestorePoint,
  storeRestorePoint,
  restorePointOf,
  restorePointsOf,
  type CopiedVolume,
  type OmittedData,
  type RestorePoint,
} from '#model/volumes/restore-point.ts'
import { mountsOfSlots } from '#model/volumes/users.ts'
import {
  findOwnVolume,
  isOnSharedStorage,
  volumesNamed,
  type VolumeView,
} from '#model/volumes/volume.ts'
import { conflict } from '../server/api-error.ts'
import { withKeptFolders } from '#model/volumes/kept-folders.ts'

/** The state in which a restore point begins. */
interface BeginContext {
  readonly view: ClusterView
  readonly nowMs: number
  readonly random: Random
}

/** The most JSON text of the saved specs. All of them must fit into one write of the leader. */
const maxSpecsLength = 512 * 1024

const excludedReason = 'a label excludes it from backups'
const partReason = "a label excludes it, or it is another stack's kept folder"

/** @throws ApiError 409 while the data of a stack returns, which no release may interrupt. */
export function refuseDuringDataRollback(catalog: CatalogReader, stack: string): void {
  const point = restorePointOf(catalog, stack)
  if (point === undefined || !isRollingBack(point)) return
  const hint = `\`meshctl stack rollback --data ${stack}\` waits for that`
  throw conflict(`stack ${stack} is being rolled back with its data`, undefined, hint)
}

/** The restore point of a deploy, with the changes that begin it. It has no id if the stack has no kept data. */
interface BegunRestorePoint {
  readonly id?: string
  readonly changes: readonly Change[]
}

/**
 * Gives a stack a restore point for a deploy.
 *
 * @param isOptional - The deploy goes on if it cannot be made. So it does while a site of the stack is failing.
 * @param own - The specs of the deploy. What they exclude is not copied.
 */
export function beginForDeploy(
  context: BeginContext,
  stack: string,
  { isOptional, own }: { readonly isOptional: boolean; readonly own: ServiceSet },
): BegunRestorePoint {
  const { catalog } = context.view
  const services = servicesInStack(catalog, stack)

  // No later code has run while the earlier one is being made.
  const earlier = restorePointOf(catalog, stack)
  const point =
    earlier && isBeingMade(earlier) ? earlier : planRestorePoint(context, stack, services, own)
  if (point === null) return { changes: [storeRestorePoint(catalog, stack, null) ?? []].flat() }

  const hasOutage = services.some(
    (it) => hasVisitors(catalog, it) && isFailing(context.view, it, context.nowMs),
  )
  const { IsRequired: _a, HasOutage: _b, ...rest } = point
  const begun: RestorePoint = {
    ...rest,
    Stack: stack,
    ...(hasOutage ? { HasOutage: true } : !isOptional && { IsRequired: true }),
  }
  return { id: point.Id, changes: promoteRestorePoint(catalog, stack, begun) }
}

/** Returns the changes that give a service a restore point of its own data, if its next spec needs one. */
export function beginForService(context: BeginContext, next: ServiceView): Change[] {
  const { catalog } = context.view
  const service = serviceById(catalog, next.id)
  if (!service || next.template.image === service.template.image || isRollback(next.body)) return []

  const own = restorePointOf(catalog, service.id)
  if (own && isActive(own)) return []

  const point = planRestorePoint(context, service.id, [service])
  return point?.Phase === 'copying' ? promoteRestorePoint(catalog, service.id, point) : []
}

/** Builds a new restore point. Returns null if the services have no data. */
function planRestorePoint(
  context: BeginContext,
  owner: string,
  services: readonly ServiceView[],
  next: ServiceSet = new Map(),
): RestorePoint | null {
  const { view, nowMs, random } = context
  const { catalog } = view
  const copied = new Map<string, CopiedVolume>()
  const omitted = new Map<string, OmittedData>()
  for (const service of services) {
    const mounts = withExclusionsOf(
      next.get(service.name)?.Spec,
      mountsOfSlots(service, writesData),
    )
    const uses = withKeptFolders(catalog, service, mounts).flatMap((mount) => {
      const volume = findOwnVolume(volumesNamed(catalog, mount.source), service.name)
      if (volume && isInExcludedPart({ service, mount }, volume.body)) return []
      return { mount, volume, Reason: findReasonToOmit(context, owner, mount, volume) }
    })
    // A program may need all its files from one instant, unless a label says otherwise.
    const lacking = uses.find(
      ({ mount, Reason }) => Reason && mount.class === 'kept' && !mount.isExcluded,
    )

    for (const { mount, volume, Reason: own } of uses) {
      const Reason = own ?? (lacking && `it belongs with ${lacking.mount.source}`)
      const byLabel = mount.isExcluded && { IsExcluded: true as const }
      const byKind = findLastingReason(mount, volume) !== null && { IsNeverCopied: true as const }
      if (Reason) omitted.set(mount.source, { Name: mount.source, Reason, ...byLabel, ...byKind })
      else if (volume?.home) {
        const { ExcludedParts } = volume.body
        copied.set(volume.id, {
          ID: volume.id,
          Name: volume.name,
          Home: volume.home,
          Epoch: volume.epoch,
          ...(ExcludedParts && { ExcludedParts }),
        })
        for (const Name of (ExcludedParts ?? []).map((part) => `${volume.name}/${part}`)) {
          omitted.set(Name, { Name, Reason: partReason, IsExcluded: true })
        }
      }
    }
  }
  if (copied.size + omitted.size === 0) return null

  const Volumes = [...copied.values()].filter(({ Name }) => !omitted.has(Name))
  const Specs = Object.fromEntries(services.map(({ id, body }) => [id, body.Spec]))
  const isTooLarge =
    JSON.stringify(Specs).length > maxSpecsLength || Volumes.length > maxCopiedVolumes
  const isMade = Volumes.length > 0 && !isTooLarge
  const Reason = `it would have more than ${maxCopiedVolumes} volumes, or ${maxSpecsLength / 1024} KB of specs`
  return {
    Id: generateId(random),
    Index: catalog.index,
    Specs: isMade ? Specs : {},
    Volumes: Volumes.slice(0, maxCopiedVolumes),
    Omitted: [...omitted.values()].slice(0, maxCopiedVolumes),
    Phase: isMade ? 'copying' : 'skipped',
    Step: 1,
    StepAtMs: nowMs,
    ...(isTooLarge && { Obstacle: { Reason } }),
  }
}

/** Marks the mounts that a service's next spec excludes. Otherwise no deploy could add the label that it needs. */
function withExclusionsOf(
  next: ServiceSpec | undefined,
  mounts: ClassifiedMount[],
): ClassifiedMount[] {
  const excluded = next ? classifyMounts(next).filter(({ isExcluded }) => isExcluded) : []
  return mounts.map((mount) =>
    excluded.some(({ source }) => source === mount.source) ? { ...mount, isExcluded: true } : mount,
  )
}

/** Says why no restore point has a mount of this kind. */
function findLastingReason(mount: ClassifiedMount, volume: VolumeView | undefined): string | null {
  if (mount.class === 'shared' || (volume && isOnSharedStorage(volume.body))) {
    return 'it is on shared storage'
  }
  const isOwn = mount.class !== 'kept' || mount.isPerSlot
  return isOwn ? 'each replica or node has data of its own' : null
}

/** Says why a restore point lacks the data of a mount. */
function findReasonToOmit(
  context: BeginContext,
  owner: string,
  mount: ClassifiedMount,
  volume: VolumeView | undefined,
): string | null {
  const { catalog, observed } = context.view
  if (mount.isExcluded) return excludedReason
  const lasting = findLastingReason(mount, volume)
  if (lasting !== null) return lasting
  if (!volume?.home) return 'it has no home yet'

  const home = nodeById(catalog, volume.home)
  if (isNodeLost(context.view, volume.home)) return `${home?.name ?? 'its home'} is down`
  if (home?.runtime !== 'docker') return 'its home has no container engine'
  const operation = findRefusing('restorePoint', volume)
  if (operation !== undefined) return `it is ${describeOperation(operation)}`
  const bytes = observed.volumes.get(volume.home)?.get(volume.name)?.sizeBytes ?? 0
  // That size includes the excluded parts. The home measures the rest.
  if (bytes > maxCopiedBytes && volume.body.ExcludedParts === undefined) {
    return `it has more than ${maxCopiedBytes / 1024 ** 3} GiB`
  }

  // A rollback holds its volumes only in some of its phases.
  const isTaken = restorePointsOf(catalog).some(
    ([other, point]) => other !== owner && hasCopyOf(point, volume.id) && isRollingBack(point),
  )
  return isTaken ? 'it is being rolled back' : null
}

const hasCopyOf = ({ Volumes }: RestorePoint, id: string): boolean =>
  Volumes.some(({ ID }) => ID === id)
