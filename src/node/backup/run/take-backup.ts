// The first step of a backup: stores one snapshot for each repository of a run.
import { isFault } from '#mesh/base/mesh-error.ts'
import { clusterTag, dumpTag, idRangeTag, runTag } from '#model/backup/retention.ts'
import {
  maxUnpausedWriters,
  type RunResult,
  type StoredSnapshot,
} from '#model/backup/run-record.ts'
import { dataRemedies } from '#model/remedies.ts'
import { toNodeError } from '#model/node-errors.ts'
import { toRunError } from '#model/backup/repository.ts'
import { idRangeOf } from '../../containers/engine-volumes.ts'
import { isTargetFull } from '../full-target.ts'
import { outageAsInterruption } from '../restic-errors.ts'
import type { Restic, ResticSummary } from '../restic.ts'
import { isInterruption, repeatInterrupted } from './repeat.ts'
import { requireEngine, type BackupContext, type RunItem } from './run-context.ts'
import { stageVolumes, type StagedData } from './stage-volumes.ts'

type BackupResult = StoredSnapshot | RunResult | Error

/**
 * Backs up the repositories of one run. Each volume is staged once for all targets, and a target fails
 * alone. No task is paused unless a target is ready for its data.
 *
 * @returns For each item, its result or the error.
 */
export async function takeBackups(
  items: readonly RunItem[],
  context: BackupContext,
): Promise<Map<RunItem, BackupResult>> {
  const results = new Map<RunItem, BackupResult>()
  const opened = new Map<RunItem, Restic>()
  const targets = [...Map.groupBy(items, ({ Target }) => Target).values()]

  // Make the repositories ready, on all targets at once.
  const prepare = async (ofTarget: readonly RunItem[]): Promise<void> => {
    const attempt = async (): Promise<void> => {
      const all = ofTarget.map((item) => [item, context.open(item)] as const)
      for (const [item, restic] of all) {
        // A repository with a `Base` has worked within a day, and only an earlier attempt can have left a lock.
        if ((await keepsBase(item, restic, context)) && !context.isResumed) continue
        await restic.prepare({ isNew: item.Backups.length === 0 })
      }
      for (const [item, restic] of all) opened.set(item, restic)
    }
    try {
      // A target that is ready does not wait for another target.
      await repeatInterrupted(context, attempt, { isWanted: () => opened.size === 0 })
    } catch (error) {
      for (const item of ofTarget) results.set(item, uploadFailure(item, error))
    }
  }
  await Promise.all(targets.map(prepare))

  const ready = items.filter((item) => opened.has(item) && item.Volume !== undefined)
  const staged = await stageVolumes(ready, context)
  if (staged.size > 0) context.reportUploading()
  // One time for all, so that `--at` selects the backups that were copied together.
  const starts = [...staged.values()].flatMap((it) =>
    it instanceof Error ? [] : (it.startedAtMs ?? []),
  )
  const timeMs = items[0]?.Run.RestorePoint?.AtMs ?? Math.min(context.clock.nowMs(), ...starts)

  const upload = async (ofTarget: readonly RunItem[]): Promise<void> => {
    // The results of the other targets wait too, so a run waits out one outage, and not one for each volume.
    let isPatient = true
    for (const item of ofTarget) {
      const restic = opened.get(item)
      if (restic === undefined) return
      const data = staged.get(item.Name)
      if (data instanceof Error) {
        results.set(item, data)
        continue
      }
      try {
        results.set(item, await store(item, restic, data, { timeMs, isPatient }, context))
      } catch (error) {
        if (isInterruption(error)) isPatient = false
        results.set(item, await explainUpload(item, restic, error))
      }
    }
  }
  await Promise.all(targets.map(upload))
  return results
}

/**
 * Whether a run may count on its `Base`. A person who asks for a backup relies on it at once, so then the
 * target must show that snapshot. Otherwise the data is uploaded, also if it has not changed.
 */
async function keepsBase(
  item: RunItem,
  restic: Restic,
  { copies }: BackupContext,
): Promise<boolean> {
  const { Base } = item.Run
  if (Base === undefined) return false
  const needsLook = item.IsNextRequested && copies.digestOfBase(item) !== undefined
  if (!needsLook || (await restic.hasSnapshot(Base))) return true
  copies.forgetUpload(item)
  return false
}

