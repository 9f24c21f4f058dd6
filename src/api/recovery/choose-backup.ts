// Finds the backup that a restore uses. A worker can add snapshots, so one that the catalog does not list is
// chosen only by its id, or after a recovery, when the list is older than the volume's last backups.
import * as z from 'zod'
import { isFault, quote } from '#mesh/base/mesh-error.ts'
import { completenessOn } from '#model/backup/complete-runs.ts'
import { accessTo } from '#model/backup/planning/grants.ts'
import {
  epochFolder,
  epochOfFolder,
  folderOf,
  foldersOf,
  isShrunken,
  repositoriesOf,
  sourceVolumeIdOf,
  unrestorableOf,
} from '#model/backup/repository.ts'
import type { Backup, BackupRepository } from '#model/backup/repository.ts'
import { snapshotOf, unlistedBackups, type TargetSnapshot } from '#model/backup/retention.ts'
import { describeShrinkage, withSizeCheck } from '#model/backup/size-check.ts'
import { backupTargetByName } from '#model/backup/target.ts'
import { formatRfc3339, parseRfc3339 } from '#model/formats/rfc3339.ts'
import { humanBytes } from '#model/formats/units.ts'
import { isPresent, presenceOf, type ClusterView } from '#model/observed.ts'
import type { BackupFilter, ChosenBackup } from '#model/responses/recovery.ts'
import { hasDumpsBeside, repositoriesFor } from '#model/volumes/copies.ts'
import { atFlag } from '#model/volumes/stack-backups.ts'
import { volumeById } from '#model/volumes/volume.ts'
import { dataRemedies, wordRemedy } from '#model/remedies.ts'
import {
  formatNodeError,
  readNodeError,
  showNodeError,
  toNodeError,
  type NodeError,
} from '#model/node-errors.ts'
import { deadline } from '#platform/runtime/deadline.ts'
import { repositoryPassword } from '#node/backup/repository.ts'
import type { ApiContext } from '../server/api-context.ts'
import { conflict, missing, notFound, unavailable } from '../server/api-error.ts'

/**
 * The volume whose backups are searched. `id` is null if the catalog has no such volume, as after
 * its removal.
 */
export interface BackupOwner {
  readonly id: string | null
  readonly name: string
}

/** What a backup is searched for. */
export interface BackupQuery extends BackupFilter {
  readonly isDump?: true
  /** The stack that is restored as a whole, for which no id can select a backup. */
  readonly stack?: string | undefined
}

/** The schema of a snapshot's id. */
export const snapshotId = z.string().regex(/^[\da-f]{8,64}$/)

/** The schema of `BackupFilter.At`. */
export const timeOrId = z
  .string()
  .refine(
    (text) => parseRfc3339(text) !== null || snapshotId.safeParse(text).success,
    'must be an RFC 3339 time or the id of a backup',
  )

const listTimeoutMs = 45_000
/**
 * Maximum number of unlisted backups of a recovered folder whose size is measured. The state is
 * saved on the same schedule as most volumes, so it lacks few of their backups.
 */
const maxMeasuredBackups = 3

/**
 * Whether a backup fits `--at`: it has that id, or was taken no later than that time. Listings show
 * whole seconds, so a time includes the backups of its second.
 */
export function matchesAt({ ID, AtMs }: Backup, at: string | undefined): boolean {
  if (at === undefined) return true
  const limitMs = parseRfc3339(at)
  if (limitMs === null) return at.startsWith(ID)
  return limitMs % 1000 === 0 ? AtMs < limitMs + 1000 : AtMs <= limitMs
}

interface Listing {
  readonly repository: BackupRepository
  /** The listed backups that the target has or may have, the last one taken first. */
  readonly backups: readonly Backup[]
  readonly unlisted: readonly Backup[]
  /** The folders that could not be read, with the reason. */
  readonly errors: ReadonlyMap<string, NodeError>
  /** The ids of the snapshots that exist and could not be read, with the reason. */
  readonly unreadable: ReadonlyMap<string, string>
}

