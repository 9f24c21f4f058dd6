// Compares the catalog's list of a volume's backups with what its target has.
import { isFault, quote } from '#mesh/base/mesh-error.ts'
import { accessTo } from '#model/backup/planning/grants.ts'
import {
  epochFolder,
  folderOf,
  foldersOf,
  sourceVolumeIdOf,
  unrestorableOf,
} from '#model/backup/repository.ts'
import type { Backup, BackupRepository } from '#model/backup/repository.ts'
import {
  runOfSnapshot,
  snapshotOf,
  unlistedBackups,
  type TargetSnapshot,
} from '#model/backup/retention.ts'
import { withSizeCheck } from '#model/backup/size-check.ts'
import { backupTargetByName } from '#model/backup/target.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { toNodeError, type NodeError } from '#model/node-errors.ts'
import { isPresent, presenceOf, type ClusterView } from '#model/observed.ts'
import { volumeById } from '#model/volumes/volume.ts'
import { repositoryPassword } from '#node/backup/repository.ts'
import { deadline } from '#platform/runtime/deadline.ts'
import type { ApiContext } from '../server/api-context.ts'

const listTimeoutMs = 45_000
/**
 * Maximum number of unlisted backups of a recovered folder whose size is measured. The state is
 * saved on the same schedule as most volumes, so it lacks few of their backups.
 */
const maxMeasuredBackups = 3

/** What a target has shown of one repository. */
export interface BackupListing {
  readonly repository: BackupRepository
  /** The listed backups that the target has or may have, the last one taken first. */
  readonly backups: readonly Backup[]
  readonly unlisted: readonly Backup[]
  readonly snapshots: readonly TargetSnapshot[]
  /** The folders that could not be read, with the reason. */
  readonly errors: ReadonlyMap<string, NodeError>
  /** The ids of the snapshots that exist and could not be read, with the reason. */
  readonly unreadable: ReadonlyMap<string, string>
}

/** Returns the listing that the catalog alone gives. */
export const unasked = (repository: BackupRepository): BackupListing => ({
  repository,
  backups: repository.Backups,
  unlisted: [],
  snapshots: [],
  errors: new Map(),
  unreadable: new Map(),
})

/** Asks the target which of a repository's backups it has. */
export async function listOnTarget(
  context: ApiContext,
  { catalog, observed }: ClusterView,
  repository: BackupRepository,
): Promise<BackupListing> {
  const target = backupTargetByName(catalog, repository.Target)
  if (target === undefined) return { ...unasked(repository), backups: [] }

  const errors = new Map<string, NodeError>()
  const unreadable = new Map<string, string>()
  const onUnreadable = (id: string, reason: string): void => void unreadable.set(id, reason)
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
  const unlisted = unlistedBackups(repository, snapshots).map((found) => {
    const ID = runOfSnapshot(snapshotOf(repository, found, snapshots))
    const it = ID === undefined ? found : { ...found, Run: { ID } }
    const Bytes = sizes.get(it.ID)
    const earlier = repository.Backups.filter(({ AtMs }) => AtMs < it.AtMs)
    return Bytes === undefined ? it : withSizeCheck({ ...it, Bytes }, earlier, repository.Labels)
  })
  return { repository, backups, unlisted, snapshots, errors, unreadable }
}

/** Whether a snapshot that the catalog does not list may be chosen without its id. */
export const isRecovered = (repository: BackupRepository, backup: Backup): boolean =>
  repository.RecoveredFolders?.includes(folderOf(repository, backup)) === true

/** Returns a warning if this backup failed its trial restore, or may share data with one that did. */
export function doubtAbout(
  backup: Backup,
  { repository, backups }: BackupListing,
): string | undefined {
  const failed = unrestorableOf(repository)
  if (failed === undefined || backup.AtMs < failed.AtMs) return undefined
  const subject = backup.ID === failed.ID ? 'this backup' : `the earlier backup ${failed.ID}`
  const why = quote(repository.Outcomes.verify?.Error ?? '')
  const verified = backups.find((it) => it.VerifiedAtMs !== undefined && it.ID !== failed.ID)
  const remedy =
    verified && `. The last verified backup is that of --at ${formatRfc3339(verified.AtMs)}`
  return `${subject} of ${repository.Volume?.Name} failed its trial restore: ${why}${remedy ?? ''}`
}
