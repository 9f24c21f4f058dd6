// Turns the copies that were chosen for the volumes of one task into a plan, and into their new bodies.
import { generateId } from '#mesh/base/ids.ts'
import {
  changedImagesOf,
  imagesOfBackup,
  imagesOfSetAside,
  type ChangedImage,
} from '#model/backup/image-sets.ts'
import { hasFolder, repositoriesOf, type ImageSet } from '#model/backup/repository.ts'
import { mergeShrunkenRuns, type ShrunkenRun } from '#model/backup/size-check.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import type { NodeView } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import type { VolumeRestorePlan, VolumeRestoreRequest } from '#model/responses/recovery.ts'
import { tasksOfService } from '#model/task.ts'
import { adviseMove } from '#model/volumes/advice.ts'
import { isNodeLost, listCopies } from '#model/volumes/copies.ts'
import { dataFolder } from '#model/volumes/folders.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import { nodesOfOtherMembers } from '#model/volumes/members.ts'
import { writesData } from '#model/volumes/mounts.ts'
import { startTransfer } from '#model/volumes/transfer-groups.ts'
import { markRestored, type TransferSource } from '#model/volumes/transfer.ts'
import { deviceOf, usesByName } from '#model/volumes/users.ts'
import {
  adoptedVolume,
  deviceAtHome,
  isOnSharedStorage,
  removedHomeOf,
  type Volume,
  type VolumeView,
} from '#model/volumes/volume.ts'
import type { ApiContext } from '../server/api-context.ts'
import { conflict } from '../server/api-error.ts'
import { nameOfNode } from '../volumes/lookup.ts'
import { isNamedBy } from './choose-backup.ts'
import {
  destinationOf,
  findMisfit,
  type RestoreScope,
  type RestoreSource,
} from './restore-scope.ts'
import type { ChosenSources } from './restore-sources.ts'

/** A restore that begins once its bodies are written. */
export interface PreparedRestore {
  readonly plan: VolumeRestorePlan
  readonly bodies: readonly (readonly [VolumeView, Volume])[]
}

/**
 * Largest step by which adopting a copy may raise a volume's epoch to catch up with the copy's
 * epoch. A worker can report any epoch, and a volume's own must stay far from the largest integer.
 */
const maxEpochGap = 1000

/**
 * Chooses the node of a restore, and checks that it can take the data. It writes nothing.
 *
 * @throws ApiError 409 if the data cannot be copied or emptied there.
 */
export function prepareRestore(
  context: ApiContext,
  view: ClusterView,
  scope: RestoreScope,
  wanted: VolumeRestoreRequest,
  chosen: ChosenSources,
): PreparedRestore {
  const { clock, random } = context.deps
  const { sources } = chosen
  const { group } = scope
  const home = group.volumes[0]?.home ?? null
  const removedHome = group.volumes[0] && removedHomeOf(view.catalog, group.volumes[0])
  const IsHomeDown = home !== null && isNodeLost(view, home)

  const node = destinationOf(context, view, scope, sources, wanted.Node)
  if (wanted.Empty) requireEmptiable(view, scope.owners[0], node)
  const IsCopied = wanted.Empty
    ? isEmptiedByTransfer(view, scope.owners[0], node)
    : !isInPlace(scope, sources, node)
  if (IsCopied && node !== null) requireCopyable(view, scope, sources, node)

  const warnings = [...chosen.warnings]
  const misfit = node && findMisfit(view, group, node)
  if (misfit) warnings.push(`${node.name} cannot run ${misfit}, so that service will wait`)
  if (node !== null && node.id !== home) warnings.push(...warnOfOtherMember(view, scope, node))
  if (node !== null) warnings.push(...folderWarnings(view, scope, node, IsCopied, wanted.Empty))

  const Backups = sources.flatMap((it) => (it.kind === 'backup' ? it.backup : []))
  const ChangedImages = scope.isRenamed ? [] : changedImagesSince(view, sources)
  const isRunNamed = Backups.some((it) => isNamedBy(it, wanted.From ?? wanted.At))
  const shrunken = isRunNamed ? undefined : shrunkenRunIn(sources)
  const Now = formatRfc3339(clock.nowMs())
  const plan = {
    Backups,
    ...(ChangedImages.length > 0 && { ChangedImages }),
    ...(shrunken && { ShrunkenRun: shrunken }),
    Copies: sources.flatMap((it) =>
      it.kind === 'copy' ? { ...it.copy, Volume: it.owner.name } : [],
    ),
    Emptied: sources.flatMap((it) => (it.kind === 'empty' ? it.owner.name : [])),
    VolumeIDs: group.volumes.map(({ id }) => id),
    IsCopied,
    IsHomeDown,
    ...(removedHome !== undefined && { IsHomeRemoved: true as const }),
    Node: node?.name ?? '',
    NodeID: node?.id ?? '',
    Home: removedHome ?? (home === null ? '' : nameOfNode(view, home)),
    Services: [...new Set(group.users.map(({ service }) => service.name))].sort(),
    Warnings: warnings,
    Now,
  }

  // Start a transfer, or adopt what the node already has.
  const sourceOf = (volume: VolumeView): RestoreSource =>
    sources[group.volumes.indexOf(volume)] as RestoreSource
  const Id = generateId(random)
  const Cause = IsHomeDown ? 'failover' : 'restore'
  const bodies =
    IsCopied && node !== null
      ? startTransfer(group, { Id, To: node.id, Cause, StartedAt: Now }, (volume) =>
          transferSourceOf(sourceOf(volume)),
        ).map(([volume, body]) => [volume, withContents(body, sourceOf(volume))] as const)
      : group.volumes.map((volume) => [volume, adopt(volume, sourceOf(volume), node)] as const)
  return { plan, bodies }
}

