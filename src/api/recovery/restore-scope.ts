// Which volumes a restore replaces, and on which node.
import { generateId, type NodeId } from '#mesh/base/ids.ts'
import { scratchTransferPass } from '#manager/orchestrator/dry-run/dry-run.ts'
import { checkDestination, pickDestination } from '#manager/transfers/destination.ts'
import { isExcludedVolume } from '#model/backup/planning/coverage.ts'
import type { ShrunkenRun } from '#model/backup/size-check.ts'
import { listOf } from '#model/formats/words.ts'
import { nodeById, nodesOf, type NodeView } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ChosenBackup, VolumeRestoreRequest } from '#model/responses/recovery.ts'
import { isNodeLost, listCopies, repositoriesFor, type VolumeCopy } from '#model/volumes/copies.ts'
import { dataFolder } from '#model/volumes/folders.ts'
import { withKeptFolders } from '#model/volumes/kept-folders.ts'
import { classifyMounts } from '#model/volumes/mounts.ts'
import { describeOperation, findRefusing } from '#model/volumes/operations.ts'
import { groupOf, type VolumeGroup } from '#model/volumes/transfer-groups.ts'
import { usesByName } from '#model/volumes/users.ts'
import {
  unstoredVolume,
  volumesNamed,
  type Volume,
  type VolumeView,
} from '#model/volumes/volume.ts'
import type { NodeError } from '#model/node-errors.ts'
import type { ApiContext } from '../server/api-context.ts'
import { badRequest, conflict, missing } from '../server/api-error.ts'
import { findPlace, nameOfNode, onlyHome, selectVolumes } from '../volumes/lookup.ts'
import { snapshotId } from './choose-backup.ts'
import type { CommandListings } from './same-run.ts'
import { effectiveSpecOf } from '#model/anonymous-volumes.ts'

/** What one volume receives. `owner` is the volume whose copy that is. */
export type RestoreSource = { readonly owner: VolumeView } & (
  | {
      readonly kind: 'backup'
      readonly backup: ChosenBackup
      readonly shrunkenRun?: ShrunkenRun | undefined
      readonly readError?: NodeError | undefined
    }
  | { readonly kind: 'copy'; readonly copy: VolumeCopy }
  | { readonly kind: 'empty' }
)

/** What a request affects, apart from the choice of copies. */
export interface RestoreScope {
  /** The volumes that receive data. A new one has version 0. */
  readonly group: VolumeGroup
  /**
   * The volumes whose copies are restored, in the order of `group`. The first is the volume that
   * the request names.
   */
  readonly owners: readonly [VolumeView, ...VolumeView[]]
  /** The data goes into a volume of another name. */
  readonly isRenamed: boolean
  /** The names of the volumes that share a task with these, and keep their data. */
  readonly leftOut: readonly string[]
  /** The stack that the request names. Hints must then not offer the flags for one volume. */
  readonly stack?: string
  /** See `BackupQuery.together`. */
  readonly together?: CommandListings
  /** The bodies that the same request gives other volumes. The choice of a node counts them. */
  readonly planned?: readonly (readonly [VolumeView, Volume])[]
}

/**
 * Determines which volumes a restore replaces, and whose copies they receive.
 *
 * @throws ApiError 404 if nothing is known under that name, or 409 if a volume cannot be replaced
 *   now.
 */