async function list(
  context: ApiContext,
  { catalog, observed }: ClusterView,
  repository: BackupRepository,
): Promise<Listing> {
  const errors = new Map<string, NodeError>()
  const unreadable = new Map<string, string>()
  const onUnreadable = (id: string, reason: string): void => void unreadable.set(id, reason)
  const target = backupTargetByName(catalog, repository.Target)
  if (target === undefined) return { repository, backups: [], unlisted: [], errors, unreadable }

  const isDown = target.StoreNode && !isPresent(presenceOf(observed, target.StoreNode))
  const epoch = volumeById(catalog, sourceVolumeIdOf(repository))?.epoch ?? 1
  const used = foldersOf(repository)
  const { RecoveredFolders: recovered = [] } = repository
  const snapshots: TargetSnapshot[] = []
  const sizes = new Map<string, number>()
  using limit = deadline(context.deps.clock, listTimeoutMs)

  for (const folder of new Set([...used, ...recovered, epochFolder(repository.Name, epoch)])) {
    const access = accessTo(catalog, target, folder, repositoryPassword)
    try {
      if (isDown) throw new Error('its node is down')
      const restic = context.deps.openRepository(access, limit.signal)
      const listed = (await restic.snapshots({ onUnreadable })).map((it) => ({ ...it, folder }))
      for (const snapshot of listed) snapshots.push(snapshot)
      if (!recovered.includes(folder)) continue
      for (const found of unlistedBackups(repository, listed).slice(0, maxMeasuredBackups)) {
        const Bytes = await restic.sizeOf(found.ID).catch(() => undefined)
        if (Bytes !== undefined) sizes.set(found.ID, Bytes)
      }
    } catch (error) {
      const isUnused = !used.includes(folder) && isFault(error, 'backup/no-repository')
      if (!isUnused) errors.set(folder, toNodeError(error))
    }
  }

  const backups = repository.Backups.filter(
    (it) => errors.has(folderOf(repository, it)) || snapshotOf(repository, it, snapshots),
  )
  // The lost cluster's verdict on the size of its last backups is lost with it.
  const unlisted = unlistedBackups(repository, snapshots).map((it) => {
    const Bytes = sizes.get(it.ID)
    const earlier = repository.Backups.filter(({ AtMs }) => AtMs < it.AtMs)
    return Bytes === undefined ? it : withSizeCheck({ ...it, Bytes }, earlier, repository.Labels)
  })
  return { repository, backups, unlisted, errors, unreadable }
}

/** Whether a snapshot that the catalog does not list may be chosen without its id. */
const isRecovered = (repository: BackupRepository, backup: Backup): boolean =>
  repository.RecoveredFolders?.includes(folderOf(repository, backup)) === true

/**
 * Returns the newest matching backup that may be used, and a newer snapshot that may not. The backup is a
 * shrunken one only if no other matches.
 */
function pick(
  { repository, backups, unlisted }: Listing,
  matches: (backup: Backup) => boolean,
  isById: boolean,
): { readonly backup: Backup | undefined; readonly passedOver: Backup | undefined } {
  const listed = firstGood(backups.filter(matches))
  // The order in the catalog does not depend on a clock.
  const newer = unlisted.filter((it) => matches(it) && it.AtMs > (listed?.AtMs ?? -1))
  const isUsable = (it: Backup): boolean => isById || isRecovered(repository, it)
  const backup = firstGood([...newer.filter(isUsable), ...(listed ? [listed] : [])])
  return { backup, passedOver: newer.find((it) => !isUsable(it)) }
}

/** Whether a query takes only a complete run. The time or the id of one volume's backup selects any. */
const takesCompleteRun = ({ At, isDump, stack }: BackupQuery): boolean =>
  !isDump && (At === undefined || (stack !== undefined && parseRfc3339(At) !== null))

/** Lists the repositories with the dumps beside a volume's files, if a query is for a dump. */
function dumpsBesideOf(
  { catalog }: ClusterView,
  { id }: BackupOwner,
  { isDump }: BackupQuery,
): BackupRepository[] {
  const volume = isDump && volumeById(catalog, id ?? '')
  return volume ? repositoriesOf(catalog).filter((it) => hasDumpsBeside(it, volume)) : []
}

/**
 * Lists the matching backups that are newer than the newest complete run, and belong to none. After a recovery, those
 * include the snapshots that the saved state does not name. Without any complete run, there are none.
 */
function backupsAfterCompleteRun(
  { catalog }: ClusterView,
  listings: readonly Listing[],
  matches: (backup: Backup) => boolean,
): Backup[] {
  const judged = listings.flatMap(({ repository, backups, unlisted }) => {
    const isComplete = completenessOn(catalog, repository.Target)
    const recovered = unlisted.filter((it) => isRecovered(repository, it) && !it.IsDump)
    // A volume that had runs of its own may have a newer backup than the state knows.
    const hasOwnRuns = repository.Backups[0]?.Run === undefined
    return [
      ...backups.map((backup) => ({ backup, isComplete: isComplete(backup) })),
      ...recovered.map((backup) => ({ backup, isComplete: hasOwnRuns })),
    ].filter(({ backup }) => matches(backup))
  })

  const times = judged.flatMap(({ backup, isComplete }) => (isComplete ? backup.AtMs : []))
  if (times.length === 0) return []
  const newestMs = Math.max(...times)
  return judged.flatMap(({ backup }) => (backup.AtMs > newestMs ? backup : []))
}