const shrunkenRunIn = (sources: readonly RestoreSource[]): ShrunkenRun | undefined =>
  mergeShrunkenRuns(sources.flatMap((it) => (it.kind === 'backup' && it.shrunkenRun) || []))

/** Warns if the new home has another member of the same service. */
function warnOfOtherMember(view: ClusterView, { group }: RestoreScope, node: NodeView): string[] {
  const service = nodesOfOtherMembers(view, group.volumes).get(node.id)
  if (service === undefined) return []
  return [
    `${node.name} has another replica of ${service}, so the loss of that node would take both`,
  ]
}

/** Whether the node continues with what it has in the volumes' folders, or with nothing. */
function isInPlace(
  { isRenamed }: RestoreScope,
  sources: readonly RestoreSource[],
  node: NodeView | null,
): boolean {
  const isThere = (source: RestoreSource): boolean =>
    source.kind === 'copy' && source.copy.Folder === dataFolder && source.copy.NodeID === node?.id
  return !isRenamed && sources.every((source) => source.kind === 'empty' || isThere(source))
}

/**
 * Refuses `--empty` for a volume that meshd cannot empty. meshd empties only a folder of its own,
 * of a volume that has a home or gets one.
 */
function requireEmptiable(view: ClusterView, volume: VolumeView, node: NodeView | null): void {
  const { name, home, body } = volume
  const refuse = (why: string): never => {
    const hint = 'stop its services, move the files away, and start them again'
    throw conflict(`cannot empty volume ${name}`, why, hint)
  }
  const record = node && view.observed.volumes.get(node.id)?.get(name)
  const classes = (usesByName(view.catalog).get(name) ?? []).map(({ mount }) => mount.class)
  if (body.IsShared || record?.isShared || classes.includes('shared')) {
    refuse('it is on shared storage')
  }
  const isPerNode = classes.length > 0 && !classes.includes('kept')
  if (isPerNode && home === null && volume.version === 0) {
    refuse('it has no home, because each node has a copy of its own')
  }
  if (record?.device !== undefined && record.hasData) {
    refuse(`meshd removes no files from ${record.device}`)
  }
}

/**
 * Whether `--empty` is carried out by a transfer. A transfer has a time limit, and undoes itself.
 * It needs a live copy in a folder that meshd can replace.
 */
function isEmptiedByTransfer(
  view: ClusterView,
  volume: VolumeView,
  node: NodeView | null,
): boolean {
  if (node === null || node.id !== volume.home || volume.body.Setup !== undefined) return false
  const record = view.observed.volumes.get(node.id)?.get(volume.name)
  if (record === undefined || record.isOpaque || record.device !== undefined) return false
  return listCopies(view, volume).some(({ Kind, Unavailable }) => Kind === 'live' && !Unavailable)
}

function adopt(volume: VolumeView, source: RestoreSource, node: NodeView | null): Volume {
  const body = adoptedVolume(volume, node?.id ?? null, source.kind === 'copy' ? 'as-is' : 'empty')
  // The copy may be of an epoch that the catalog has lost, whose backups have a folder already.
  const known = source.kind === 'copy' ? (source.copy.Epoch ?? 0) : 0
  const Epoch = Math.max(body.Epoch, Math.min(known, body.Epoch + maxEpochGap) + 1)
  return { ...body, ...markRestored(body, transferSourceOf(source)), Epoch }
}

