// Adapts the backup of a lost cluster's state to the new cluster that is to continue it.
import type { CatalogReader, Change, NewObject } from '#mesh/catalog/types.ts'
import { certificatesIn, parseS3Credentials } from '#model/backup/address.ts'
import { backupsOfCompleteRuns } from '#model/backup/complete-runs.ts'
import { epochFolder, foldersOf, isShrunken, repositoryKind } from '#model/backup/repository.ts'
import {
  backupTargetByName,
  backupTargetsOf,
  targetKind,
  type BackupTarget,
} from '#model/backup/target.ts'
import {
  deleteChange,
  putChange,
  toJson,
  typedBody,
  updateChange,
  type CatalogKind,
} from '#model/catalog-object.ts'
import { findUnsatisfied } from '#model/cluster/constraint.ts'
import { nodePresetKind } from '#model/cluster/node-preset.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { nodesOf, nodeView, type NodeAttributes, type NodeView } from '#model/node.ts'
import { receiverKind } from '#model/notify/receiver.ts'
import type { ClusterView } from '#model/observed.ts'
import type { LostVolume } from '#model/responses/recovery.ts'
import { dataByName } from '#model/secrets/data-object.ts'
import { serviceById, serviceView, servingOf, type ServiceView } from '#model/service.ts'
import { isHomeRemoved, survivorOf } from '#model/volumes/survivors.ts'
import { updateVolume, volumeById, type Volume } from '#model/volumes/volume.ts'
import { restoredKinds } from '../cluster/restore-plan.ts'
import type { ClusterSnapshot } from '../cluster/snapshot-file.ts'
import { conflict } from '../server/api-error.ts'

/** How the operator has reached the backups. */
export interface ReachedTarget extends Pick<
  BackupTarget,
  'Address' | 'Password' | 'StoreNode' | 'HostKeys'
> {
  readonly credentials: string | undefined
}

/** Lists the objects of one kind in a snapshot. */
export const objectsOf = ({ objects }: ClusterSnapshot, kind: string): NewObject[] =>
  objects.filter((object) => object.kind === kind)

/** Lists the bodies of the objects of one kind in a snapshot. */
export const bodiesOf = <Kind extends CatalogKind>(snapshot: ClusterSnapshot, kind: Kind) =>
  objectsOf(snapshot, kind).map((object) => typedBody(kind, object))

const unstored = { version: 0, createdAtMs: 0, updatedAtMs: 0 }

/** Lists the services of a snapshot, each with the spec that a restore gives it. */
export const savedServicesOf = (snapshot: ClusterSnapshot): ServiceView[] =>
  objectsOf(snapshot, 'service').map((it) => servingOf(serviceView({ ...it, ...unstored })))

/** Lists the nodes of a snapshot. */
export const savedNodesOf = (snapshot: ClusterSnapshot): NodeView[] =>
  objectsOf(snapshot, 'node').map((it) => nodeView({ ...it, ...unstored }))

/**
 * Finds the target that held this backup. Its address may have changed since.
 *
 * @throws ApiError 409 if the state has none with this password.
 */
export function savedTargetOf(snapshot: ClusterSnapshot, reached: ReachedTarget): BackupTarget {
  const targets = bodiesOf(snapshot, targetKind).filter((it) => it.Password === reached.Password)
  const target = targets.find(({ Address }) => Address === reached.Address) ?? targets[0]
  if (target !== undefined) return target
  throw conflict('the backup of the state names no target with this password')
}

/**
 * Whether the cluster has the state already, so that only targets and volumes may be missing.
 *
 * @throws ApiError 409 if it has other services or objects, which a restore would remove.
 */
export function hasState(
  catalog: CatalogReader,
  snapshot: ClusterSnapshot,
  target: BackupTarget,
): boolean {
  const savedIds = new Set(snapshot.objects.map(({ id }) => id))
  // An operator may have created the target's secret again. The saved one replaces it.
  const recreated = dataByName(catalog, 'secret', target.Secret ?? '')
  const isRecreated = ({ id }: NewObject): boolean =>
    !savedIds.has(id) && (id === recreated?.id || id === recreated?.body.NameID)
  const existing = restoredKinds
    .flatMap((kind) => catalog.list(kind))
    .filter((it) => !isRecreated(it))
  const shared = existing.filter(({ id }) => savedIds.has(id)).length
  // The target is written last.
  const isDone = catalog.get(targetKind, target.Name) !== undefined
  if (shared === existing.length) return shared > 0 && isDone
  if (shared > 0) return true
  throw conflict(
    'this cluster is not empty',
    'a recovery would remove its services, networks, secrets and configs',
    'remove them, or run it on a new cluster; --credentials needs no secret',
  )
}

/**
 * Reduces the text of a target's secret to a value for comparison. It is equal for secrets that
 * differ only in their format.
 */
function meaningOf(text: string): unknown {
  const parsed = parseS3Credentials(text)
  return 'variables' in parsed ? [parsed.variables, certificatesIn(text)] : text.trim()
}

