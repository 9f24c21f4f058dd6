// `POST /mesh/volumes/{reference}/restore` and `/failover`: transfers whose source is a backup.
import * as z from 'zod'
import { generateId, type NodeId } from '#mesh/base/ids.ts'
import { scratchTransferPass } from '#manager/orchestrator/dry-run/dry-run.ts'
import { checkDestination, pickDestination } from '#manager/transfers/destination.ts'
import { hasFolder } from '#model/backup/repository.ts'
import { explainOldNode } from '#model/backup/upgrade.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { nodeById, nodesOf, type NodeView } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import type {
  ChosenBackup,
  VolumeRestorePlan,
  VolumeRestoreRequest,
} from '#model/responses/recovery.ts'
import { classifyMounts, maxVolumeNameLength, volumeNamePattern } from '#model/volumes/mounts.ts'
import { copiesOf } from '#model/volumes/report.ts'
import { isHomeRemoved, survivorOf } from '#model/volumes/survivors.ts'
import { groupOf, startTransfer, type VolumeGroup } from '#model/volumes/transfer-groups.ts'
import { deviceOf } from '#model/volumes/users.ts'
import {
  isOnSharedStorage,
  buildVolumeView,
  createVolume,
  deviceAtHome,
  updateVolume,
  volumesNamed,
  type VolumeView,
} from '#model/volumes/volume.ts'
import { findNode } from '../cluster/nodes.ts'
import { retryOnContention, type ApiContext } from '../server/api-context.ts'
import { badRequest, conflict } from '../server/api-error.ts'
import { decode } from '../server/decode.ts'
import { nodeState } from '../server/render.ts'
import { readJson } from '../server/request-body.ts'
import { sendJson, type RequestContext } from '../server/request-context.ts'
import { findVolume, nameOfNode, onlyHome, selectVolumes } from '../volumes/lookup.ts'
import {
  chooseBackup,
  repositoriesFor,
  snapshotId,
  timeOrId,
  type BackupOwner,
} from './choose-backup.ts'

const text = z.string().min(1).max(300)

const requestSchema = z.strictObject({
  At: timeOrId.optional(),
  Target: text.optional(),
  As: z
    .string()
    .max(maxVolumeNameLength)
    .regex(volumeNamePattern, 'is not a valid volume name')
    .optional(),
  Node: text.optional(),
  Confirmed: z
    .array(
      z.strictObject({
        Volume: text,
        Target: text,
        Repository: text,
        Snapshot: snapshotId,
        TakenAt: text,
        IsVerified: z.boolean(),
        IsDump: z.boolean(),
      }),
    )
    .optional(),
})

type RestoreCause = 'restore' | 'failover'

/** What a request affects, apart from the choice of backups. */
interface RestoreScope {
  /** The volumes that receive data. A new one has version 0. */
  readonly group: VolumeGroup
  /** Whose backups they receive, in the same order. */
  readonly owners: readonly BackupOwner[]
  readonly node: NodeView
}

/** Responds with the plan, and starts it if the request confirms its backups. */
export async function restoreVolume(
  cause: RestoreCause,
  context: ApiContext,
  request: RequestContext,
): Promise<void> {
  context.requireManager()
  const wanted = decode(requestSchema, await readJson(request.req), 'request')
  const { clock, random } = context.deps
  const plan = await retryOnContention(context, async (view): Promise<VolumeRestorePlan> => {
    const scopeOf = cause === 'restore' ? scopeOfRestore : scopeOfFailover
    const scope = scopeOf(context, view, request.reference, wanted)
    const { group, node } = scope
    const tooOld = explainOldNode(node)
    if (tooOld !== null)
      throw conflict(`cannot restore on ${node.name}`, tooOld, 'upgrade that node')
    const { Backups, Warnings } = await backupsOf(context, view, scope, wanted)
    const home = group.volumes[0]?.home ?? null
    const misfit =
      home === node.id ? null : checkDestination(scratchTransferPass(view, group), node.id, group)
    if (misfit !== null)
      Warnings.push(`${node.name} cannot run ${misfit.reason}, so that service will wait`)
    Warnings.push(...folderWarnings(view, scope), ...survivorWarnings(view, group))
    const Now = formatRfc3339(clock.nowMs())
    const planned = {
      Backups,
      Node: node.name,
      NodeID: node.id,
      Home: home === null ? '' : nameOfNode(view, home),
      Services: [...new Set(group.users.map(({ service }) => service.name))].sort(),
      Warnings,
      Now,
    }
    if (wanted.Confirmed === undefined) return planned
    const Id = generateId(random)
    const bodies = startTransfer(
      group,
      { Id, To: node.id, Cause: cause, StartedAt: Now },
      (volume) => {
        const { Target, Repository, Snapshot, TakenAt } = Backups[
          group.volumes.indexOf(volume)
        ] as ChosenBackup
        return { Kind: 'backup', Target, Repository, Snapshot, TakenAt }
      },
    )
    await context.write(
      bodies.map(([volume, body]) =>
        volume.version === 0 ? createVolume(volume.id, body) : updateVolume(volume, body),
      ),
    )
    return { ...planned, TransferID: Id }
  })
  sendJson<VolumeRestorePlan>(request, 200, plan)
}

