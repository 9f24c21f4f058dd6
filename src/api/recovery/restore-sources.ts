// Which copy each volume of a restore receives. The volumes of one task get copies of the same instant.
import type { NodeId } from '#mesh/base/ids.ts'
import { hasFolder } from '#model/backup/repository.ts'
import { listOf } from '#model/formats/words.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ChosenBackup, VolumeRestoreRequest } from '#model/responses/recovery.ts'
import {
  adviseEmptyStart,
  adviseRestore,
  describeCopy,
  fallbacksOf,
  isNewerThan,
} from '#model/volumes/advice.ts'
import { findCommonRun, readableBackups, sameRunMs } from '#model/volumes/common-run.ts'
import { listCopies, repositoriesFor, timeOf, type VolumeCopy } from '#model/volumes/copies.ts'
import { dataFolder, setAsideAtMs } from '#model/volumes/folders.ts'
import { findServiceWithPartner } from '#model/volumes/members.ts'
import type { VolumeView } from '#model/volumes/volume.ts'
import type { ApiContext } from '../server/api-context.ts'
import { ApiError, conflict, hasStatus, missing } from '../server/api-error.ts'
import { chooseBackup, snapshotId, type BackupQuery } from './choose-backup.ts'
import type { RestoreScope, RestoreSource } from './restore-scope.ts'

/** The copies that a restore takes, and what the operator should know about them. */
export interface ChosenSources {
  /** The copy that each volume receives, in the order of the scope's volumes. */
  readonly sources: readonly RestoreSource[]
  readonly warnings: string[]
}

/**
 * Largest gap between two set-aside copies that still count as being of the same time. A node sets
 * the volumes of a task aside one after the other, and may have to copy each.
 */
const sameSetAsideMs = 3_600_000

/**
 * Chooses the copies that a request names. By default those are the newest backups.
 *
 * @param isBackupWanted - A newer copy on a disk causes only a warning, even if the request names none.
 * @throws ApiError 404 if there is no such copy, or 409 if a volume of the task has none of that time.
 */
export async function chooseSources(
  context: ApiContext,
  view: ClusterView,
  { owners, leftOut, isRenamed, stack, together }: RestoreScope,
  wanted: VolumeRestoreRequest,
  isBackupWanted: boolean,
): Promise<ChosenSources> {
  const { From, Empty, Target, Confirmed } = wanted
  const [named] = owners
  const copy = From === undefined ? undefined : findDiskCopy(view, named, From)
  const At = From ?? wanted.At
  const hasChoice = Empty || (At ?? Target ?? Confirmed) !== undefined
  if (!hasChoice && !isBackupWanted && !isRenamed) {
    for (const owner of owners) rejectNewerCopy(view, owner)
  }

  const namedSources = (): RestoreSource[] | undefined => {
    if (Empty) return [{ kind: 'empty', owner: named }]
    if (copy !== undefined) return owners.map((owner) => diskSource(view, named, copy, owner))
    return Confirmed && owners.map((owner) => confirmedSource(view, owner, Confirmed))
  }
  const given = namedSources()
  const { sources, warnings }: ChosenSources = given
    ? { sources: given, warnings: [] }
    : await chooseBackups(context, view, owners, { At, Target, stack, together })

  if (!isRenamed) {
    warnings.push(...sources.flatMap((source) => warnOfNewerCopy(view, source, stack)))
  }
  const isDatedByNode = copy !== undefined && copy.Kind !== 'live' && copy.Kind !== 'restore-point'
  if (isDatedByNode && (copy.Proof ?? 'unproven') === 'unproven') {
    warnings.push(`the time and the content of this copy are as ${copy.Node} states them`)
  }
  for (const { name, body } of isRenamed ? [] : owners) {
    for (const part of body.ExcludedParts ?? []) {
      warnings.push(
        `${name}/${part} is excluded from backups: it keeps its present files, and another node does not get them`,
      )
    }
  }
  if (leftOut.length > 0) {
    warnings.push(`the task also uses volume ${listOf(leftOut)}, which keeps its present data`)
  }
  return { sources, warnings: [...new Set(warnings)] }
}

/**
 * Finds the copy on a node's disk that `--from` names. Returns undefined for the id of a backup,
 * which a target may have even if the catalog does not list it.
 */
function findDiskCopy(view: ClusterView, volume: VolumeView, from: string): VolumeCopy | undefined {
  const copies = listCopies(view, volume, { hasRestorePoints: true }).filter(
    ({ Kind }) => Kind !== 'backup',
  )
  const copy = copies.find(
    ({ ID, NodeID, Folder }) => ID === from || (NodeID === from && Folder === dataFolder),
  )
  if (copy === undefined && snapshotId.safeParse(from).success) return undefined
  if (copy === undefined || (!copy.HasData && copy.Kind !== 'live')) {
    const others = copies.flatMap(({ ID, HasData }) => (HasData ? ID : []))
    throw missing(
      `volume ${volume.name} has no copy ${from}`,
      others.length === 0
        ? 'no node reports one; files that were copied by hand are noticed within 30 s'
        : `the nodes have ${listOf(others)}`,
      `\`meshctl volume inspect ${volume.name}\` lists the copies and the backups`,
    )
  }
  if (copy.Unavailable === '') return copy
  throw conflict(
    `cannot read ${describeCopy(copy)}`,
    copy.Unavailable,
    'bring that back, or choose another copy',
  )
}