/** Returns a warning that names the newest backup of an incomplete run, if that has other data than the chosen one. */
function explainIncompleteRun(
  { name }: BackupOwner,
  chosen: Backup,
  later: ReadonlySet<Backup>,
): string[] {
  const [newest] = [...later].toSorted((left, right) => right.AtMs - left.AtMs)
  if (newest === undefined || newest.AtMs <= chosen.AtMs || newest.ID === chosen.ID) return []
  return [
    `${name} has a newer backup of ${formatRfc3339(newest.AtMs)}, but that run is not complete; \`meshctl volume restore ${name} --at ${newest.ID}\` takes it`,
  ]
}

const firstGood = (backups: readonly Backup[]): Backup | undefined =>
  backups.find((it) => !isShrunken(it)) ?? backups[0]

/**
 * Returns warnings about the backups that are newer than the chosen backup. For each reason to pass
 * a backup over, it names the newest.
 */
function explainNewer(
  chosen: Backup,
  listings: readonly Listing[],
  { At, isDump }: { readonly At: string | undefined; readonly isDump: boolean },
): string[] {
  const newer = listings.flatMap(({ repository, backups, unlisted, unreadable }) =>
    [...repository.Backups, ...unlisted.filter((it) => isRecovered(repository, it))]
      .filter((it) => it.AtMs > chosen.AtMs && matchesAt(it, At))
      .map((it) => {
        const subject = `backup ${it.ID} of ${formatRfc3339(it.AtMs)} on ${repository.Target}`
        if (unreadable.has(it.ID)) {
          const text = `${subject} is newer, but cannot be read: ${unreadable.get(it.ID)}`
          return { it, reason: 'unreadable', text }
        }
        if (!backups.includes(it) && !unlisted.includes(it)) {
          return { it, reason: 'missing', text: `${subject} is newer, but the target lacks it` }
        }
        if (isDump && !it.IsDump) {
          const text = `${subject} is newer, and has the files, because the service had no task then`
          return { it, reason: 'files', text }
        }
        const text = `${subject} is newer, but has only ${describeShrinkage(it)}; --at ${it.ID} selects it`
        return { it, reason: isShrunken(it) ? 'shrunken' : null, text }
      }),
  )

  const sorted = newer
    .filter(({ reason }) => reason !== null)
    .toSorted((a, b) => b.it.AtMs - a.it.AtMs)
  return [...Map.groupBy(sorted, ({ reason }) => reason).values()].flatMap(
    ([first]) => first?.text ?? [],
  )
}

/** Returns a warning if this backup failed its trial restore, or may share data with one that did. */
function doubtAbout(backup: Backup, { repository, backups }: Listing): string | undefined {
  const failed = unrestorableOf(repository)
  if (failed === undefined || backup.AtMs < failed.AtMs) return undefined
  const subject = backup.ID === failed.ID ? 'this backup' : `the earlier backup ${failed.ID}`
  const why = quote(repository.Outcomes.verify?.Error ?? '')
  const verified = backups.find((it) => it.VerifiedAtMs !== undefined && it.ID !== failed.ID)
  const remedy =
    verified && `. The last verified backup is that of --at ${formatRfc3339(verified.AtMs)}`
  return `${subject} of ${repository.Volume?.Name} failed its trial restore: ${why}${remedy ?? ''}`
}

/**
 * Returns why a snapshot that the catalog does not list cannot be read, for the first such
 * snapshot. It applies only after a recovery, when that snapshot may be the newest backup.
 */
const unreadableRecoveredOf = ({ repository, unreadable }: Listing): string[] =>
  [...(repository.RecoveredFolders ? unreadable : [])]
    .flatMap(([id, reason]) => (repository.Backups.some(({ ID }) => ID === id) ? [] : reason))
    .slice(0, 1)

/**
 * Returns a warning if the chosen backup is much smaller than a backup of an earlier volume of the
 * same name. A volume that was removed and created again soon has a backup of its own, which no
 * size check has compared with the earlier volume's backups.
 *
 * @throws ApiError 409 if the request names no time, and the later volume has only empty backups.
 */
