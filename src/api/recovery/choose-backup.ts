// Finds the backup that a restore uses. A worker can add snapshots, so one that the catalog does not list is
// chosen only by its id, or after a recovery, when the list is older than the volume's last backups.
import * as z from 'zod'
import { epochOfFolder, folderOf, isShrunken, repositoriesOf } from '#model/backup/repository.ts'
import type { Backup, BackupRepository } from '#model/backup/repository.ts'
import { idRangeOfSnapshot, snapshotOf } from '#model/backup/retention.ts'
import { describeShrinkage, withSizeCheck, type ShrunkenRun } from '#model/backup/size-check.ts'
import { backupTargetByName } from '#model/backup/target.ts'
import { formatRfc3339, parseRfc3339 } from '#model/formats/rfc3339.ts'
import { humanBytes } from '#model/formats/units.ts'
import type { ClusterView } from '#model/observed.ts'
import type { BackupFilter, ChosenBackup } from '#model/responses/recovery.ts'
import { hasDumpsBeside, repositoriesFor } from '#model/volumes/copies.ts'
import { atFlag } from '#model/volumes/stack-backups.ts'
import { volumeById } from '#model/volumes/volume.ts'
import { dataRemedies, wordRemedy } from '#model/remedies.ts'
import {
  formatNodeError,
  readNodeError,
  showNodeError,
  type NodeError,
} from '#model/node-errors.ts'
import type { ApiContext } from '../server/api-context.ts'
import { conflict, missing, notFound, unavailable } from '../server/api-error.ts'
import { doubtAbout, isRecovered, type BackupListing } from './backup-listing.ts'
import {
  listOnce,
  listRuns,
  type CommandListings,
  type ListedRun,
  type RunMember,
} from './same-run.ts'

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
  /** Present if the other volumes of its runs are restored too, as with a stack, a node or a cluster. */
  readonly together?: CommandListings | undefined
}

/** A listing, with the run of each backup that was taken with other volumes. */
interface Listing extends BackupListing {
  readonly runs: ReadonlyMap<Backup, ListedRun>
}

