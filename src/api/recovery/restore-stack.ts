// The restore of a stack: one write holds all its volumes, and starts a transfer for those of each task.
import type { Change } from '#mesh/catalog/types.ts'
import { backupReportsOf } from '#manager/backup/planning/status.ts'
import { skippedMountsOf } from '#manager/backup/planning/gaps.ts'
import { isExcludedVolume } from '#model/backup/planning/coverage.ts'
import { listOf } from '#model/formats/words.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { ClusterView } from '#model/observed.ts'
import { dataRemedies } from '#model/remedies.ts'
import type { StackRestorePlan, VolumeRestoreRequest } from '#model/responses/recovery.ts'
import { repositoriesFor } from '#model/volumes/copies.ts'
import {
  selectableBackups,
  warnOfEarlierVolumes,
  warnOfSplitRun,
} from '#model/volumes/stack-backups.ts'
import { servicesInStack } from '#model/service.ts'
import { isBeingRestored, volumesOfStack } from '#model/volumes/stack-restore.ts'
import { groupOf } from '#model/volumes/transfer-groups.ts'
import { volumeMountsOf } from '#model/volumes/users.ts'
import {
  createVolume,
  isOnSharedStorage,
  updateVolume,
  volumesNamed,
  type VolumeView,
} from '#model/volumes/volume.ts'
import { readNodeError } from '#model/node-errors.ts'
import type { ApiContext } from '../server/api-context.ts'
import { badRequest, conflict, missing, unavailable, type ApiError } from '../server/api-error.ts'
import { snapshotId } from './choose-backup.ts'
import { prepareRestore, type PreparedRestore } from './prepare-restore.ts'
import { requireIdle, type RestoreScope, type RestoreSource } from './restore-scope.ts'
import { chooseSources } from './restore-sources.ts'
import type { CommandListings } from './same-run.ts'

/**
 * Plans the restore of a stack's volumes, and starts it if the request confirms it. If an earlier
 * restore still holds the volumes, the plan has only what that restore has yet to do.
 *
 * @throws ApiError 404 if a backup is missing, or 409 if the volumes cannot be restored together.
 */
export async function restoreStack(
  context: ApiContext,
  view: ClusterView,
  stack: string,
  wanted: VolumeRestoreRequest,
): Promise<StackRestorePlan> {
  const all = volumesOfStack(view.catalog, stack)
  rejectVolumeFlags(stack, all, wanted)
  rejectHomelessBackups(view, stack, context.deps.clock.nowMs())
  const volumes = all.filter((it) => it.body.StackRestore !== undefined || isRestorable(view, it))
  if (volumes.length === 0) {
    const hint = `\`meshctl backup ls ${stack}\` says what is backed up`
    throw missing(`stack ${stack} has no volume with a backup`, undefined, hint)
  }

  const parts: PreparedRestore[] = []
  const together: CommandListings = new Map()
  for (const scope of scopesOf(view, volumes)) {
    const planned = parts.flatMap(({ bodies }) => bodies)
    const part = await preparePart(context, view, stack, { ...scope, planned, together }, wanted)
    if (part !== null) parts.push(part)
  }
  if (wanted.Confirmed !== undefined && parts.length > 0) {
    await context.write(parts.flatMap((part) => startHeld(stack, part)))
  }

  const planned = parts.flatMap(({ plan }) => plan.VolumeIDs)
  return {
    Stack: stack,
    Parts: parts.map(({ plan }) => plan),
    Volumes: volumes.map((volume) => ({
      ID: volume.id,
      Name: volume.name,
      State: planned.includes(volume.id) ? 'planned' : progressOf(volume),
    })),
    LeftAlone: mountsOf(view, stack).filter((name) => !volumes.some((it) => it.name === name)),
    Warnings: warnOfOtherBackups(view, volumes, parts, wanted),
  }
}

/** Returns the warnings that offer another `--at`. They also consider the volumes that are already restored. */
function warnOfOtherBackups(
  view: ClusterView,
  volumes: readonly VolumeView[],
  parts: readonly PreparedRestore[],
  { At, Target }: VolumeRestoreRequest,
): string[] {
  const planned = new Map(parts.flatMap(({ bodies }) => bodies.map(([{ id }, body]) => [id, body])))
  const choices = volumes.flatMap((volume) => {
    const source = planned.get(volume.id)?.Transfer?.Source ?? volume.body.StackRestore?.Source
    if (source?.Kind !== 'backup') return []
    const backups = selectableBackups(view, volume, Target)
    return { name: volume.name, chosenAtMs: Date.parse(source.TakenAt), backups }
  })
  return [...warnOfEarlierVolumes(choices), ...(At === undefined ? [] : warnOfSplitRun(choices))]
}

