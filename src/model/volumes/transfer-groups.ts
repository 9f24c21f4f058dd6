// Which volumes move together, and how their transfer begins and ends.
import { isStopped } from '../labels/service-labels.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogIndex, CatalogReader } from '#mesh/catalog/types.ts'
import type { Remedy } from '../remedies.ts'
import { typedBody } from '../catalog-object.ts'
import { nodeById } from '../node.ts'
import { taskRecordOf, type ClusterView, type Observed } from '../observed.ts'
import { serviceByName, type ServiceView } from '../service.ts'
import { hasEnded, tasksOfNode } from '../task.ts'
import { withKeptFolders, isKeptFolder } from './kept-folders.ts'
import { classifyMounts } from './mounts.ts'
import {
  markRestored,
  type Transfer,
  type TransferOutcome,
  type TransferSource,
} from './transfer.ts'
import { deviceOf } from './users.ts'
import {
  isOnSharedStorage,
  deviceAtHome,
  volumeById,
  volumesNamed,
  volumesOfTask,
  volumeView,
  type Volume,
  type VolumeView,
} from './volume.ts'
import { effectiveSpecOf } from '../anonymous-volumes.ts'

/** A transfer with all of its volumes, oldest first. */
export interface RunningTransfer {
  readonly transfer: Transfer
  readonly volumes: readonly VolumeView[]
}

/** Volumes of one home that share tasks, directly or through each other. */
export interface VolumeGroup {
  readonly volumes: readonly VolumeView[]
  /** One entry for each task that the services want on these volumes, now or in a later run. Co-located replicas share one. */
  readonly users: readonly { readonly service: ServiceView; readonly slot: number }[]
}

const volumesByTransfer: CatalogIndex = {
  kind: 'volume',
  keyOf: (object) => typedBody('volume', object).Transfer?.Id,
}

/** The most slots that are searched for the slot that mounts a name with `{{.Task.Slot}}`. */
const maxSlots = 1000

/** Lists the transfers in progress. */
export const transfersOf = (catalog: CatalogReader): RunningTransfer[] =>
  catalog.keys(volumesByTransfer).flatMap((id) => {
    const volumes = catalog.lookup(volumesByTransfer, id).map(volumeView)
    const transfer = volumes[0]?.body.Transfer
    return transfer === undefined ? [] : { transfer, volumes }
  })

/**
 * Returns the volumes that must move with this one, itself first.
 *
 * @param more - Further volumes of its home that are to move with it.
 */
export function groupOf(
  catalog: CatalogReader,
  first: VolumeView,
  more: readonly VolumeView[] = [],
): VolumeGroup {
  const volumes = new Map([first, ...more].map((volume) => [volume.id, volume]))
  const users = new Map<string, VolumeGroup['users'][number]>()
  const tasks = first.home === null ? [] : tasksOfNode(catalog, first.home)
  // A map's iterator also visits the entries that are added meanwhile.
  for (const volume of volumes.values()) {
    const others = tasks
      .filter(({ isRunnable, body }) => isRunnable && body.KeptVolumes?.includes(volume.id))
      .flatMap((task) => volumesOfTask(catalog, task))
    for (const service of volume.body.Services.flatMap((it) => serviceByName(catalog, it) ?? [])) {
      const use = findUse(catalog, service, volume.name)
      if (use === null) continue
      users.set(`${service.id}.${use.slot}`, { service, slot: use.slot })
      others.push(...use.names.flatMap((name) => volumesNamed(catalog, name)))
    }
    for (const other of others) {
      if (other.home !== null && other.home === first.home) volumes.set(other.id, other)
    }
  }
  return { volumes: [...volumes.values()], users: [...users.values()] }
}

/** Finds the slot of a service that mounts a name, and all local volumes of that slot. */
function findUse(
  catalog: CatalogReader,
  service: ServiceView,
  name: string,
): { readonly slot: number; readonly names: readonly string[] } | null {
  const { id, body, mode } = service
  const slots = mode.kind === 'replicated' ? Math.min(Math.max(mode.replicas, 1), maxSlots) : 1
  for (let slot = 1; slot <= slots; slot++) {
    const mounts = withKeptFolders(
      catalog,
      service,
      classifyMounts(effectiveSpecOf(body), slot, id),
    ).filter(
      (mount) =>
        (mount.class === 'kept' || mount.class === 'replicated') && (slot === 1 || mount.isPerSlot),
    )
    const names = mounts.map(({ source }) => source)
    if (names.includes(name)) return { slot, names }
    if (!mounts.some(({ isPerSlot }) => isPerSlot)) break
  }
  return null
}