/** Returns the snapshot without its backup objects, and with the credentials that are known to work. */
export function stateToRestore(
  snapshot: ClusterSnapshot,
  { Secret }: BackupTarget,
  { credentials }: ReachedTarget,
): ClusterSnapshot {
  const objects = snapshot.objects.flatMap((object): NewObject[] => {
    if (object.kind === targetKind || object.kind === repositoryKind) return []
    if (object.kind !== 'secret' || credentials === undefined) return [object]
    const body = typedBody('secret', object)
    if (body.Spec.Name !== Secret) return [object]
    const saved = Buffer.from(body.Spec.Data ?? '', 'base64').toString()
    if (jsonEqual(meaningOf(saved), meaningOf(credentials))) return [object]
    const Data = Buffer.from(credentials).toString('base64')
    return [{ ...object, body: toJson({ ...body, Spec: { ...body.Spec, Data } }) }]
  })
  return { ...snapshot, objects }
}

/**
 * Returns the changes that add the saved backup targets, and then their repositories. The leader
 * starts to back up once it has a target.
 */
export function planTargets(
  catalog: CatalogReader,
  snapshot: ClusterSnapshot,
  saved: BackupTarget,
  { credentials: _secret, isDrill, ...reached }: ReachedTarget & { readonly isDrill: boolean },
): Change[] {
  const formerNodes = formerNodesOf(catalog, snapshot)
  const duplicates = backupTargetsOf(catalog)
    .filter(({ Name, Address }) => Address === reached.Address && Name !== saved.Name)
    .map(({ Name }) => deleteChange(targetKind, Name, null))

  const targets = objectsOf(snapshot, targetKind).map((stored): Change => {
    const existing = catalog.get(targetKind, stored.id)
    const {
      IsReadOnly: _before,
      StoreRemovedAtMs: _removed,
      ...target
    } = typedBody(targetKind, existing ?? stored)
    const { StoreNode: _node, HostKeys: _keys, ...unplaced } = target
    const store = formerNodes.find(({ id }) => id === target.StoreNode)?.successor
    const other = { ...target, ...(store && { StoreNode: store.id }) }
    const placed = target.Name === saved.Name ? { ...unplaced, ...reached } : other
    const body = toJson({ ...placed, ...(isDrill && { IsReadOnly: true }) })
    const object = { kind: targetKind, id: stored.id, claims: [], body }
    return existing ? { kind: 'update', object, ifVersion: null } : { kind: 'create', object }
  })

  const repositories = objectsOf(snapshot, repositoryKind).flatMap((stored): Change[] => {
    const existing = catalog.get(repositoryKind, stored.id)
    const {
      Run: _run,
      Restore: _restore,
      Requested: _requested,
      ...saved
    } = typedBody(repositoryKind, stored)
    const current = existing && typedBody(repositoryKind, existing)
    // The list is complete once this cluster has taken a backup of its own.
    const isReadOnly = backupTargetByName(catalog, saved.Target)?.IsReadOnly
    const hasBackups = current !== undefined && current.Backups.length > 0
    if (hasBackups && !isReadOnly && current.RecoveredFolders === undefined) return []

    const volume = objectsOf(snapshot, 'volume').find(({ id }) => id === saved.Volume?.ID)
    const last = epochFolder(saved.Name, volume ? typedBody('volume', volume).Epoch : 1)
    const RecoveredFolders = [
      ...new Set([
        ...(saved.RecoveredFolders ?? []),
        last,
        ...foldersOf(saved),
        ...(current?.RecoveredFolders ?? []),
      ]),
    ]
    const body = toJson({ ...(hasBackups ? current : saved), RecoveredFolders })
    return [putChange({ ...stored, body }, existing?.version)]
  })

  return [...duplicates, ...targets, ...repositories]
}

/** Gives the epoch of the snapshot to each lost volume that an earlier attempt has added with a lower epoch. */
export const planEpochs = (catalog: CatalogReader, snapshot: ClusterSnapshot): Change[] =>
  objectsOf(snapshot, 'volume').flatMap((saved) => {
    const { Epoch } = typedBody('volume', saved)
    const volume = volumeById(catalog, saved.id)
    if (!volume || volume.epoch >= Epoch || volume.body.Transfer !== undefined) return []
    return isHomeRemoved(catalog, volume.body)
      ? updateVolume(volume, { ...volume.body, Epoch })
      : []
  })

/**
 * Returns the changes that assign the lost cluster's notification receivers to this cluster, so
 * that it may send to them.
 */
export function planReceivers(catalog: CatalogReader, ClusterID: string): Change[] {
  return catalog.list(receiverKind).flatMap((stored): Change[] => {
    const receiver = typedBody(receiverKind, stored)
    if (receiver.ClusterID === ClusterID) return []
    return [updateChange(stored, { ...receiver, ClusterID })]
  })
}

/** A node of the lost cluster. */
export interface FormerNode extends NodeView {
  /** The node of the same name in this cluster. */
  readonly successor: NodeView | undefined
}

/** Matches the nodes of the snapshot with those of this cluster by name. */
export function formerNodesOf(catalog: CatalogReader, snapshot: ClusterSnapshot): FormerNode[] {
  const nodes = nodesOf(catalog).filter(({ state }) => state !== 'down')
  return savedNodesOf(snapshot).map((node) => ({
    ...node,
    successor: nodes.find((it) => it.name === node.name || it.hostname === node.hostname),
  }))
}

