// Returns this node's volumes to their copies in a restore point. A rollback only goes forward.
//
// A plain volume gets its copy by a rename, unless that would give tasks a file that another copy shares.
// Any other is copied to `outgoing`, which becomes the data that is set aside, and its changes are reverted.
import { mkdir, rename } from 'node:fs/promises'
import { join } from 'node:path'
import { describeFault } from '#mesh/base/mesh-error.ts'
import { toNodeError } from '#model/node-errors.ts'
import { dataRemedies } from '#model/remedies.ts'
import type { CopiedVolume, RestorePoint } from '#model/volumes/restore-point.ts'
import { volumeById } from '#model/volumes/volume.ts'
import type { VolumeUser } from '../containers/engine-volumes.ts'
import { createListFolder, TreeScan } from '../copy/changed-files.ts'
import { runCommands } from '../copy/commands.ts'
import { copyFault, diskUsage, removeTree, syncFileSystems } from '../copy/programs.ts'
import { walkTrees } from '../copy/tree-walk.ts'
import { forAll, isUnchanged } from '../data/consistent-copy.ts'
import { findRemainingUser, foreignUsersOf } from '../data/foreign-users.ts'
import { usersOfPlaces, type Place } from '../data/place.ts'
import { dataFolderOf } from '../volumes/project-folder.ts'
import {
  keepingCommands,
  replaceByRename,
  requireReplaceable,
  revertChanges,
} from '../data/replace.ts'
import type { ChangedPlace } from '../data/replace.ts'
import { findSavedCopy, pointsOf, readBaseline, writeCopyState } from '../data/saved-copies.ts'
import { savedCopiesRoot, type SavedCopy } from '../data/saved-copies.ts'
import {
  exists,
  readMarkerFile,
  syncFolder,
  volumePaths,
  writeMarkerFile,
} from '../volumes/volume-files.ts'
import { retainedIdsOf, openCopiedVolume, type StepContext } from './step-context.ts'

/** A volume, and the copy to which it returns. */
interface Return {
  readonly place: Place
  readonly saved: SavedCopy
}

/** A volume whose changes are reverted. */
type Reversal = Return & ChangedPlace & { readonly isUnchanged: boolean }

/** Most files with several links that are counted in a copy. With more, it counts as shared. */
const maxLinkedFiles = 500_000

const roomRemedies = [dataRemedies.freeSpace, dataRemedies.freeSpaceOrMoveFiles]

const outgoingOf = ({ directory }: SavedCopy): string => join(directory, 'outgoing')

const copiesRootOf = ({ place }: Return): string => savedCopiesRoot(place.paths)

const lostCopy = ({ name }: Place): Error =>
  copyFault(`the copy of volume ${name} is no longer there`)

/** The failure of a rollback that would have room if its volumes had no other restore point. */
export class CrowdedRollbackError extends Error {}

/**
 * Finds what would end a rollback. It changes nothing, and tasks may still run.
 *
 * @throws MeshError `volume/copy-failed`, or CrowdedRollbackError.
 */
export async function checkRollback(
  point: RestorePoint,
  volumes: readonly CopiedVolume[],
  context: StepContext,
): Promise<{ readonly returns: Return[]; readonly reversals: Reversal[] }> {
  const { catalog, signal } = context
  const returns: Return[] = []
  await forAll(volumes, async (volume) => {
    const place = await openCopiedVolume(volume, context, {})
    const saved = await findSavedCopy(place.paths, point.Id)
    if (saved === undefined || !(await exists(saved.data))) throw lostCopy(place)
    returns.push({ place, saved })
  })

  const views = point.Volumes.flatMap(({ ID }) => volumeById(catalog(), ID) ?? [])
  const foreignUsers = foreignUsersOf(await usersOfReturns(returns, context), views, catalog())
  refuseWriter(writerAmong(foreignUsers))

  const others = retainedIdsOf(catalog()).difference(new Set([point.Id]))
  const unshared = returns.filter(({ saved }) => others.isDisjointFrom(new Set(pointsOf(saved))))
  const renamed = await findRenamable(unshared, ({ saved }) => saved.data, signal)
  const reversals = await scanAll(
    returns.filter((it) => !renamed.includes(it)),
    context,
  )
  await requireReversible(reversals, 0, signal).catch(async (error: unknown) => {
    const { text, remedy } = toNodeError(error)
    const lacksRoom = roomRemedies.some(({ code }) => code === remedy?.code)
    throw lacksRoom && (await wouldFitAlone(reversals, signal))
      ? new CrowdedRollbackError(text)
      : error
  })
  return { returns, reversals }
}

