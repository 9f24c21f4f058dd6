// Judges each backup by its whole run. So the volumes of a stack get the same run, although a failover
// chooses for one task at a time.
import pMap from 'p-map'
import QuickLRU from 'quick-lru'
import { backupsOfCompleteRuns } from '#model/backup/complete-runs.ts'
import {
  repositoriesOf,
  repositoryId,
  sourceVolumeIdOf,
  type Backup,
  type BackupRepository,
} from '#model/backup/repository.ts'
import type { ClusterView } from '#model/observed.ts'
import { volumeById } from '#model/volumes/volume.ts'
import type { ApiContext } from '../server/api-context.ts'
import { isRecovered, listOnTarget, unasked, type BackupListing } from './backup-listing.ts'

/** What one command has asked the targets, by the id of each repository. Its requests may overlap. */
export type CommandListings = Map<string, Promise<BackupListing>>

/** One volume's backup in a run. */
export interface RunMember {
  readonly backup: Backup
  readonly listing: BackupListing
}

/** A run as one target has it. */
export interface ListedRun {
  readonly members: readonly RunMember[]
  readonly isComplete: boolean
}

const maxConcurrentListings = 4

const listingsByCommand = new QuickLRU<string, CommandListings>({ maxSize: 8, maxAge: 600_000 })

/**
 * Returns the listings that the requests of one command share. Otherwise each task of a stack would cost
 * a run of restic for each of the stack's volumes.
 *
 * @param command - A random id that the client has chosen, or null.
 */
export function listingsOfCommand(command: string | null): CommandListings {
  if (command === null) return new Map()
  const listings: CommandListings = listingsByCommand.get(command) ?? new Map()
  listingsByCommand.set(command, listings)
  return listings
}

const idOf = ({ Target, Name }: BackupRepository): string => repositoryId(Target, Name)

/** Asks the target for a repository's backups, unless it has answered this command since the repository last changed. */
export async function listOnce(
  context: ApiContext,
  view: ClusterView,
  repository: BackupRepository,
  known: CommandListings | undefined,
): Promise<BackupListing> {
  const asked = known?.get(idOf(repository))
  const earlier = asked && (await asked)
  if (earlier?.repository === repository && earlier.errors.size === 0) return earlier
  const listing = listOnTarget(context, view, repository)
  known?.set(idOf(repository), listing)
  return listing
}

/**
 * Returns the run of each backup of a listing that was taken with other volumes.
 *
 * @param known - With it, the target is asked for those volumes' backups too, and the answers are added.
 */
export async function listRuns(
  context: ApiContext,
  view: ClusterView,
  own: BackupListing,
  known: CommandListings | undefined,
): Promise<Map<Backup, ListedRun>> {
  const { Target, Backups } = own.repository
  const runIds = new Set(Backups.flatMap(({ Run }) => Run?.ID ?? []))
  const others = repositoriesOf(view.catalog)
    .filter((it) => it.Target === Target && idOf(it) !== idOf(own.repository))
    .filter((it) => it.Backups.some(({ Run }) => runIds.has(Run?.ID ?? '')))

  // A silent target would make each question wait, and an operator may delete the folders of a removed volume.
  const listingOf = async (repository: BackupRepository): Promise<BackupListing> => {
    const isInUse = volumeById(view.catalog, sourceVolumeIdOf(repository)) !== undefined
    if (known === undefined || !isInUse) return unasked(repository)
    if (!known.has(idOf(repository)) && own.errors.size === 0) {
      known.set(idOf(repository), listOnTarget(context, view, repository))
    }
    return known.get(idOf(repository)) ?? unasked(repository)
  }
  const listings = [own, ...(await pMap(others, listingOf, { concurrency: maxConcurrentListings }))]

  const complete = backupsOfCompleteRuns(listings.map((it) => ({ Target, Backups: it.backups })))
  const members = listings.flatMap((listing) =>
    listing.backups.map((backup): RunMember => ({ backup, listing })),
  )
  const byRun = Map.groupBy(members, ({ backup }) => backup.Run?.ID)
  const listed = own.backups
    .filter(({ Run }) => Run !== undefined)
    .map(
      (it) => [it, { members: byRun.get(it.Run?.ID) ?? [], isComplete: complete.has(it) }] as const,
    )

  const [, last] = listed.find(([, run]) => run.isComplete) ?? []
  const hasSharedRuns = last !== undefined && Backups[0]?.Run !== undefined
  const unsaved = hasSharedRuns
    ? own.unlisted.map((it) => [it, unsavedRunOf(it, last)] as const)
    : []
  return new Map<Backup, ListedRun>([...listed, ...unsaved])
}

/**
 * Returns the run of a snapshot that the state of a lost cluster does not name. It is complete if each volume of
 * the last complete run has a snapshot of it. Only the state could tell that a volume without one was unchanged.
 */
function unsavedRunOf({ Run }: Backup, last: ListedRun): ListedRun {
  const members = last.members.flatMap(({ listing }) => {
    const backup = Run && listing.unlisted.find((it) => it.Run?.ID === Run.ID)
    return backup && isRecovered(listing.repository, backup) ? { backup, listing } : []
  })
  return { members, isComplete: members.length === last.members.length }
}