/** Gives each node the labels of its predecessor, now or when it joins. Labels that it has win. */
export function planLabels(catalog: CatalogReader, formerNodes: readonly FormerNode[]): Change[] {
  const byHost = new Map(
    formerNodes.map((node) => [node.successor?.id ?? node.hostname.toLowerCase(), node]),
  )
  return [...byHost].flatMap(([id, { labels, successor }]): Change[] => {
    if (Object.keys(labels).length === 0 || catalog.get(nodePresetKind, id)) return []
    const stored = catalog.get('node', id)
    if (successor === undefined || stored === undefined) {
      const object = { kind: nodePresetKind, id, claims: [], body: { Labels: labels } }
      return [{ kind: 'create', object }]
    }
    const { Spec } = successor.body
    const Labels = { ...labels, ...Spec.Labels }
    return [updateChange(stored, { ...successor.body, Spec: { ...Spec, Labels } })]
  })
}

/**
 * Describes the backup that each volume can count on, by its id. An operator gives up the lost cluster
 * on these times, so they leave out the runs that a restore passes over, and the targets on lost machines.
 *
 * @param reached - The name of the target that the recovery reads.
 * @param isAtHand - Whether the recovery has the disk of a node of the lost cluster.
 */
export function lastBackupsOf(
  snapshot: ClusterSnapshot,
  reached: string,
  isAtHand: (node: string) => boolean,
): Map<string | undefined, Pick<LostVolume, 'BackupAt' | 'HasShrunkenRun'>> {
  const readable = bodiesOf(snapshot, targetKind)
    .filter(({ Name, StoreNode }) => Name === reached || !StoreNode || isAtHand(StoreNode))
    .map(({ Name }) => Name)
  const all = bodiesOf(snapshot, repositoryKind).filter(({ Target }) => readable.includes(Target))
  const complete = backupsOfCompleteRuns(all)
  const runs = Map.groupBy(complete, (it) => it.Run?.ID ?? it)

  return new Map(
    [...Map.groupBy(all, ({ Volume }) => Volume?.ID)].map(([id, repositories]) => {
      const backups = repositories.flatMap(({ Backups }) => Backups).sort((a, b) => b.AtMs - a.AtMs)
      const backup = backups.find((it) => complete.has(it)) ?? backups[0]
      if (backup === undefined) return [id, {}]
      const run = runs.get(backup.Run?.ID ?? backup) ?? [backup]
      const BackupAt = formatRfc3339(backup.AtMs)
      return [id, { BackupAt, ...(run.some(isShrunken) && { HasShrunkenRun: true as const }) }]
    }),
  )
}

/**
 * Finds the constraint because of which none of the nodes can take a volume.
 *
 * @param nodes - They count with the labels that the recovery gives them.
 */
export function findTie(
  { Services }: Volume,
  services: readonly ServiceView[],
  nodes: readonly NodeAttributes[],
): Pick<LostVolume, 'TiedBy'> {
  const users = services.filter(({ name }) => Services.includes(name))
  const ties = nodes.map((node) =>
    users.flatMap(({ name: Service, template }) => {
      const Constraint = findUnsatisfied(node, template.constraints)
      return Constraint === undefined ? [] : { Service, Constraint }
    }),
  )
  const [TiedBy] = ties.every(({ length }) => length > 0) ? ties.flat() : []
  return TiedBy ? { TiedBy } : {}
}

/** Lists the volumes of the snapshot that have no node yet. */
export function lostVolumesOf(
  view: ClusterView,
  snapshot: ClusterSnapshot,
  formerNodes: readonly FormerNode[],
  target: string,
): LostVolume[] {
  const { catalog } = view
  const successorOf = (node: string | null) => formerNodes.find(({ id }) => id === node)?.successor
  const backups = lastBackupsOf(snapshot, target, (node) => successorOf(node) !== undefined)
  const services = savedServicesOf(snapshot).map((it) => serviceById(catalog, it.id) ?? it)
  const nodes = nodesOf(catalog)
    .filter(({ state }) => state !== 'down')
    .map((node) => {
      const former = formerNodes.find(({ successor }) => successor?.id === node.id)
      return { ...node, labels: { ...former?.labels, ...node.labels } }
    })

  return objectsOf(snapshot, 'volume').flatMap((saved) => {
    const volume = typedBody('volume', catalog.get('volume', saved.id) ?? saved)
    if (!isHomeRemoved(catalog, volume)) return []
    const successor = successorOf(volume.Home)
    const survivor = survivorOf(view, saved.id, { ...volume, IsRestored: true })
    return {
      ID: saved.id,
      ...backups.get(saved.id),
      Name: volume.Name,
      ...(successor ? { NodeID: successor.id } : !survivor && findTie(volume, services, nodes)),
      ...(survivor && { FoundOn: survivor.node.name }),
      ...(survivor && survivor.kind !== 'valid' && { NeedsAdoption: true }),
    }
  })
}