/** Finds the copy of a volume that was left on the same node, at the same time, as the named one. */
function diskSource(
  view: ClusterView,
  named: VolumeView,
  chosen: VolumeCopy,
  owner: VolumeView,
): RestoreSource {
  if (owner === named) return { kind: 'copy', owner, copy: chosen }
  if (chosen.Kind === 'restore-point') {
    const copy = listCopies(view, owner, { hasRestorePoints: true }).find(
      ({ ID }) => ID === chosen.ID,
    )
    if (copy === undefined) throw withoutPartner(named, owner, 'is not in that restore point')
    return { kind: 'copy', owner, copy }
  }

  const nearest = (volume: VolumeView, { Folder }: VolumeCopy): VolumeCopy | undefined => {
    const gapOf = (copy: VolumeCopy): number =>
      Math.abs((setAsideAtMs(copy.Folder) ?? 0) - (setAsideAtMs(Folder) ?? 0))
    return listCopies(view, volume)
      .filter((copy) => copy.NodeID === chosen.NodeID && gapOf(copy) <= sameSetAsideMs)
      .sort((left, right) => gapOf(left) - gapOf(right))[0]
  }
  const copy = nearest(owner, chosen)
  // Otherwise it belongs to another restore or move.
  if (copy !== undefined && nearest(named, copy)?.ID === chosen.ID) {
    return { kind: 'copy', owner, copy }
  }
  if (hasNeverHadData(view, owner) || wasLeftEmpty(view, owner, chosen)) {
    return { kind: 'empty', owner }
  }
  throw withoutPartner(named, owner, `has no copy of that time on ${chosen.Node}`)
}

/** Whether a former home has the volume's own folder beside `chosen`, without data. That is no listed copy. */
function wasLeftEmpty(
  { observed }: ClusterView,
  { id, name }: VolumeView,
  chosen: VolumeCopy,
): boolean {
  const record = observed.volumes.get(chosen.NodeID as NodeId)?.get(name)
  if (chosen.Folder !== dataFolder || record?.marker?.id !== id) return false
  return !record.hasData && !record.isOtherFolder && !record.isUnconfirmed
}

const withoutPartner = (named: VolumeView, other: VolumeView, lack: string): ApiError =>
  conflict(
    `volume ${named.name} shares a task with volume ${other.name}, which ${lack}`,
    'the task would start on data of different times',
    `choose another copy, or add --only if ${other.name} may stay as it is`,
  )

/**
 * Whether a volume is known never to have held data. Without a `MarkerKey` or a backup, its home
 * may never have reported on it.
 */
function hasNeverHadData(view: ClusterView, volume: VolumeView): boolean {
  const { HasHadData, MarkerKey } = volume.body
  const copies = listCopies(view, volume).filter(({ Kind }) => Kind !== 'stray')
  const isSeenEmpty = MarkerKey !== undefined || copies.some(({ Kind }) => Kind === 'backup')
  return HasHadData !== true && isSeenEmpty && !copies.some(({ HasData }) => HasData)
}

async function chooseBackups(
  context: ApiContext,
  view: ClusterView,
  owners: RestoreScope['owners'],
  filter: BackupQuery,
): Promise<ChosenSources> {
  const [named, ...others] = owners
  const isById = snapshotId.safeParse(filter.At).success
  const backupsOf = (owner: VolumeView) => readableBackups(view, owner, filter.Target)

  const choose = async (volumes: readonly VolumeView[], At: string | undefined) => {
    const chosen: ChosenSources[] = []
    for (const owner of volumes) {
      chosen.push(await chooseOne(context, view, owners, owner, { ...filter, At }))
    }
    return merge(chosen)
  }

  const first = await choose([named], filter.At)
  const [namedAtMs = 0] = timesOf(first)
  const othersAt = isById ? endOfRun(namedAtMs) : filter.At
  const newest = merge([first, await choose(others, othersAt)])
  const times = timesOf(newest)
  const oldestMs = Math.min(...times)
  if (times.every((atMs) => atMs - oldestMs <= sameRunMs)) return newest

  // The newest backups are of different runs. Go back to the last run that has all the volumes.
  const names = listOf(owners.map(({ name }) => name))
  const [leading = [], ...partners] = newest.sources.flatMap(({ kind, owner }) =>
    kind === 'backup' ? [backupsOf(owner)] : [],
  )
  const [latestMs = 0] = times
  const candidates = leading.filter(({ AtMs }) => AtMs <= latestMs + sameRunMs)
  const commonMs = isById ? undefined : findCommonRun(candidates, partners)?.AtMs
  if (commonMs === undefined) {
    const late = newest.sources.find(
      (it) =>
        it.kind === 'backup' && Math.abs(Date.parse(it.backup.TakenAt) - namedAtMs) > sameRunMs,
    )
    throw withoutPartner(named, late?.owner ?? named, 'has no backup of the same time')
  }

  const common = await choose(owners, endOfRun(commonMs))
  common.warnings.push(
    `these are the last backups that were taken of ${names} together; --only takes a later one of a single volume`,
  )
  return common
}