function compareWithEarlierVolume(
  { repository, backup }: { readonly repository: BackupRepository; readonly backup: Backup },
  picks: readonly { readonly repository: BackupRepository; readonly backup: Backup | undefined }[],
  { At, stack }: BackupQuery,
): string[] {
  if (backup.Bytes === undefined || isShrunken(backup)) return []
  const [larger] = picks
    .flatMap((it) => (it.repository.Volume?.ID === repository.Volume?.ID ? [] : (it.backup ?? [])))
    .filter((it) => isShrunken(withSizeCheck(backup, [it])))
    .toSorted((left, right) => right.AtMs - left.AtMs)
  if (larger === undefined) return []
  const name = repository.Volume?.Name
  const fact = `an earlier volume ${name} has a backup of ${humanBytes(larger.Bytes ?? 0)}, taken at ${formatRfc3339(larger.AtMs)}`
  if (At !== undefined || repository.Backups.some(({ Bytes }) => Bytes !== 0)) {
    return [stack === undefined ? `${fact}; --at ${larger.ID} selects it` : fact]
  }
  throw conflict(
    `the backup of volume ${name} is empty`,
    fact,
    stack === undefined
      ? `\`meshctl volume restore ${name} --at ${larger.ID}\` takes that one, and --at ${backup.ID} the empty one`
      : `${atFlag(larger.AtMs)} returns stack ${stack} to that time, and --at 0s to its newest backups`,
  )
}

/** Returns the hint for a query that no backup matches. It offers an empty start only if there is no backup. */
function adviseWithoutMatch(
  name: string,
  backups: readonly Backup[],
  { isDump, stack, Target }: BackupQuery,
): string {
  const listing = `\`meshctl backup ls ${stack ?? name}\` lists the backups`
  const times = backups.filter((it) => !isDump || it.IsDump).map(({ AtMs }) => AtMs)
  if (times.length > 0) return `${atFlag(Math.min(...times))} selects the oldest; ${listing}`
  if (isDump) return `only a service with mesh.backup.dump has dumps; ${listing}`
  if (stack !== undefined || Target !== undefined) return listing
  return `\`meshctl backup run ${name}\` takes a first backup. If the data is lost, \`meshctl volume inspect ${name}\` lists its copies, for --from; if it has none, \`meshctl volume restore ${name} --empty\` starts without data`
}

/**
 * Chooses the newest matching backup. It prefers the volume's own to that of an earlier volume of its
 * name, then one that is not shrunken, then a target that responds, and then one whose last trial restore did not fail.
 *
 * @throws ApiError 404 if there is none, 409 if an empty one would hide that of an earlier volume, or 503 if that is not known.
 */