/** A copy that could not become the home by itself may still be newer than the backup. */
const survivorWarnings = (view: ClusterView, { volumes }: VolumeGroup): string[] =>
  volumes.flatMap(({ id, name, body }) => {
    const node = isHomeRemoved(view.catalog, body) && survivorOf(view, id, body)?.node.name
    if (!node) return []
    return `${node} reports a copy of volume ${name}; if that is the right data, run \`meshctl volume adopt ${name} ${node}\` instead`
  })

/** Names the folders that the destination fills: those of a spec, or of its own engine's volumes. */
function folderWarnings({ observed }: ClusterView, { group, node }: RestoreScope): string[] {
  const services = group.users.map(({ service }) => service)
  return group.volumes.flatMap((volume) => {
    const { name } = volume
    const device = observed.volumes.get(node.id)?.get(name)?.device ?? deviceOf(services, name)
    if (device !== undefined) return `${device} must be an empty folder on ${node.name}`
    if (deviceAtHome(observed, volume) === undefined) return []
    return `volume ${name} had mount options that no service names, so it becomes a plain volume; for a folder, first create it with o=bind on ${node.name}`
  })
}

async function backupsOf(
  context: ApiContext,
  view: ClusterView,
  { owners }: RestoreScope,
  wanted: VolumeRestoreRequest,
): Promise<{ Backups: ChosenBackup[]; Warnings: string[] }> {
  const Backups = [] as ChosenBackup[]
  const warnings = new Set<string>()
  if (owners.length > 1 && snapshotId.safeParse(wanted.At).success) {
    const why = `${owners.map(({ name }) => name).join(' and ')} are restored together`
    throw badRequest('the id of a backup selects that of only one volume', why, 'give a time')
  }
  for (const owner of owners) {
    const chosen = wanted.Confirmed
      ? { backup: confirmedBackup(view, owner, wanted.Confirmed), warnings: [] }
      : await chooseBackup(context, view, owner, wanted)
    if (chosen.backup.IsDump && wanted.As === undefined) {
      const { name } = owner
      throw conflict(
        `the backup of volume ${name} is a dump`,
        'only the program that wrote it can load it',
        `first save it with \`meshctl backup dump ${name} > FILE\`; then start the service with \`meshctl volume adopt ${name} --empty\`, and load the file`,
      )
    }
    Backups.push(chosen.backup)
    for (const warning of chosen.warnings) warnings.add(warning)
  }
  return { Backups, Warnings: [...warnings] }
}

/** The destination is given the repository's password, so the client cannot name just any. */
function confirmedBackup(
  view: ClusterView,
  owner: BackupOwner,
  confirmed: readonly ChosenBackup[],
): ChosenBackup {
  const backup = confirmed.find(({ Target, Repository }) =>
    repositoriesFor(view, owner).some((it) => it.Target === Target && hasFolder(it, Repository)),
  )
  if (backup !== undefined) return backup
  throw conflict(`no backup of volume ${owner.name} was confirmed`, undefined, 'repeat the command')
}

function isDown(view: ClusterView, id: NodeId): boolean {
  return (
    nodeById(view.catalog, id) === undefined || nodeState(findNode(view, id, id), view) === 'down'
  )
}

function scopeOfRestore(
  context: ApiContext,
  view: ClusterView,
  reference: string,
  wanted: VolumeRestoreRequest,
): RestoreScope {
  const selection = selectVolumes(view, reference)
  const source = onlyHome(view, selection)
  const owner = { id: source?.id ?? null, name: selection.name }
  // The backups of a removed volume can be restored too.
  if (source === undefined && repositoriesFor(view, owner).length === 0) findVolume(view, reference)
  const home = source?.home ?? null
  if (source === undefined || home === null || wanted.As !== undefined) {
    const volume = newVolume(context, view, wanted.As ?? owner.name)
    const group = { volumes: [volume], users: groupOf(view.catalog, volume).users }
    const Node = wanted.Node ?? (home !== null && !isDown(view, home) ? home : undefined)
    return { group, owners: [owner], node: destinationOf(context, view, group, Node) }
  }
  requireReplaceable(view, source)
  if (isDown(view, home)) {
    throw conflict(
      `cannot restore volume ${owner.name} at its home`,
      `${nameOfNode(view, home)} is down or was removed`,
      `\`meshctl volume failover ${reference}\` restores it on another node`,
    )
  }
  if (wanted.Node !== undefined)
    throw badRequest('a volume is restored at its home', undefined, 'add --as to choose a node')
  const users = groupOf(view.catalog, source).users.filter(({ service }) =>
    source.body.Services.includes(service.name),
  )
  return {
    group: { volumes: [source], users },
    owners: [owner],
    node: nodeById(view.catalog, home) as NodeView,
  }
}