const endOfRun = (atMs: number): string => formatRfc3339(atMs + sameRunMs)

const merge = (all: readonly ChosenSources[]): ChosenSources => ({
  sources: all.flatMap(({ sources }) => sources),
  warnings: all.flatMap(({ warnings }) => warnings),
})

const timesOf = ({ sources }: ChosenSources): number[] =>
  sources.flatMap((it) => (it.kind === 'backup' ? Date.parse(it.backup.TakenAt) : []))

async function chooseOne(
  context: ApiContext,
  view: ClusterView,
  owners: RestoreScope['owners'],
  owner: VolumeView,
  filter: BackupQuery,
): Promise<ChosenSources> {
  try {
    const id = owner.version === 0 ? null : owner.id
    const { warnings, ...found } = await chooseBackup(
      context,
      view,
      { id, name: owner.name },
      filter,
    )
    return { sources: [{ kind: 'backup', owner, ...found }], warnings: [...warnings] }
  } catch (error) {
    if (!hasStatus(error, 404)) throw error
    const isAccessory =
      hasNeverHadData(view, owner) && owners.some((it) => !hasNeverHadData(view, it))
    if (isAccessory && !snapshotId.safeParse(filter.At).success) {
      return { sources: [{ kind: 'empty', owner }], warnings: [] }
    }
    throw owner === owners[0]
      ? error
      : withoutPartner(owners[0], owner, 'has no backup of that time')
  }
}

/**
 * Finds the volume's backup among the backups that the client confirmed. It must be in a repository
 * of that volume, because the destination is given the repository's password.
 */
function confirmedSource(
  view: ClusterView,
  owner: VolumeView,
  confirmed: readonly ChosenBackup[],
): RestoreSource {
  const backup = confirmed.find(({ Target, Repository }) =>
    repositoriesFor(view, owner).some((it) => it.Target === Target && hasFolder(it, Repository)),
  )
  if (backup !== undefined) return { kind: 'backup', owner, backup }
  if (confirmed.length > 0 && hasNeverHadData(view, owner)) return { kind: 'empty', owner }
  throw conflict(`no backup of volume ${owner.name} was confirmed`, undefined, 'repeat the command')
}

/**
 * Refuses to restore a backup by default while the live copy is lost and a disk has a newer copy.
 * The operator must then choose.
 */
function rejectNewerCopy(view: ClusterView, volume: VolumeView): void {
  const copies = listCopies(view, volume)
  const [first] = copies
  if (first?.Kind === 'live' && first.Unavailable === '') return
  const [newest] = fallbacksOf(copies)
  if (newest === undefined || newest.Kind === 'backup') return
  throw conflict(
    `the newest copy of volume ${volume.name} is not a backup`,
    `it is ${describeCopy(newest)}`,
    `choose one: ${adviseRestore(view, volume)}`,
  )
}

function warnOfNewerCopy(view: ClusterView, source: RestoreSource, stack?: string): string[] {
  const { owner } = source
  const chosen = source.kind === 'copy' ? source.copy : undefined
  if (chosen?.Kind === 'live' || chosen?.Kind === 'current') return []
  const copyAtMs = chosen ? timeOf(chosen) : -1
  const atMs = source.kind === 'backup' ? Date.parse(source.backup.TakenAt) : copyAtMs
  const mayOfferBackup = source.kind !== 'backup' && !findServiceWithPartner(view, owner)
  const newer = fallbacksOf(listCopies(view, owner)).find(
    (it) => it.HasData && (it.Kind !== 'backup' || mayOfferBackup) && isNewerThan(it, atMs),
  )
  if (newer === undefined) return []
  const fact = `volume ${owner.name} has newer data in ${describeCopy(newer)}`
  if (stack === undefined) return [`${fact}, which --from ${newer.ID} takes`]
  return [
    `${fact}; a stack returns only to backups, so for such copies restore each volume by its name`,
  ]
}

/** Throws 409 for a dump, which cannot replace the files of a volume. */
export function rejectDump(view: ClusterView, source: RestoreSource): void {
  if (source.kind !== 'backup' || !source.backup.IsDump) return
  const { name } = source.owner
  const what = `the backup of volume ${name} is a dump`
  const service = findServiceWithPartner(view, source.owner)
  if (service !== undefined) {
    const why = `loading it would mix old data into the other replicas of ${service}`
    throw conflict(what, why, adviseRestore(view, source.owner))
  }
  throw conflict(
    what,
    'only the program that wrote it can load it',
    `first save it with \`meshctl backup dump ${name} > FILE\`; then start the service without data by ${adviseEmptyStart(view, source.owner)}, and load the file`,
  )
}