/** The backup that one repository offers. */
interface Candidate extends Listing {
  readonly backup: Backup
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

/** Whether `--at` names this very backup, by its id or by its time. */
export function isNamedBy(
  { Snapshot, TakenAt }: Pick<ChosenBackup, 'Snapshot' | 'TakenAt'>,
  at: string | undefined,
): boolean {
  const AtMs = Date.parse(TakenAt)
  if (at === undefined || !matchesAt({ ID: Snapshot, AtMs }, at)) return false
  return AtMs >= (parseRfc3339(at) ?? 0)
}

/** Whether a backup stands alone, or belongs to a run that its target has in full. */
function isComplete({ repository, runs, unlisted }: Listing, backup: Backup): boolean {
  // A volume that had runs of its own may have a newer backup than the state of a lost cluster knows.
  const isUnlisted = unlisted.includes(backup)
  if (isUnlisted && repository.Backups[0]?.Run === undefined) return true
  return runs.get(backup)?.isComplete ?? !isUnlisted
}

/** Lists the backups by which one is judged: those of its run if they are restored together, or else itself. */
const judgedWith = (
  listing: Listing,
  backup: Backup,
  { together }: BackupQuery,
): readonly RunMember[] => (together && listing.runs.get(backup)?.members) ?? [{ backup, listing }]

/** Whether the target has answered for a backup, and for those that are restored with it. */
const isAnswered = (members: readonly RunMember[]): boolean =>
  members.every(({ backup, listing }) => !listing.errors.has(folderOf(listing.repository, backup)))

/** Narrows candidates to those that pass a test, unless none does. */
function preferring<T>(candidates: readonly T[], test: (candidate: T) => boolean): readonly T[] {
  const passing = candidates.filter(test)
  return passing.length > 0 ? passing : candidates
}

/** Whether a backup has all that is restored with it. */
const isWhole = (listing: Listing, backup: Backup, { together }: BackupQuery): boolean =>
  together === undefined || isComplete(listing, backup)

/** Whether a download passes over a dump for its size. It replaces no data, so it need not ask. */
const isSkippedDump = (backup: Backup, { isDump, At }: BackupQuery): boolean =>
  isDump === true &&
  isShrunken(backup) &&
  !isNamedBy({ Snapshot: backup.ID, TakenAt: formatRfc3339(backup.AtMs) }, At)

const isById = ({ At }: BackupQuery): boolean => At !== undefined && parseRfc3339(At) === null

/** Returns the newest matching backup that may be used, and a newer snapshot that may not. */
function pick(
  listing: Listing,
  matches: (backup: Backup) => boolean,
  query: BackupQuery,
): { readonly backup: Backup | undefined; readonly passedOver: Backup | undefined } {
  const { repository, backups, unlisted } = listing
  const firstGood = (some: readonly Backup[]): Backup | undefined =>
    preferring(some, (it) => isWhole(listing, it, query) && !isSkippedDump(it, query))[0]

  const listed = firstGood(backups.filter(matches))
  // The order in the catalog does not depend on a clock.
  const newer = unlisted.filter((it) => matches(it) && it.AtMs > (listed?.AtMs ?? -1))
  const isUsable = (it: Backup): boolean => isById(query) || isRecovered(repository, it)
  const backup = firstGood([...newer.filter(isUsable), ...(listed ? [listed] : [])])
  return { backup, passedOver: newer.find((it) => !isUsable(it)) }
}

/** Whether a query takes only a complete run. The time or the id of one volume's backup selects any. */
const takesCompleteRun = (query: BackupQuery): boolean =>
  !query.isDump && (query.At === undefined || (query.together !== undefined && !isById(query)))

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
  listings: readonly Listing[],
  matches: (backup: Backup) => boolean,
): Backup[] {
  const judged = listings.flatMap((listing) => {
    const { repository, backups, unlisted } = listing
    const recovered = unlisted.filter((it) => isRecovered(repository, it) && !it.IsDump)
    return [...backups, ...recovered].filter(matches).map((backup) => ({ listing, backup }))
  })

  const times = judged.flatMap((it) => (isComplete(it.listing, it.backup) ? it.backup.AtMs : []))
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

/** Describes the run of the chosen backup if it has a shrunken one, with the last run that has none. */
function shrunkenRunOf(
  chosen: Candidate,
  listings: readonly Listing[],
  query: BackupQuery,
): ShrunkenRun | undefined {
  const lossesOf = (listing: Listing, backup: Backup): string[] =>
    judgedWith(listing, backup, query)
      .filter((it) => isShrunken(it.backup))
      .map((it) => `${it.listing.repository.Volume?.Name} has only ${describeShrinkage(it.backup)}`)
  const Losses = lossesOf(chosen, chosen.backup)
  if (Losses.length === 0) return undefined

  const { AtMs } = chosen.backup
  const earlier = listings
    .filter(({ repository }) => repository.Volume?.ID === chosen.repository.Volume?.ID)
    .flatMap((listing) =>
      listing.backups.filter(
        (it) => it.AtMs < AtMs && isComplete(listing, it) && lossesOf(listing, it).length === 0,
      ),
    )
  const times = earlier.map((it) => it.AtMs)
  return { Losses, AtMs, ...(times.length > 0 && { EarlierAtMs: Math.max(...times) }) }
}

/**
 * Returns warnings about the backups that are newer than the chosen backup. For each reason to pass
 * a backup over, it names the newest.
 */
function explainNewer(chosen: Backup, listings: readonly Listing[], query: BackupQuery): string[] {
  const { At, isDump } = query
  const newer = listings.flatMap((listing) => {
    const { repository, backups, unlisted, unreadable } = listing
    return [...repository.Backups, ...unlisted.filter((it) => isRecovered(repository, it))]
      .filter((it) => it.AtMs > chosen.AtMs && matchesAt(it, At))
      .flatMap((it) => {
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
        if (!isSkippedDump(it, query)) return []
        const text = `${subject} is newer, but has only ${describeShrinkage(it)}; --at ${it.ID} selects it`
        return { it, reason: 'shrunken', text }
      })
  })

  const sorted = newer.toSorted((a, b) => b.it.AtMs - a.it.AtMs)
  return [...Map.groupBy(sorted, ({ reason }) => reason).values()].flatMap(
    ([first]) => first?.text ?? [],
  )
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
 * Chooses among the repositories' backups. It takes the newest, unless only an older one is the volume's own,
 * is of a complete run, is on a target that answers, or has not failed a trial restore.
 */
function chooseCandidate(
  candidates: readonly Candidate[],
  isOwn: (repository: BackupRepository) => boolean,
  query: BackupQuery,
): Candidate | undefined {
  const membersOf = (it: Candidate) => judgedWith(it, it.backup, query)
  const own = preferring(candidates, ({ repository }) => isOwn(repository))
  const whole = preferring(
    own,
    (it) => isWhole(it, it.backup, query) && !isSkippedDump(it.backup, query),
  )
  const answered = preferring(whole, (it) => isAnswered(membersOf(it)))
  const trusted = preferring(answered, (it) =>
    membersOf(it).every(({ backup, listing }) => doubtAbout(backup, listing) === undefined),
  )
  return trusted.toSorted((a, b) => b.backup.AtMs - a.backup.AtMs)[0]
}

/**
 * Chooses the newest of the matching backups that can be restored. Sizes decide nothing, because they cannot tell
 * an emptied database from an emptied queue.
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
  /** Present also if the query names that run. */
  readonly shrunkenRun: ShrunkenRun | undefined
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
  for (const repository of repositories) {
    const listing = await listOnce(context, view, repository, query.together)
    listings.push({ ...listing, runs: await listRuns(context, view, listing, query.together) })
  }
  const matches = (it: Backup): boolean => matchesAt(it, At) && (!isDump || it.IsDump === true)
  const judged = takesCompleteRun(query) ? listings : []
  const byVolume = [...Map.groupBy(judged, ({ repository }) => repository.Volume?.ID).values()]
  // Each target is also judged alone, because the one that has a run in full may be lost.
  const sets = [...byVolume, ...judged.map((it) => [it])]
  const later = new Set(sets.flatMap((it) => backupsAfterCompleteRun(it, matches)))
  const isChoosable = (it: Backup): boolean => matches(it) && !later.has(it)
  const picks = listings.map((listing) => ({ ...listing, ...pick(listing, isChoosable, query) }))

  const best = chooseCandidate(
    picks.flatMap(({ backup, ...listing }) => (backup ? { ...listing, backup } : [])),
    (it) => it.Volume?.ID === owner.id || beside.includes(it),
    query,
  )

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

  const { repository, backup } = best
  // After a recovery, only the folder itself tells whether it has a newer backup. A silence must not decide that.
  const firstEpoch = epochOfFolder(folderOf(repository, backup))
  const [hidden, error] =
    [...best.errors].find(
      ([it]) => repository.RecoveredFolders?.includes(it) && epochOfFolder(it) >= firstEpoch,
    ) ?? []
  if (hidden !== undefined && !isById(query)) {
    throw unavailable(
      `cannot read the folder ${hidden}, which may have the newest backup of ${owner.name}`,
      error && showNodeError(error.text, error.remedy),
      `repeat the command; \`meshctl volume restore ${owner.name} --at ${backup.ID}\` takes the backup of ${formatRfc3339(backup.AtMs)}`,
    )
  }

  const doubt = doubtAbout(backup, best)
  if (!isById(query) && beside.length === 0) {
    warnings.push(...compareWithEarlierVolume(best, picks, query))
  }
  warnings.push(...explainIncompleteRun(owner, backup, later))
  if (doubt !== undefined) warnings.push(doubt)
  if (isShrunken(backup)) warnings.push(`backup ${backup.ID} has only ${describeShrinkage(backup)}`)
  warnings.push(...explainNewer(backup, listings, query))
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

  const snapshot = snapshotOf(repository, backup, best.snapshots)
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
      ...(snapshot && { IdRange: idRangeOfSnapshot(snapshot) }),
    },
    warnings,
    shrunkenRun: shrunkenRunOf(best, listings, query),
    readError: best.errors.get(folderOf(repository, backup)),
  }
}