export function scopeOf(
  context: ApiContext,
  view: ClusterView,
  reference: string,
  { As, Only, Empty, From }: VolumeRestoreRequest,
): RestoreScope {
  const { catalog } = view
  const selection = selectVolumes(view, reference)
  const { name, homes } = selection
  // Of several objects, the one without a home is the one that waits for this choice.
  const waiting = homes.filter(({ home }) => home === null)
  const stored = (From || Empty) && waiting.length === 1 ? waiting[0] : onlyHome(view, selection)
  const owner = stored ?? unstoredVolume(generateId(context.deps.random), name)
  const isKnown = listCopies(view, owner).length + repositoriesFor(view, owner).length > 0
  if (!stored) {
    const isRestorable = selection.node === null && (isKnown || usesByName(catalog).has(name))
    if (!isRestorable) {
      const hint = 'name a volume of `meshctl backup ls`, or a stack that is deployed'
      throw missing(`stack or volume ${reference} not found`, undefined, hint)
    }
  }

  if (As !== undefined) {
    if (Empty) throw badRequest('an empty volume needs no restore', undefined, 'leave out --as')
    const group = groupOf(catalog, newVolume(context, view, As))
    return { group, owners: [owner], isRenamed: true, leftOut: [] }
  }

  const all = groupOf(catalog, owner)
  const [, ...others] = all.volumes
  // To start one volume empty says nothing about the data of the others.
  if (Only || Empty) {
    const users = all.users.filter(({ service }) => owner.body.Services.includes(service.name))
    const group = { volumes: [requireIdle(view, owner)], users }
    return { group, owners: [owner], isRenamed: false, leftOut: others.map((it) => it.name) }
  }

  // A disk has copies of the volumes that no backup has.
  const isFromDisk = From !== undefined && !snapshotId.safeParse(From).success
  const excluded = others.filter((it) => !isFromDisk && isExcludedVolume(catalog, it))
  const owners = [owner, ...others.filter((it) => !excluded.includes(it))] as const
  for (const volume of owners) requireIdle(view, volume)
  const leftOut = excluded.map((it) => it.name)
  return { group: { ...all, volumes: owners }, owners, isRenamed: false, leftOut }
}

/**
 * Returns the volume that `--as` restores into, and refuses a name that has data. It reuses an
 * object without a home, which has no data: a failed restore leaves such an object.
 */
function newVolume(context: ApiContext, view: ClusterView, name: string): VolumeView {
  const named = volumesNamed(view.catalog, name)
  const volume = named[0] ?? unstoredVolume(generateId(context.deps.random), name)
  if (
    named.some(({ home }) => home !== null) ||
    (named.length === 0 && hasUnlistedData(view, volume))
  ) {
    throw conflict(`a volume ${name} already exists`, undefined, 'choose another name with --as')
  }
  return requireIdle(view, volume)
}

/** Whether a node has data under the name of a volume that the catalog does not have. */
export const hasUnlistedData = (view: ClusterView, volume: VolumeView): boolean =>
  listCopies(view, volume).some((it) => it.Folder === dataFolder && it.HasData)

/**
 * Returns the volume, or throws 409 if a transfer of it is under way. A transfer that waits for a
 * node that is down gives way to the new transfer.
 */
export function requireIdle(view: ClusterView, volume: VolumeView): VolumeView {
  const { name, home } = volume
  const other = findRefusing('restore', volume)
  if (other === undefined) return volume
  if (!('transfer' in other)) throw conflict(`volume ${name} is ${describeOperation(other)}`)

  const { To, Cause } = other.transfer
  if (isNodeLost(view, To)) return volume
  if (Cause !== 'failover' && home !== null && isNodeLost(view, home)) return volume
  throw conflict(
    `volume ${name} is already being copied to ${nameOfNode(view, To)}`,
    undefined,
    `wait for that; meshctl volume inspect ${name} shows the progress`,
  )
}

/** Returns why the tasks of a group could not run on a node that is not its home yet, or null. */
export function findMisfit(view: ClusterView, group: VolumeGroup, node: NodeView): string | null {
  if (group.volumes[0]?.home === node.id) return null
  return checkDestination(scratchTransferPass(view, group), node.id, group)?.reason ?? null
}

/**
 * Chooses the node that becomes the home. By default, data in a volume's folder stays where it is, and
 * any other goes to the present home. While the task has another volume on a node that is up, it goes there.
 *
 * @returns Null for an empty volume that the scheduler places.
 * @throws ApiError 409 if the named node cannot take it, or if there is none.
 */