/** An object without a home has no data. A restore that failed leaves one. */
function newVolume(context: ApiContext, view: ClusterView, Name: string): VolumeView {
  const named = volumesNamed(view.catalog, Name)
  const hasData = copiesOf(view, Name).some(({ record }) => record.hasData)
  if (named.some(({ home }) => home !== null) || (hasData && named.length === 0)) {
    throw conflict(`a volume ${Name} already exists`, undefined, 'choose another name with --as')
  }
  if (named[0] !== undefined) return requireReplaceable(view, named[0])
  const object = { id: generateId(context.deps.random), version: 0, createdAtMs: 0, updatedAtMs: 0 }
  return buildVolumeView(object, { Name, Home: null, Epoch: 1, Services: [] })
}

function scopeOfFailover(
  context: ApiContext,
  view: ClusterView,
  reference: string,
  wanted: VolumeRestoreRequest,
): RestoreScope {
  const volume = findVolume(view, reference)
  const { name, home } = volume
  if (wanted.As !== undefined) throw badRequest('a failover keeps the name of the volume')
  if (home === null)
    throw conflict(
      `volume ${name} has no home`,
      undefined,
      `use \`meshctl volume restore ${name}\``,
    )
  if (!isDown(view, home)) {
    throw conflict(
      `volume ${name} needs no failover`,
      `its home ${nameOfNode(view, home)} is up, and has newer data than any backup`,
      `\`meshctl volume move\` takes that data to another node, and \`meshctl volume restore\` replaces it`,
    )
  }
  const group = groupOf(view.catalog, volume)
  for (const member of group.volumes) requireReplaceable(view, member)
  // A task whose other volume has been given a new home can run only there.
  const partner = group.users
    .flatMap(({ service, slot }) =>
      classifyMounts(service.body.Spec, slot, service.id).map(({ source }) => ({
        service,
        source,
      })),
    )
    .flatMap(({ service, source }) =>
      volumesNamed(view.catalog, source).filter(({ body }) => body.Services.includes(service.name)),
    )
    .find((other) => other.home !== null && !isDown(view, other.home))
  const node = destinationOf(context, view, group, wanted.Node ?? partner?.home ?? undefined)
  return { group, owners: group.volumes, node }
}

function requireReplaceable(view: ClusterView, volume: VolumeView): VolumeView {
  const { name, body } = volume
  if (isOnSharedStorage(body))
    throw conflict(`volume ${name} is on shared storage`, undefined, 'add --as')
  if (body.Transfer === undefined) return volume
  const what = `volume ${name} is already being copied to ${nameOfNode(view, body.Transfer.To)}`
  throw conflict(
    what,
    undefined,
    `wait for that; meshctl volume inspect ${name} shows the progress`,
  )
}

function destinationOf(
  context: ApiContext,
  view: ClusterView,
  group: VolumeGroup,
  reference: string | undefined,
): NodeView {
  const names = group.volumes.map(({ name }) => name)
  if (reference === undefined) {
    const unusable = nodesOf(view.catalog).filter(
      (it) => it.availability === 'drain' || isDown(view, it.id) || explainOldNode(it) !== null,
    )
    const picked = pickDestination(
      scratchTransferPass(view, group),
      group,
      unusable.map(({ id }) => id),
    )
    if (!('reason' in picked)) return picked
    throw conflict(
      `no node can take volume ${names.join(', ')}`,
      picked.reason,
      'join a node that fits, or name one',
    )
  }
  const node = nodeById(
    view.catalog,
    findNode(view, reference, context.deps.node.self).id,
  ) as NodeView
  const isHome = names.some((name) =>
    volumesNamed(view.catalog, name).some(({ home }) => home === node.id),
  )
  const why = [
    isDown(view, node.id) && 'it is down',
    node.runtime !== 'docker' && 'it has no container engine',
    isHome && 'it is the home of another volume of that name',
  ].find((reason) => reason !== false)
  if (why === undefined) return node
  throw conflict(`${node.name} cannot take volume ${names.join(', ')}`, why, 'choose another node')
}
