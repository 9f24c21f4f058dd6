// The first step of a backup: stores one snapshot for each repository of a run.
import { clusterTag, dumpTag, runTag } from '#model/backup/retention.ts'
import type { StoredSnapshot } from '#model/backup/run-record.ts'
import { idRangeOf } from '../../containers/engine-volumes.ts'
import type { Restic } from '../restic.ts'
import { requireEngine, type BackupContext, type RunItem } from './run-context.ts'
import { stageVolumes, type StagedData } from './stage-volumes.ts'

/**
 * Backs up the repositories of one run.
 *
 * @returns For each item, its result or the error.
 * @throws MeshError if a repository cannot be opened. No task has been paused then.
 */
export async function takeBackups(
  items: readonly RunItem[],
  context: BackupContext,
): Promise<Map<RunItem, StoredSnapshot | Error>> {
  const opened = items.map((item) => [item, context.open(item)] as const)
  for (const [, restic] of opened) await restic.prepare()
  const staged = await stageVolumes(
    items.filter(({ Volume }) => Volume !== undefined),
    context,
  )
  // One time for all, so that `--at` selects the backups that were copied together.
  const timeMs = context.clock.nowMs()
  const results = new Map<RunItem, StoredSnapshot | Error>()
  for (const [item, restic] of opened) {
    const data = staged.get(item)
    results.set(
      item,
      data instanceof Error
        ? data
        : await store(item, restic, data, timeMs, context).catch((error: Error) => error),
    )
  }
  return results
}

/** @param data - Absent for the cluster's state. */
async function store(
  item: RunItem,
  restic: Restic,
  data: StagedData | undefined,
  timeMs: number,
  context: BackupContext,
): Promise<StoredSnapshot> {
  const { state } = context
  const tags = [clusterTag(context.clusterId), runTag(item.Run.ID)]
  const { id, bytes, error } = await (data === undefined
    ? restic.backupBytes(state.name, await state.encode(), tags)
    : restic.backup({
        cwd: data.parent,
        paths: [data.name],
        timeMs,
        isForced: data.isLive !== true,
        tags: [...tags, ...(await contentTags(data, context))],
      }))
  const stored = { ID: id.slice(0, 8), AtMs: timeMs, Bytes: bytes }
  return { Result: 'stored', ...stored, ...(error !== undefined && { Error: error }) }
}

async function contentTags({ name }: StagedData, context: BackupContext): Promise<string[]> {
  if (name === 'dump') return [dumpTag]
  // With `userns-remap`, the owners on disk are shifted by these ids.
  const idRange = idRangeOf(await requireEngine(context).volumes.dataRoot())
  return idRange === '' ? [] : [`userns=${idRange}`]
}
