// Finds the backup that a restore uses. It reads the targets, because after a recovery the catalog
// lacks the backups that are newer than that of the cluster's state.
import * as z from 'zod'
import { describeFault, splitRemedy } from '#mesh/base/mesh-error.ts'
import { accessTo } from '#model/backup/planning/grants.ts'
import { repositoriesOf, unrestorableOf } from '#model/backup/repository.ts'
import type { Backup, BackupRepository } from '#model/backup/repository.ts'
import { backupTargetByName } from '#model/backup/target.ts'
import { formatRfc3339, parseRfc3339 } from '#model/formats/rfc3339.ts'
import { isPresent, presenceOf, type ClusterView } from '#model/observed.ts'
import type { BackupFilter, ChosenBackup } from '#model/responses/recovery.ts'
import { volumeById } from '#model/volumes/volume.ts'
import { deadline } from '#platform/runtime/deadline.ts'
import { repositoryPassword } from '#node/backup/repository.ts'
import type { ResticSnapshot } from '#node/backup/restic.ts'
import type { ApiContext } from '../server/api-context.ts'
import { ApiError, notFound } from '../server/api-error.ts'

/** A volume, which may have been removed. */
export interface BackupOwner {
  readonly id: string | null
  readonly name: string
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

/** Listings show whole seconds, so a time includes the backups of its second. */
export function matchesAt({ ID, AtMs }: Backup, at: string | undefined): boolean {
  if (at === undefined) return true
  const limitMs = parseRfc3339(at)
  if (limitMs === null) return at.startsWith(ID)
  return limitMs % 1000 === 0 ? AtMs < limitMs + 1000 : AtMs <= limitMs
}

/** The repositories of a volume, and those of removed volumes of its name. */
export const repositoriesFor = ({ catalog }: ClusterView, owner: BackupOwner): BackupRepository[] =>
  repositoriesOf(catalog).filter(
    ({ Volume }) =>
      Volume?.Name === owner.name &&
      (Volume.ID === owner.id || volumeById(catalog, Volume.ID) === undefined),
  )

/** Lists the good backups among a repository's snapshots, the last one taken first. */
export function goodBackups(
  {
    Backups: known,
    Run,
    Outcomes: { backup: last },
  }: Pick<BackupRepository, 'Backups' | 'Run' | 'Outcomes'>,
  snapshots: readonly ResticSnapshot[],
): Backup[] {
  const doubtful = [Run?.ID, last?.Result === 'failed' ? last.RunID : undefined]
  const unknown = snapshots
    .filter(({ id }) => !known.some(({ ID }) => id.startsWith(ID)))
    .filter(({ tags }) => !doubtful.some((run) => run !== undefined && tags.includes(`run=${run}`)))
    .map(({ id, timeMs, tags }) => ({
      ID: id.slice(0, 8),
      AtMs: timeMs,
      IsDump: tags.includes('dump'),
    }))
    .toReversed()
  // The order in the catalog does not depend on a clock.
  const present = known.filter(({ ID }) => snapshots.some(({ id }) => id.startsWith(ID)))
  const isLater = ({ AtMs }: Backup): boolean => AtMs > (present[0]?.AtMs ?? 0)
  return [...unknown.filter(isLater), ...present, ...unknown.filter((it) => !isLater(it))]
}

interface Listing {
  readonly repository: BackupRepository
  readonly backups: readonly Backup[]
  /** Why the target could not be read. `backups` is then that of the catalog. */
  readonly error?: string
}

async function list(
  context: ApiContext,
  view: ClusterView,
  repository: BackupRepository,
): Promise<Listing> {
  const target = backupTargetByName(view.catalog, repository.Target)
  if (target === undefined) return { repository, backups: [] }
  const stored = { repository, backups: repository.Backups }
  if (target.StoreNode && !isPresent(presenceOf(view.observed, target.StoreNode))) {
    return { ...stored, error: 'its node is down' }
  }
  const access = accessTo(view.catalog, target, repository.Name, repositoryPassword)
  try {
    using limit = deadline(context.deps.clock, listTimeoutMs)
    const restic = context.deps.openRepository(access, limit.signal)
    return { repository, backups: goodBackups(repository, await restic.snapshots()) }
  } catch (error) {
    return { ...stored, error: describeFault(error) }
  }
}

/** Returns a warning if this backup failed its trial restore, or may share data with one that did. */
function doubtAbout(backup: Backup, { repository, backups }: Listing): string | undefined {
  const failed = unrestorableOf(repository)
  if (failed === undefined || backup.AtMs < failed.AtMs) return undefined
  const subject = backup.ID === failed.ID ? 'this backup' : `the earlier backup ${failed.ID}`
  const [reason] = splitRemedy(repository.Outcomes.verify?.Error ?? '')
  const verified = backups.find((it) => it.VerifiedAtMs !== undefined && it.ID !== failed.ID)
  const remedy =
    verified && `. The last verified backup is that of --at ${formatRfc3339(verified.AtMs)}`
  return `${subject} of ${repository.Volume?.Name} failed its trial restore: ${reason}${remedy ?? ''}`
}

/**
 * Chooses the newest matching backup. It prefers the volume's own to that of an earlier volume of its
 * name, then a target that responds, and then one whose last trial restore did not fail.
 *
 * @throws ApiError 404 if there is none.
 */
export async function chooseBackup(
  context: ApiContext,
  view: ClusterView,
  owner: BackupOwner,
  { At, Target, isDump }: BackupFilter & { readonly isDump?: true },
): Promise<{ readonly backup: ChosenBackup; readonly warnings: readonly string[] }> {
  if (Target !== undefined && !backupTargetByName(view.catalog, Target))
    throw notFound('backup target', Target)
  const repositories = repositoriesFor(view, owner).filter(
    (it) => (Target ?? it.Target) === it.Target,
  )
  const listings: Listing[] = []
  for (const repository of repositories) listings.push(await list(context, view, repository))
  const rankOf = ({ repository, error, doubt }: Listing & { doubt: string | undefined }): number =>
    (repository.Volume?.ID === owner.id ? 0 : 4) + (error === undefined ? 0 : 2) + (doubt ? 1 : 0)
  const [best] = listings
    .flatMap((listing) => {
      const backup = listing.backups.find((it) => matchesAt(it, At) && (!isDump || it.IsDump))
      return backup ? { ...listing, backup, doubt: doubtAbout(backup, listing) } : []
    })
    .toSorted((a, b) => rankOf(a) - rankOf(b) || b.backup.AtMs - a.backup.AtMs)
  const warnings = listings.flatMap(({ repository, error }) =>
    error === undefined ? [] : `cannot read the backups on ${repository.Target}: ${error}`,
  )
  if (best === undefined) {
    const hasAny = At !== undefined && listings.some(({ backups }) => backups.length > 0)
    throw new ApiError({
      status: 404,
      code: 'api/not-found',
      what: `volume ${owner.name} has no ${isDump ? 'dump' : 'backup'}${hasAny ? ` that matches ${At}` : ''}`,
      why: warnings[0],
      hint: `\`meshctl backup ls ${owner.name}\` lists them; \`meshctl volume adopt ${owner.name} --empty\` starts without data`,
    })
  }
  const { repository, backup, doubt } = best
  if (doubt !== undefined) warnings.push(doubt)
  if (owner.id !== null && repository.Volume?.ID !== owner.id) {
    warnings.push(`the backup is that of an earlier volume ${owner.name}, which was removed`)
  }
  return {
    backup: {
      Volume: owner.name,
      Target: repository.Target,
      Repository: repository.Name,
      Snapshot: backup.ID,
      TakenAt: formatRfc3339(backup.AtMs),
      IsVerified: backup.VerifiedAtMs !== undefined && doubt === undefined,
      IsDump: backup.IsDump === true,
    },
    warnings,
  }
}