export function destinationOf(
  context: ApiContext,
  view: ClusterView,
  { group, planned = [] }: RestoreScope,
  [source]: readonly RestoreSource[],
  reference: string | undefined,
): NodeView | null {
  const isRenamed = source?.owner.id !== group.volumes[0]?.id
  const partners = isRenamed ? [] : partnersOf(view, group).filter(({ home }) => upNode(view, home))
  if (reference !== undefined) {
    const id = findPlace(view, reference, context.deps.node.self)
    requireBeside(view, partners, id)
    return requireUsable(view, group, id)
  }
  const beside = partners.find(({ home }) => home === source?.owner.home) ?? partners[0]
  if (beside?.home) return requireUsable(view, group, beside.home)

  const preferred = preferredNode(view, group, source)
  if (preferred !== undefined) return preferred
  if (source?.kind === 'empty') return null

  // Otherwise choose as for a move.
  const unusable = nodesOf(view.catalog).filter(
    (it) => it.availability === 'drain' || isNodeLost(view, it.id),
  )
  const pass = scratchTransferPass(view, group)
  for (const [volume, body] of planned) pass.store.volumes.replace(volume, body)
  const picked = pickDestination(
    pass,
    group,
    unusable.map(({ id }) => id),
    { mayJoinMember: true },
  )
  if (!('reason' in picked)) return picked
  const holder = source?.kind === 'copy' ? upNode(view, source.copy.NodeID) : undefined
  if (holder !== undefined) return holder
  const names = group.volumes.map(({ name }) => name).join(', ')
  throw conflict(
    `no node can take volume ${names}`,
    picked.reason,
    'join a node that fits, or name one with --node',
  )
}

/** Returns the node with this id, unless it is lost or was removed. */
function upNode(view: ClusterView, id: string | null | undefined): NodeView | undefined {
  const node = nodeById(view.catalog, id ?? '')
  return node && !isNodeLost(view, node.id) ? node : undefined
}

/**
 * Returns the default destination of a restore: the node that has the copy in the volume's own
 * folder, else the present home, else the node that has the copy in a folder that was set aside.
 */
function preferredNode(
  view: ClusterView,
  group: VolumeGroup,
  source: RestoreSource | undefined,
): NodeView | undefined {
  const copy = source?.kind === 'copy' ? source.copy : undefined
  const holder = upNode(view, copy?.NodeID)
  const fitting = holder && findMisfit(view, group, holder) === null ? holder : undefined
  if (fitting !== undefined && copy?.Folder === dataFolder) return fitting

  const home = upNode(view, source?.owner.home)
  const avoidsHome = source?.kind === 'empty' && home?.availability === 'drain'
  return home === undefined || avoidsHome ? fitting : home
}

/**
 * Returns the volumes outside the group that its tasks also use. A task can run only on the home of
 * such a volume.
 */
const partnersOf = ({ catalog }: ClusterView, { users, volumes }: VolumeGroup): VolumeView[] =>
  users.flatMap(({ service, slot }) =>
    withKeptFolders(
      catalog,
      service,
      classifyMounts(effectiveSpecOf(service.body), slot, service.id),
    )
      .flatMap(({ source }) => volumesNamed(catalog, source))
      .filter(
        ({ id, body }) =>
          body.Services.includes(service.name) && volumes.every((it) => it.id !== id),
      ),
  )

function requireBeside(view: ClusterView, partners: readonly VolumeView[], id: NodeId): void {
  const [first] = partners
  if (!first?.home || partners.some(({ home }) => home === id)) return
  const names = listOf([...new Set(partners.map(({ name }) => name))])
  throw conflict(
    `cannot restore on ${nameOfNode(view, id)}`,
    `the task also uses volume ${names} on ${nameOfNode(view, first.home)}, so it could run on no node`,
    'leave out --node; `meshctl volume move` then takes all of them to another node',
  )
}

function requireUsable(view: ClusterView, { volumes }: VolumeGroup, id: NodeId): NodeView {
  const node = nodeById(view.catalog, id) as NodeView
  const isOtherHome = volumes.some((volume) =>
    volumesNamed(view.catalog, volume.name).some((it) => it.home === id && it.id !== volume.id),
  )
  const why = [
    isNodeLost(view, id) && 'it is down',
    node.runtime !== 'docker' && 'it has no container engine',
    isOtherHome && 'it is the home of another volume of that name',
  ].find((reason) => reason !== false)
  if (why === undefined) return node
  const names = volumes.map(({ name }) => name).join(', ')
  throw conflict(`${node.name} cannot take volume ${names}`, why, 'choose another node')
}