const usersOfReturns = (returns: readonly Return[], { engine }: StepContext) =>
  usersOfPlaces(
    engine.volumes,
    returns.map(({ place }) => place),
  )

const writerAmong = (users: readonly VolumeUser[]): VolumeUser | undefined =>
  users.find(({ isWriter }) => isWriter)

function refuseWriter(writer: VolumeUser | undefined): void {
  if (writer !== undefined) throw copyFault(`container ${writer.name} writes to it`)
}

/** @param freedBytes - Space that counts as free. The changes of all volumes are set aside on one disk. */
async function requireReversible(
  reversals: readonly Reversal[],
  freedBytes: number,
  signal: AbortSignal,
): Promise<void> {
  const changed = reversals.filter((it) => !it.isUnchanged)
  const changedBytes = changed.reduce((sum, { scan }) => sum + scan.changedBytes, 0)
  const room = { asideBytes: Math.max(0, changedBytes - freedBytes), mayUseReserve: true }
  await forAll(changed, ({ place, copy }) => requireReplaceable(place, copy, signal, room))
}

/** Whether the volumes could return if their other copies were removed. Those must not go for nothing. */
async function wouldFitAlone(
  reversals: readonly Reversal[],
  signal: AbortSignal,
): Promise<boolean> {
  const changed = reversals.filter((it) => !it.isUnchanged)
  let freedBytes = 0
  for (const it of changed) {
    freedBytes += (await diskUsage(copiesRootOf(it), signal)) - (await diskUsage(it.copy, signal))
  }

  const renamed = await findRenamable(changed, copiesRootOf, signal)
  const rest = changed.filter((it) => !renamed.includes(it))
  return requireReversible(rest, freedBytes, signal).then(
    () => true,
    () => false,
  )
}

/** Lists the plain volumes whose folder `rootOf` shares no file with another folder. */
async function findRenamable(
  returns: readonly Return[],
  rootOf: (it: Return) => string,
  signal: AbortSignal,
): Promise<Return[]> {
  const trees = returns
    .filter(({ place }) => place.kind === 'plain')
    .map((it) => ({ it, root: rootOf(it), excluded: [], unseenLinks: new Map<string, number>() }))

  await walkTrees(trees, { signal, isLive: false }, ({ type, inode, links }, { unseenLinks }) => {
    if (type === 'd' || unseenLinks.size > maxLinkedFiles) return
    const unseen = (unseenLinks.get(inode) ?? links) - 1
    if (unseen === 0) unseenLinks.delete(inode)
    else unseenLinks.set(inode, unseen)
  })
  return trees.filter(({ unseenLinks }) => unseenLinks.size === 0).map(({ it }) => it)
}

/** Finds what has changed in each volume since its copy. */
async function scanAll(
  returns: readonly Return[],
  { clock, signal }: StepContext,
): Promise<Reversal[]> {
  const found = []
  for (const { place, saved } of returns) {
    const baseline = await readBaseline(saved, clock.nowMs())
    if (baseline === null) throw lostCopy(place)
    const scan = new TreeScan({ root: place.realPath, excluded: place.excluded }, baseline)
    found.push({ place, saved, scan, baseline })
  }

  await walkTrees(
    found.map(({ scan }) => scan),
    { signal, isLive: true },
    (entry, scan) => scan.add(entry),
  )
  return found.map(({ baseline, ...it }) => ({
    ...it,
    copy: it.saved.data,
    sinceMs: baseline.sinceMs,
    isUnchanged: isUnchanged(it.scan, baseline),
  }))
}

/**
 * Does all of a rollback that can fail, and changes no live file. Nothing may write to the volumes from here on.
 *
 * @throws MeshError `volume/copy-failed`.
 */