export async function chooseBackup(
  context: ApiContext,
  view: ClusterView,
  owner: BackupOwner,
  query: BackupQuery,
): Promise<{
  readonly backup: ChosenBackup
  readonly warnings: readonly string[]
  /** Why the target could not confirm that it has the backup. */
  readonly readError: NodeError | undefined
}> {
  const { At, Target, isDump } = query
  if (Target !== undefined && !backupTargetByName(view.catalog, Target)) {
    throw notFound('backup target', Target)
  }

  const beside = dumpsBesideOf(view, owner, query)
  const repositories = [...repositoriesFor(view, owner), ...beside].filter(
    (it) => (Target ?? it.Target) === it.Target,
  )
  const listings: Listing[] = []
  for (const repository of repositories) listings.push(await list(context, view, repository))
  const matches = (it: Backup): boolean => matchesAt(it, At) && (!isDump || it.IsDump === true)
  const isById = At !== undefined && parseRfc3339(At) === null
  const judged = takesCompleteRun(query) ? listings : []
  const byVolume = [...Map.groupBy(judged, ({ repository }) => repository.Volume?.ID).values()]
  // Each target is also judged alone, because the one that has a run in full may be lost.
  const sets = [...byVolume, ...judged.map((it) => [it])]
  const later = new Set(sets.flatMap((it) => backupsAfterCompleteRun(view, it, matches)))
  const isChoosable = (it: Backup): boolean => matches(it) && !later.has(it)
  const picks = listings.map((listing) => ({ ...listing, ...pick(listing, isChoosable, isById) }))

  const [best] = picks
    .flatMap(({ backup, ...listing }) => {
      if (backup === undefined) return []
      const { repository, errors } = listing
      const doubt = doubtAbout(backup, listing)
      const isOwn = repository.Volume?.ID === owner.id || beside.includes(repository)
      const rank =
        (isOwn ? 0 : 8) +
        (isShrunken(backup) ? 4 : 0) +
        (errors.has(folderOf(repository, backup)) ? 2 : 0) +
        (doubt ? 1 : 0)
      return { repository, backup, doubt, rank, errors }
    })
    .toSorted((a, b) => a.rank - b.rank || b.backup.AtMs - a.backup.AtMs)

  const warnings = picks.flatMap(({ repository: { Target: on }, errors, passedOver }) => [
    ...new Set(
      [...errors.values()].map(
        (error) => `cannot read the backups on ${on}: ${formatNodeError(error)}`,
      ),
    ),
    ...(passedOver
      ? [
          `${on} has a snapshot of ${formatRfc3339(passedOver.AtMs)} that this cluster has not recorded as a backup of ${owner.name}; if you trust it, --at ${passedOver.ID} selects it`,
        ]
      : []),
  ])
  const unknown = listings.flatMap(unreadableRecoveredOf)
  warnings.push(
    ...unknown.map((reason) => `a snapshot that may be newer cannot be read: ${reason}`),
  )

  // Without a match, tell a target that cannot be read from a backup that does not exist.
  if (best === undefined) {
    const [unread] = listings
      .flatMap(({ repository, errors, unreadable }) => [
        ...errors.values(),
        ...repository.Backups.filter(matches)
          .flatMap(({ ID }) => unreadable.get(ID) ?? [])
          .map((text): NodeError => ({ text })),
      ])
      .concat(unknown.map((text) => ({ text })))
    if (unread !== undefined) {
      const { why, hint } = readNodeError(unread.text, unread.remedy ?? dataRemedies.seeDoctor)
      throw unavailable(`cannot read the backups of ${owner.name}`, why, hint)
    }
    const lacking = repositories.find(({ Backups }) => Backups.some(matches))
    if (lacking !== undefined) {
      const why = `they are listed, but target ${lacking.Target} does not have them now`
      throw unavailable(
        `cannot find the backups of ${owner.name}`,
        why,
        wordRemedy(dataRemedies.mountTarget),
      )
    }
    const existing = listings.flatMap(({ backups }) => backups)
    const hasAny = At !== undefined && existing.length > 0
    throw missing(
      `volume ${owner.name} has no ${isDump ? 'dump' : 'backup'}${hasAny ? ` that matches ${At}` : ''}`,
      warnings[0],
      adviseWithoutMatch(owner.name, existing, query),
    )
  }

  const { repository, backup, doubt } = best
  // After a recovery, only the folder itself tells whether it has a newer backup. A silence must not decide that.
  const firstEpoch = epochOfFolder(folderOf(repository, backup))
  const [hidden, error] =
    [...best.errors].find(
      ([it]) => repository.RecoveredFolders?.includes(it) && epochOfFolder(it) >= firstEpoch,
    ) ?? []
  if (hidden !== undefined && !isById) {
    throw unavailable(
      `cannot read the folder ${hidden}, which may have the newest backup of ${owner.name}`,
      error && showNodeError(error.text, error.remedy),
      `repeat the command; \`meshctl volume restore ${owner.name} --at ${backup.ID}\` takes the backup of ${formatRfc3339(backup.AtMs)}`,
    )
  }

  if (!isById && beside.length === 0) warnings.push(...compareWithEarlierVolume(best, picks, query))
  warnings.push(...explainIncompleteRun(owner, backup, later))
  if (doubt !== undefined) warnings.push(doubt)
  if (isShrunken(backup)) warnings.push(`backup ${backup.ID} has only ${describeShrinkage(backup)}`)
  warnings.push(...explainNewer(backup, listings, { At, isDump: isDump === true }))
  if (!repository.Backups.includes(backup)) {
    warnings.push(
      `no manager has a record of backup ${backup.ID}, so its time and content are as its node stated them`,
    )
  }
  if (
    owner.id !== null &&
    !(repository.Mount ?? repository.DumpOf) &&
    repository.Volume?.ID !== owner.id
  ) {
    warnings.push(`the backup is that of an earlier volume ${owner.name}, which was removed`)
  }

  return {
    backup: {
      Volume: owner.name,
      Target: repository.Target,
      Repository: folderOf(repository, backup),
      Snapshot: backup.ID,
      TakenAt: formatRfc3339(backup.AtMs),
      IsVerified: backup.VerifiedAtMs !== undefined && doubt === undefined,
      IsDump: backup.IsDump === true,
      ...(backup.Bytes !== undefined && { Bytes: backup.Bytes }),
    },
    warnings,
    readError: best.errors.get(folderOf(repository, backup)),
  }
}