/** Returns why a volume cannot be the subject of a transfer, or null. */
export function findImmovable(observed: Observed, volume: VolumeView): string | null {
  const { name, body } = volume
  if (isOnSharedStorage(body)) return `volume ${name} is on shared storage`
  if (isKeptFolder(name)) return `${name} is a path of its node`
  const device = deviceAtHome(observed, volume)
  return device === undefined ? null : `volume ${name} is tied to ${device} on its node`
}

/**
 * Returns the bodies with which a transfer begins, in the order of the group's volumes. They must be
 * written in one transaction.
 *
 * @param sourceOf - By default, the data comes from the home.
 */
export function startTransfer(
  { volumes, users }: VolumeGroup,
  fields: Pick<Transfer, 'Id' | 'To' | 'Cause' | 'StartedAt' | 'MaxBytes'>,
  sourceOf: (volume: VolumeView) => TransferSource = () => ({ Kind: 'node' }),
): [VolumeView, Volume][] {
  // A missing image stops a transfer only to spare a task that can run where it is.
  const isRelocating = fields.Cause !== 'failover' && volumes.some(({ home }) => home !== fields.To)
  const spared = isRelocating ? users.filter(({ service }) => !isStopped(service.labels)) : []
  const specs = new Map(spared.map(({ service: { template } }) => [template.image, template]))
  const Images = [...specs.values()].map(({ image, registryAuth }) => ({
    Image: image,
    ...(registryAuth !== null && { RegistryAuth: registryAuth }),
  }))
  const services = users.map(({ service }) => service)
  return volumes.map((volume) => {
    const { Device: _replaced, ...body } = volume.body
    const Device = deviceOf(services, volume.name)
    const device = Device === undefined ? {} : { Device }
    const transfer = { ...fields, ...device, Source: sourceOf(volume), Images }
    return [volume, { ...body, ...device, Transfer: { ...transfer, Phase: 'copying' } }]
  })
}

/**
 * Whether all tasks on a moving volume have ended, so that its home may read it for the final copy.
 * Once the volume is held, no further task is assigned, and an ended task never starts again.
 */
export function haveTasksEnded(
  { catalog, observed }: ClusterView,
  id: string,
  home: NodeId,
): boolean {
  // A backup can hold the volume too, but only for a while.
  if (volumeById(catalog, id)?.body.Transfer?.Phase !== 'stopping') return false
  return tasksOfNode(catalog, home)
    .filter((task) => !task.hasEnded && task.body.KeptVolumes?.includes(id))
    .every((task) => hasEnded(taskRecordOf(observed, task)?.state ?? 'new'))
}

/**
 * Returns a volume's body after its transfer has failed: the error is recorded, and the volume
 * stays where it is.
 */
export function failTransfer(
  { Transfer: transfer, ...body }: Volume,
  error: string,
  EndedAt: string,
  remedy?: Remedy,
): Volume {
  if (transfer === undefined) return body
  return {
    ...body,
    LastTransfer: {
      ...outcomeOf(transfer, EndedAt),
      Error: error,
      ...(remedy && { Remedy: remedy }),
    },
  }
}

function outcomeOf({ Id, To, Cause, Resumed }: Transfer, EndedAt: string): TransferOutcome {
  return { Id, ...(Resumed && { FirstId: Resumed.FirstId }), To, Cause, EndedAt }
}

/**
 * Returns a volume's body after its transfer has succeeded: the destination is the home, in a new
 * epoch.
 */
export function completeTransfer(
  catalog: CatalogReader,
  {
    Transfer: ended,
    HasHadData,
    Setup: _setup,
    Drain: _drain,
    OldCopies: earlier,
    ...body
  }: Volume,
  transfer: Transfer,
  EndedAt: string,
): Volume {
  const { To, Cause } = transfer
  // After a failover, the former home may have taken writes that the operator does not know of.
  const left = Cause !== 'failover' && body.Home !== null ? { [body.Home]: body.Epoch } : {}
  const copies = Object.entries({ ...earlier, ...left }).filter(
    ([node]) => node !== To && nodeById(catalog, node as NodeId) !== undefined,
  )

  return {
    ...body,
    // An operator may have chosen an empty copy. The new home reports whether it has data.
    ...(HasHadData && ended?.Source.Kind === 'node' && { HasHadData }),
    ...(transfer.Source.Kind !== 'node' && markRestored(body, (ended ?? transfer).Source)),
    Home: To,
    Epoch: body.Epoch + 1,
    LastTransfer: outcomeOf(transfer, EndedAt),
    ...(copies.length > 0 && { OldCopies: Object.fromEntries(copies) }),
  }
}
