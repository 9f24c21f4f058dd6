// The second step of a backup, on a manager: confirms the new snapshot, and removes the expired ones.
import { isFault } from '#mesh/base/mesh-error.ts'
import { imagesFolder } from '#model/backup/image-snapshots.ts'
import { blobsOf } from '#model/images/image.ts'
import { neededImagesOf } from '#model/images/retention.ts'
import { folderOf, foldersOf, toRunError } from '#model/backup/repository.ts'
import { runTestsOn } from '#model/backup/complete-runs.ts'
import {
  isSnapshotOfRun,
  planPruning,
  wasPrunedToday,
  type TargetSnapshot,
} from '#model/backup/retention.ts'
import { copyBlobsOf } from '#model/secrets/stored-copy.ts'
import { maxMissingBackups, maxRemovedBackups, type RunResult } from '#model/backup/run-record.ts'
import { backupsOfCommonRuns } from '#model/volumes/common-run.ts'
import { dataRemedies } from '#model/remedies.ts'
import { toNodeError } from '#model/node-errors.ts'
import { backupFault, outageAsInterruption } from '../restic-errors.ts'
import { isInterruption, repeatInterrupted } from './repeat.ts'
import type { BackupContext, RunItem } from './run-context.ts'

/**
 * How long an interrupted pruning is repeated. A pruning pauses no task, so it can wait for the
 * reboot of a store.
 */
const patienceMs = 300_000

/**
 * Prunes the folders of each repository. An earlier folder that cannot be read or pruned keeps its backups, and
 * does not hold up the others.
 */
export async function pruneBackups(
  items: readonly RunItem[],
  context: BackupContext,
): Promise<Map<RunItem, RunResult>> {
  const results = new Map<RunItem, RunResult>()
  for (const item of items) {
    const attempt = async (isRepeat: boolean): Promise<void> => {
      const errors = new Map<string, unknown>()
      const Pruning = { ...item.Run.Pruning, IsRepeated: isRepeat || context.isResumed }
      const step = { ...item, Run: { ...item.Run, Pruning } }
      const isDone = await confirmNewest(item, context)
      results.set(item, isDone ? { Result: 'succeeded' } : await prune(step, context, errors))
      for (const error of errors.values()) if (isInterruption(error)) throw error
    }
    await repeatInterrupted(context, attempt, { patienceMs }).catch((error: unknown) => {
      if (!isInterruption(error) || !results.has(item)) throw error
    })

    const result = results.get(item)
    if (result?.Result === 'succeeded' && isKeyDue(item)) await context.open(item).ensureFastKey()
    if (item.Volume === undefined && result?.Result === 'succeeded') {
      results.set(item, await withImages(item, result, context))
    }
  }
  return results
}

/** Whether to look for a folder's fast key, which an earlier release or a failure may have left out. Once a day suffices. */
const isKeyDue = ({ Run, PrunedAtMs }: RunItem): boolean =>
  !Run.Pruning?.IsReadOnly && !wasPrunedToday(PrunedAtMs, Run.StartedAtMs)

/**
 * Performs a step that only confirms a backup, if the target has that and its predecessor. A day of frequent
 * backups leaves hundreds of snapshots, and a listing reads each. Returns false if a listing has to tell more.
 */
async function confirmNewest(item: RunItem, context: BackupContext): Promise<boolean> {
  const { Run, Backups, RecoveredFolders } = item
  const hasDoubts = RecoveredFolders || Backups.some((it) => it.MissingSinceMs !== undefined)
  if (!Run.Pruning?.IsReadOnly || Run.Pruning.Error !== undefined || hasDoubts) return false

  const ids = Backups.slice(0, 2).flatMap((it) => (folderOf(item, it) === Run.Folder ? it.ID : []))
  const snapshots = await context
    .open(item)
    .snapshots({ id: ids })
    .catch(() => [])
  const found = ids.map((id) => snapshots.find((it) => it.id.startsWith(id)))
  return isSnapshotOfRun(found[0], Run) && !found.includes(undefined)
}

/** Saves the pushed images beside a new backup of the state. If that fails, the backup stays, and the run fails. */
async function withImages(
  item: RunItem,
  result: RunResult,
  context: BackupContext,
): Promise<RunResult> {
  const wanted = [...blobsOf(neededImagesOf(context.catalog())), ...copyBlobsOf(context.catalog())]
  if (wanted.length === 0) return result
  const statesAtMs = item.Backups.map(({ AtMs }) => AtMs)
  const backup = { wanted, statesAtMs, clusterId: context.clusterId }
  try {
    const save = (): Promise<void> =>
      context.state.saveImages(context.open(item, imagesFolder), backup)
    await repeatInterrupted(context, save, { patienceMs })
    return result
  } catch (error) {
    const failure = toNodeError(error, 'the state was stored, but not the pushed images: ')
    return { ...result, Result: 'failed', ...toRunError(failure) }
  }
}

/**
 * Confirms the new snapshot of one repository, removes the expired snapshots, and reports the
 * backups that the target lacks.
 *
 * @param errors - Gets the error of each folder that fails.
 */