function uploadFailure({ Target }: RunItem, error: unknown): RunResult {
  const failure = toNodeError(error)
  if (isTargetFull(error)) {
    const Error = `target ${Target} is full: ${failure.text}`
    return { Result: 'failed', Error, Remedy: dataRemedies.enlargeTarget, Upload: 'full' }
  }
  const cause = isInterruption(error) && ({ IsInterrupted: true } as const)
  return { Result: 'failed', ...toRunError(failure), Upload: 'failed', ...cause }
}

/**
 * Returns the result of a failed upload, after asking whether the target is full. restic sees only
 * a broken stream if a store or a manager has cut the upload for lack of space.
 */
async function explainUpload(item: RunItem, restic: Restic, error: unknown): Promise<RunResult> {
  const refusal = await restic.requireCapacity().catch((cause: unknown) => cause)
  return uploadFailure(item, isTargetFull(refusal) ? refusal : error)
}

/**
 * Uploads one snapshot unless the target has that data, and repeats that after an interruption if `isPatient`.
 *
 * @param data - Absent for the cluster's state.
 */
async function store(
  item: RunItem,
  restic: Restic,
  data: StagedData | undefined,
  { timeMs, isPatient }: { readonly timeMs: number; readonly isPatient: boolean },
  context: BackupContext,
): Promise<StoredSnapshot> {
  const { state } = context
  const tags = [clusterTag(context.clusterId), runTag(item.Run.ID)]

  const { Base } = item.Run
  if (Base && data?.digest !== undefined && data.digest === context.copies.digestOfBase(item)) {
    return { Result: 'stored', ID: Base, AtMs: timeMs }
  }

  let maxDoneBytes = 0
  const attempt = async (isRepeat: boolean): Promise<ResticSummary> => {
    if (isRepeat) await restic.prepare()
    if (data === undefined) return restic.backupBytes(state.name, await state.encode(), tags)
    if (isRepeat || context.isResumed) await adoptUploaded(restic, context)
    return restic.backup({
      cwd: data.parent,
      paths: [data.name],
      excludes: data.excludes ?? [],
      timeMs,
      isForced: !data.isLive && !data.isBuiltOn,
      tags: [...tags, ...(await contentTags(data, context))],
      onProgress: (doneBytes) => (maxDoneBytes = Math.max(maxDoneBytes, doneBytes)),
    })
  }

  const progress = (): number => maxDoneBytes
  const { id, bytes, error } = await repeatInterrupted(
    context,
    (isRepeat) =>
      attempt(isRepeat)
        .catch((cause) =>
          isFault(cause, 'backup/no-repository') ? attempt(true) : Promise.reject(cause),
        )
        .catch((cause) => Promise.reject(outageAsInterruption(cause))),
    { progress, ...(!isPatient && { patienceMs: 0 }) },
  )
  const stored = { ID: id.slice(0, 8), AtMs: timeMs, Bytes: bytes }
  if (error !== undefined) return { Result: 'stored', ...stored, Error: error }

  if (data !== undefined) context.copies.noteUpload(item, stored.ID, data.digest)
  const UnpausedWriters = (data?.unpaused ?? [])
    .slice(0, maxUnpausedWriters)
    .map((name) => name.replaceAll(/[^\w.-]/g, '_').slice(0, 100) || 'unnamed')
  return { Result: 'stored', ...stored, ...(UnpausedWriters.length > 0 && { UnpausedWriters }) }
}

/**
 * Indexes the packs of an interrupted upload, which restic would otherwise send again. The
 * backup also works without that.
 */
async function adoptUploaded(restic: Restic, context: BackupContext): Promise<void> {
  await repeatInterrupted(context, () => restic.repairIndex(), { patienceMs: 75_000 }).catch(
    () => {},
  )
}

async function contentTags(
  { name, isLive }: StagedData,
  context: BackupContext,
): Promise<string[]> {
  if (name === 'dump' && !isLive) return [dumpTag]
  // With `userns-remap`, the owners on disk are shifted by these ids.
  const idRange = idRangeOf(await requireEngine(context).volumes.dataRoot())
  return idRange === '' ? [] : [idRangeTag(idRange)]
}