const hasBackups = (view: ClusterView, owner: { id: string | null; name: string }): boolean =>
  repositoriesFor(view, owner).some((it) => it.Backups.length > 0 || it.RecoveredFolders)

/** Whether a volume has a home, and backups that a restore of its stack takes. */
export const isRestorable = (view: ClusterView, volume: VolumeView): boolean =>
  volume.home !== null &&
  !isOnSharedStorage(volume.body) &&
  hasBackups(view, volume) &&
  !isExcludedVolume(view.catalog, volume)

/** How far an earlier restore of the stack has come with a volume. Data of another source is no progress. */
function progressOf(volume: VolumeView): 'planned' | 'running' | 'restored' {
  const { StackRestore, Transfer } = volume.body
  if (StackRestore === undefined) return 'planned'
  if (isBeingRestored(volume)) {
    return jsonEqual(Transfer?.Source, StackRestore.Source) ? 'running' : 'planned'
  }
  return StackRestore.IsDone && !StackRestore.HasOtherData ? 'restored' : 'planned'
}

/** Lists the named volumes of a stack, and its other mounts whose data no backup holds. */
export function mountsOf({ catalog }: ClusterView, stack: string): string[] {
  const services = servicesInStack(catalog, stack)
  const named = services.flatMap((it) => volumeMountsOf(catalog, it)).map(({ source }) => source)
  const skipped = skippedMountsOf(catalog)
    .filter(({ Service }) => services.some(({ name }) => name === Service))
    .map(({ Mount }) => Mount)
  return [...new Set([...named, ...skipped])].sort()
}

/** Splits volumes into those of each task, which return to one instant in one transfer. */
export function scopesOf({ catalog }: ClusterView, volumes: readonly VolumeView[]): RestoreScope[] {
  const remaining = new Set(volumes.map(({ id }) => id))
  return volumes.flatMap((first): RestoreScope[] => {
    if (!remaining.delete(first.id)) return []
    const group = groupOf(catalog, first)
    const owners = [first, ...group.volumes.filter(({ id }) => remaining.delete(id))] as const
    const users = group.users.filter(({ service }) =>
      owners.some(({ body }) => body.Services.includes(service.name)),
    )
    const leftOut = group.volumes.filter((it) => !owners.includes(it)).map(({ name }) => name)
    return [{ group: { volumes: owners, users }, owners, isRenamed: false, leftOut }]
  })
}

/** Prepares the restore of one task's volumes. Returns null if they have their data, or are getting it. */
async function preparePart(
  context: ApiContext,
  view: ClusterView,
  stack: string,
  scope: RestoreScope,
  wanted: VolumeRestoreRequest,
): Promise<PreparedRestore | null> {
  const { At, Target, Confirmed, ConfirmedNodes } = wanted
  const { owners } = scope
  for (const owner of owners) rejectOtherHold(stack, owner)

  const Node = ConfirmedNodes?.[owners[0].id]
  const isSettled = owners.every((owner) => progressOf(owner) !== 'planned')
  const hasChoice = Confirmed === undefined ? At !== undefined : Node !== undefined
  if (isSettled && !hasChoice) return null
  if (Confirmed !== undefined && Node === undefined) {
    throw conflict(`the plan for stack ${stack} has changed`, undefined, 'repeat the command')
  }

  const request = { At: At ?? earlierChoice(view, owners, Target), Target, Confirmed, Node }
  const chosen = await chooseSources(context, view, { ...scope, stack }, request, false)
  for (const source of chosen.sources) requireFiles(stack, source)

  // No task has run since, so a volume that has received the same backup still has that data.
  const part = prepareRestore(context, view, scope, request, chosen)
  const isSameChoice = part.bodies.every(([{ body }, { Transfer }]) =>
    jsonEqual(body.StackRestore?.Source, Transfer?.Source),
  )
  if (isSettled && isSameChoice) return null
  for (const owner of owners) requireIdle(view, owner)
  return part
}

/**
 * Returns the `At` that selects the backups which an unfinished restore has chosen for one task. On
 * another target, the same backup has another id, and several runs may share one. Its time then selects it.
 */