export async function prepareRollback(
  point: RestorePoint,
  volumes: readonly CopiedVolume[],
  context: StepContext,
): Promise<void> {
  const { engine, signal } = context
  const dataRoot = await engine.volumes.dataRoot()
  // What an earlier attempt has left takes room, and shares files with the copy.
  await forAll(volumes, async ({ Name }) => {
    const saved = await findSavedCopy(volumePaths(dataRoot, Name), point.Id)
    if (saved !== undefined) await removeTree(outgoingOf(saved), signal)
  })

  const { returns, reversals } = await checkRollback(point, volumes, context)
  const findWriter = () => usersOfReturns(returns, context).then(writerAmong)
  refuseWriter(await findRemainingUser(findWriter, context))

  await using lists = await createListFolder()
  const commands = []
  for (const reversal of reversals) {
    await mkdir(outgoingOf(reversal.saved))
    commands.push(...(await keepingCommands(reversal, outgoingOf(reversal.saved), lists)))
  }
  await runCommands(commands, { signal })
  await syncFileSystems(
    returns.map(({ saved }) => saved.directory),
    signal,
  )
}

/** A volume that is not back at its restore point. */
export interface InstallFailure {
  readonly volume: CopiedVolume
  readonly reason: string
}

/**
 * Sets the present data of each volume aside, and puts the copy in its place. It can be repeated after a crash
 * at any point. A volume fails alone.
 */
export async function installRollback(
  point: RestorePoint,
  volumes: readonly CopiedVolume[],
  context: StepContext,
): Promise<InstallFailure[]> {
  const failures: InstallFailure[] = []
  await forAll(volumes, (volume) =>
    install(point, volume, context).catch((error: unknown) =>
      failures.push({ volume, reason: describeFault(error) }),
    ),
  )
  return failures
}

async function install(
  point: RestorePoint,
  volume: CopiedVolume,
  context: StepContext,
): Promise<void> {
  const setAsideAs = point.Rollback?.Folder ?? ''
  const place = await openCopiedVolume(volume, context, { setAsideAs })
  const { paths } = place
  const saved = await findSavedCopy(paths, point.Id)
  if (saved === undefined) throw lostCopy(place)
  const aside = join(paths.directory, setAsideAs)
  if (saved.state.installedFor === point.Id && (await exists(aside))) return

  if (await exists(outgoingOf(saved))) {
    await rename(outgoingOf(saved), aside)
    await syncFolder(paths.directory)
  }

  const [isSetAside, hasCopy, hasData] = await Promise.all(
    [aside, saved.data, place.kind === 'plain' ? await dataFolderOf(paths) : place.path].map(
      exists,
    ),
  )
  if (isSetAside && hasCopy && hasData) {
    const [reversal] = await scanAll([{ place, saved }], context)
    if (reversal?.isUnchanged === false) await revertChanges(reversal, context.signal)
  } else if (place.kind !== 'plain' || !(isSetAside || hasCopy)) throw lostCopy(place)
  else if (hasCopy) await replaceByRename(paths, saved.data, aside)

  // The marker names the folder that had the data, and an empty folder in its place would be a fault.
  const file = await readMarkerFile(paths)
  if (file !== null) {
    const marker = { id: volume.ID, epoch: file.marker.epoch || volume.Epoch }
    await writeMarkerFile(paths, { marker, secret: file.secret })
  }
  await writeCopyState(saved, { ...saved.state, installedFor: point.Id })
}

/**
 * Keeps every task from a volume whose rollback has failed, until a later attempt or a restore replaces its data.
 *
 * @returns A sentence that says what the volume holds, and why.
 */
export async function blockVolume(
  { Rollback }: RestorePoint,
  { volume, reason }: InstallFailure,
  { engine }: StepContext,
): Promise<string> {
  const paths = volumePaths(await engine.volumes.dataRoot(), volume.Name)
  const file = await readMarkerFile(paths)
  if (file !== null) {
    await writeMarkerFile(paths, {
      ...file,
      marker: { ...file.marker, epoch: 0 },
      isUnconfirmed: true,
    })
  }

  const folder = Rollback?.Folder ?? ''
  const state = (await exists(join(paths.directory, folder)))
    ? `may be rolled back in part, and its data from before is in the copy ${folder}`
    : 'is not rolled back'
  return `volume ${volume.Name} ${state}: ${reason}`
}