function transferSourceOf(source: RestoreSource): TransferSource {
  if (source.kind === 'empty') return { Kind: 'empty' }
  if (source.kind === 'copy') {
    const { NodeID, Folder } = source.copy
    return { Kind: 'copy', Node: NodeID as NodeView['id'], Name: source.owner.name, Folder }
  }
  const { Target, Repository, Snapshot, TakenAt } = source.backup
  return { Kind: 'backup', Target, Repository, Snapshot, TakenAt }
}

/** Adds to a volume's new transfer what is known of its backup. */
function withContents(body: Volume, source: RestoreSource): Volume {
  if (source.kind !== 'backup' || body.Transfer === undefined) return body
  const { Bytes, IdRange } = source.backup
  if (Bytes === undefined || IdRange === undefined) return body
  return { ...body, Transfer: { ...body.Transfer, Contents: { Bytes, IdRange } } }
}

function requireCopyable(
  view: ClusterView,
  { group, isRenamed }: RestoreScope,
  sources: readonly RestoreSource[],
  node: NodeView,
): void {
  const refuse = (why: string, hint: string): never => {
    throw conflict(`cannot restore on ${node.name}`, why, hint)
  }
  const shared = group.volumes.find(({ body }) => isOnSharedStorage(body))
  if (shared !== undefined) refuse(`volume ${shared.name} is on shared storage`, 'add --as')
  for (const source of sources) {
    if (source.kind !== 'copy') continue
    const { Kind, Node, NodeID } = source.copy
    if (Kind === 'live' && !isRenamed) {
      refuse(`${Node} has the live copy`, adviseMove(source.owner.name, node.name))
    }
    const writer = source.copy.Folder === dataFolder && findWriter(view, source.owner.name, NodeID)
    if (writer) {
      refuse(
        `${writer} writes to the copy on ${Node}`,
        `\`meshctl service stop ${writer}\`; or \`meshctl backup run ${writer}\`, and leave out --from`,
      )
    }
  }
}

/** The name of a service whose task writes to a node's volume. */
const findWriter = ({ catalog }: ClusterView, name: string, node: string): string | undefined =>
  usesByName(catalog)
    .get(name)
    ?.find(
      ({ service, mount }) =>
        writesData(mount) &&
        tasksOfService(catalog, service.id).some(
          (it) => it.node === node && it.isRunnable && !it.hasEnded,
        ),
    )?.service.name

/**
 * Returns warnings about volumes that are bound to a host folder on the destination, by a spec or
 * by its engine, or that lose such a binding.
 */
function folderWarnings(
  { observed }: ClusterView,
  { group }: RestoreScope,
  node: NodeView,
  isCopied: boolean,
  isEmptied = false,
): string[] {
  const services = group.users.map(({ service }) => service)
  return group.volumes.flatMap((volume) => {
    const { name } = volume
    const device = observed.volumes.get(node.id)?.get(name)?.device ?? deviceOf(services, name)
    if (!isCopied) return isEmptied && device ? `meshd removes no files from ${device}` : []
    if (isKeptFolder(name)) {
      const hasFiles = observed.volumes.get(node.id)?.get(name)?.hasData === true
      if (!hasFiles) {
        return `${name} on ${node.name} is empty or missing; if it belongs on a disk of its own, mount that first`
      }
      return node.id === volume.home ? [] : `${name} on ${node.name} has files, which are set aside`
    }
    if (device !== undefined) return `${device} must be an empty folder on ${node.name}`
    if (deviceAtHome(observed, volume) === undefined) return []
    return `volume ${name} had mount options that no service names, so it becomes a plain volume; for a folder, first create it with o=bind on ${node.name}`
  })
}

/** Lists the services that ran another image when these backups were taken, or these copies were set aside. */
function changedImagesSince(
  { catalog }: ClusterView,
  sources: readonly RestoreSource[],
): ChangedImage[] {
  const sets = new Set(sources.map((source) => imagesOfSource(catalog, source)))
  return changedImagesOf(catalog, Object.fromEntries([...sets].flatMap((it) => Object.entries(it))))
}

function imagesOfSource(catalog: ClusterView['catalog'], source: RestoreSource): ImageSet {
  if (source.kind === 'empty') return {}
  if (source.kind === 'copy') {
    const { SetAside } = source.owner.body
    return SetAside?.Folder === source.copy.Folder ? imagesOfSetAside(catalog, SetAside) : {}
  }

  const { Target, Repository, Snapshot, TakenAt } = source.backup
  const repository = repositoriesOf(catalog).find(
    (it) => it.Target === Target && hasFolder(it, Repository),
  )
  const sharing = repository?.Backups.filter(({ ID }) => Snapshot.startsWith(ID)) ?? []
  const backup = sharing.find(({ AtMs }) => AtMs <= Date.parse(TakenAt)) ?? sharing[0]
  return repository && backup ? imagesOfBackup(catalog, repository, backup) : {}
}