// oxlint-disable-next-line complexity -- The order of its checks guards data.
async function prune(
  item: RunItem,
  context: BackupContext,
  errors: Map<string, unknown>,
): Promise<RunResult> {
  const { Folder: current, Pruning: { Upload, IsReadOnly, IsRepeated } = {} } = item.Run

  // List the snapshots in every folder of the repository.
  const snapshots: TargetSnapshot[] = []
  const existing = new Set<string>()
  const reasons = new Map<string, string>()
  const onUnreadable = (id: string, reason: string): void => void reasons.set(id, reason)
  // A server that has just taken the upload is probably restarting.
  const classify = (cause: unknown) => (Upload === undefined ? outageAsInterruption(cause) : cause)
  for (const folder of new Set([current, ...foldersOf(item), ...(item.RecoveredFolders ?? [])])) {
    try {
      const listed = await context.open(item, folder).snapshots({ onUnreadable })
      existing.add(folder)
      for (const snapshot of listed) snapshots.push({ ...snapshot, folder })
    } catch (cause) {
      const error = classify(cause)
      if (!isFault(error, 'backup/no-repository')) errors.set(folder, error)
      if (folder !== current || Upload !== undefined) continue
      // The target has acknowledged the snapshot, and the next pruning looks for it again.
      return isInterruption(error)
        ? withCleanupError({ Result: 'succeeded' }, error, folder)
        : unconfirmed(item, error)
    }
  }

  const ofNewest = reasons.get(item.Backups[0]?.ID ?? '')
  if (ofNewest !== undefined && item.Run.Pruning?.Error === undefined) {
    return unconfirmed(item, backupFault(ofNewest))
  }

  // Choose what to remove, from the backups that could be read.
  const Backups = item.Backups.filter(
    ({ ID, Folder = item.Name }) => !errors.has(Folder) && !reasons.has(ID),
  )
  const runTests = runTestsOn(context.catalog(), item.Target)
  const plan = planPruning({ ...item, Backups }, snapshots, context.clusterId, runTests)
  const Found = errors.size === 0 ? plan.found : undefined
  const removed: string[] = []
  // The volumes of a task are restored together, so their last common run outlasts its retention.
  const needed = backupsOfCommonRuns(context.catalog(), item.Volume?.ID ?? '', item.Target)
  const unneeded = plan.forget.filter(({ id }) => !needed.includes(id.slice(0, 8)))
  const byFolder = Map.groupBy(unneeded, (it) => it.folder)
  // The upload or the interrupted pruning has left data that no snapshot uses.
  if ((Upload === 'full' || IsRepeated) && existing.has(current)) {
    byFolder.getOrInsert(current, [])
  }

  for (const [folder, expired] of IsReadOnly ? [] : byFolder) {
    const restic = context.open(item, folder)
    const ids = expired.map(({ id }) => id)
    const forget = (): Promise<void> => restic.forget(ids, Upload === 'full')
    try {
      // A failed upload leaves a lock, and so does a pruning during which this manager was killed.
      await forget().catch((error: unknown) => {
        if (!isFault(error, 'backup/locked')) throw error
        return restic.prepare().then(forget)
      })
      removed.push(...expired.map(({ id }) => id.slice(0, 8)))
    } catch (error) {
      errors.set(folder, classify(error))
    }
  }

  const Removed = [...removed, ...plan.dropped].slice(0, maxRemovedBackups)
  if (Upload !== undefined) {
    const [cause] = errors.values()
    const what = Upload === 'full' ? 'no room could be made' : 'old backups were not removed'
    const error = errors.size > 0 && toRunError(toNodeError(cause, `${what}: `))
    return { Result: 'failed', Removed, ...error }
  }
  if (!plan.isConfirmed) {
    return { Result: 'failed', Error: 'the target does not have the reported snapshot', Removed }
  }

  // A backup in a folder that could not be read keeps its state.
  const oneForEachId = [...new Map(item.Backups.map((it) => [it.ID, it])).values()]
  const missing = oneForEachId
    .filter((it) =>
      Backups.includes(it)
        ? plan.missing.includes(it.ID)
        : reasons.has(it.ID) || it.MissingSinceMs !== undefined,
    )
    .slice(0, maxMissingBackups)
  const Missing = missing.map(({ ID }) => ID)
  const result = { Result: 'succeeded', Removed, Missing, ...(Found && { Found }) } as const

  const unreadable = missing.filter(({ ID }) => reasons.has(ID))
  const [first] = unreadable
  if (first !== undefined) {
    const text = `the backup was stored, but the earlier backup ${first.ID} cannot be read: ${reasons.get(first.ID)}`
    const Unreadable = unreadable.map(({ ID }) => ID)
    return { ...result, Unreadable, Error: text, Remedy: dataRemedies.checkUnreadable }
  }
  if (missing.some((it) => it.MissingSinceMs === undefined)) {
    const text = `the backup was stored, but the target lacks ${plan.missing.length} of the earlier ones`
    return { ...result, Error: text, Remedy: dataRemedies.mountTarget }
  }
  const [failed] = errors
  return failed ? withCleanupError(result, failed[1], failed[0]) : result
}

/**
 * Returns the failure for a reported snapshot that cannot be confirmed, which unlists its backup.
 * If the snapshot exists, the next run removes it as a leftover.
 */
function unconfirmed({ Run, Backups }: RunItem, error: unknown): RunResult {
  const added = Run.Pruning?.Error === undefined ? Backups.slice(0, 1) : []
  const failure = toNodeError(error, 'the reported snapshot cannot be confirmed: ')
  return { Result: 'failed', ...toRunError(failure), Removed: added.map(({ ID }) => ID) }
}

const withCleanupError = (result: RunResult, error: unknown, folder: string): RunResult => ({
  ...result,
  ...toRunError(
    toNodeError(error, `the backup was stored, but old ones were not removed from ${folder}: `),
  ),
})