function earlierChoice(
  view: ClusterView,
  owners: RestoreScope['owners'],
  target?: string,
): string | undefined {
  const sources = owners.map(({ body }) => body.StackRestore?.Source)
  const backup = sources.find((source) => source?.Kind === 'backup')
  const listed = repositoriesFor(view, owners[0]).flatMap(({ Backups }) => Backups)
  const isShared = listed.filter(({ ID }) => ID === backup?.Snapshot).length > 1
  const isById = backup === sources[0] && target === undefined && !isShared
  return isById ? backup?.Snapshot : backup?.TakenAt
}

/** Returns the changes that start the transfer of one part, and hold its volumes beyond that transfer. */
export const startHeld = (Stack: string, { bodies }: PreparedRestore): Change[] =>
  bodies.map(([volume, body]) => {
    const Source = body.Transfer?.Source ?? { Kind: 'empty' }
    const HasChanged = volume.body.StackRestore?.HasChanged ?? false
    const StackRestore = { Stack, Source, IsDone: false, HasChanged }
    const held = { ...body, StackRestore }
    return volume.version === 0 ? createVolume(volume.id, held) : updateVolume(volume, held)
  })

/** Refuses the flags that choose or place the data of a single volume. */
export function rejectVolumeFlags(
  stack: string,
  volumes: readonly VolumeView[],
  { From, Empty, Only, Node, At }: VolumeRestoreRequest,
): void {
  const flags = {
    '--from': From,
    '--empty': Empty,
    '--only': Only,
    '--node': Node,
    'the ID of a backup': snapshotId.safeParse(At).success,
  }
  const [flag] = Object.entries(flags).find(([, value]) => value) ?? []
  if (flag === undefined) return
  throw badRequest(
    `${flag} applies to one volume, and ${stack} is a stack`,
    `its volumes are ${listOf(volumes.map(({ name }) => name)) || 'not created yet'}`,
    'name one volume, or choose the backups of the stack with --at TIME',
  )
}

/** Refuses a backup unless its target has shown it, and it has files. The tasks would stop in vain. */
export function requireFiles(stack: string, source: RestoreSource): void {
  if (source.kind !== 'backup') return
  const { Volume, Target, IsDump } = source.backup
  if (IsDump) {
    throw conflict(
      `stack ${stack} cannot be restored as a whole`,
      `the backup of ${Volume} is a dump, which you must load`,
      `save it with \`meshctl backup dump ${Volume} > FILE\`, and load it only into a database without data; see "Restoring a dump" in docs/data/backup.md`,
    )
  }
  if (source.readError === undefined) return
  const { text, remedy = dataRemedies.seeDoctor } = source.readError
  const { why, hint } = readNodeError(text, remedy)
  throw unavailable(`cannot read the backup of ${Volume} on ${Target}`, why, hint)
}

/** Refuses a volume that the restore of another stack holds. */
export function rejectOtherHold(stack: string, { name, body }: VolumeView): void {
  const other = body.StackRestore?.Stack ?? stack
  if (other === stack) return
  const hint = `finish that first with \`meshctl volume restore stack/${other}\``
  throw conflict(`volume ${name} is being restored with stack ${other}`, undefined, hint)
}

/** Refuses a stack with backups of data that has no home, because only a home can hold its tasks. */
function rejectHomelessBackups(view: ClusterView, stack: string, nowMs: number): void {
  const { catalog } = view
  const services = servicesInStack(catalog, stack)
  const included = backupReportsOf(catalog, nowMs).find(
    ({ Mount, Backups, Services }) =>
      Mount && Backups.length > 0 && services.some(({ name }) => Services.includes(name)),
  )
  if (included !== undefined) {
    throw notAsWhole(stack, `${included.Volume?.Name} is a bind mount or a per-node volume`)
  }

  for (const { source: name, class: kind } of services.flatMap((it) =>
    volumeMountsOf(catalog, it),
  )) {
    const named = volumesNamed(catalog, name)
    const isHomeless = named.every(({ home, body }) => home === null && !body.IsShared)
    if (kind === 'kept' && isHomeless && hasBackups(view, { id: named[0]?.id ?? null, name })) {
      throw notAsWhole(stack, `volume ${name} has backups, but no home`)
    }
  }
}

const notAsWhole = (stack: string, why: string): ApiError =>
  conflict(
    `stack ${stack} cannot be restored as a whole`,
    why,
    `stop its services with \`meshctl service stop\`, run \`meshctl volume restore\` for each volume of \`meshctl backup ls ${stack}\`, and start the services again`,
  )
