// Stores one backup for each repository of a run, and then removes those that have expired.
import { describeFault } from '#mesh/base/mesh-error.ts'
import type { Backup } from '#model/backup/repository.ts'
import { expiredBackups } from '#model/backup/retention.ts'
import type { RunResult } from '#model/backup/run-record.ts'
import { backupSettingsOf } from '#model/labels/backup-labels.ts'
import { idRangeOf } from '../../containers/engine-volumes.ts'
import type { Restic, ResticSnapshot, ResticSummary } from '../restic.ts'
import { requireEngine, runFault, type BackupContext, type RunItem } from './run-context.ts'
import { stageVolumes, type StagedData } from './stage-volumes.ts'

/** Marks a snapshot that holds the file `dump`. */
const dumpTag = 'dump'
const runTag = (id = ''): string => `run=${id}`
const shortId = (id: string): string => id.slice(0, 8)

/**
 * Backs up the repositories of one run.
 *
 * @returns For each item, its result or the error.
 * @throws MeshError if a repository cannot be opened. No task has been paused then.
 */
export async function takeBackups(
  items: readonly RunItem[],
  context: BackupContext,
): Promise<Map<RunItem, RunResult | Error>> {
  for (const item of items) {
    const restic = context.open(item)
    await restic.ensure()
    await restic.unlock()
  }
  const staged = await stageVolumes(
    items.filter(({ Volume }) => Volume !== undefined),
    context,
  )
  // One time for all, so that `--at` selects the backups that were copied together.
  const timeMs = context.clock.nowMs()
  const results = new Map<RunItem, RunResult | Error>()
  for (const item of items) {
    const data = staged.get(item)
    results.set(
      item,
      data instanceof Error
        ? data
        : await store(item, data, timeMs, context).catch((error: Error) => error),
    )
  }
  return results
}

/** @param data - Absent for the cluster's state. */
async function store(
  item: RunItem,
  data: StagedData | undefined,
  timeMs: number,
  context: BackupContext,
): Promise<RunResult> {
  const restic = context.open(item)
  const { state } = context
  const clusterTag = `cluster=${context.clusterId}`
  const tags = [clusterTag, runTag(item.Run.ID)]
  const summary = await (data === undefined
    ? restic.backupBytes(state.name, await state.encode(), tags)
    : restic.backup({
        cwd: data.parent,
        paths: [data.name],
        timeMs,
        isForced: data.isLive !== true,
        tags: [...tags, ...(await contentTags(data, context))],
      }))
  return applyRetention(item, summary, clusterTag, restic)
}

async function contentTags({ name }: StagedData, context: BackupContext): Promise<string[]> {
  if (name === 'dump') return [dumpTag]
  // With `userns-remap`, the owners on disk are shifted by these ids.
  const idRange = idRangeOf(await requireEngine(context).volumes.dataRoot())
  return idRange === '' ? [] : [`userns=${idRange}`]
}

/** The backups of another cluster, such as the one that this was recovered from, are never removed. */
async function applyRetention(
  { Run, Backups: known, Outcomes: { backup: last }, Labels = {} }: RunItem,
  summary: ResticSummary,
  clusterTag: string,
  restic: Restic,
): Promise<RunResult> {
  const snapshots = await restic.snapshots()
  const own = snapshots.find(({ id }) => id.startsWith(summary.id))
  if (own === undefined)
    throw runFault('the target does not list the snapshot that was just stored')
  // An interrupted attempt may have left a snapshot that nothing has confirmed as complete.
  const doubtfulTags = [runTag(Run.ID), ...(last?.Result === 'failed' ? [runTag(last.RunID)] : [])]
  const ours = snapshots.filter((it) => it !== own && it.tags.includes(clusterTag))
  const doubtful = ours.filter(({ tags }) => tags.some((tag) => doubtfulTags.includes(tag)))
  const confirmed = known.filter(({ ID }) => snapshots.some(({ id }) => id.startsWith(ID)))
  const unlisted = ours.filter(
    (it) => !doubtful.includes(it) && !known.some(({ ID }) => it.id.startsWith(ID)),
  )
  const earlier = [...confirmed, ...unlisted.toReversed().map(toBackup)]
  const added = { ...toBackup(own), Bytes: summary.bytes }
  const expired = expiredBackups(added, earlier, backupSettingsOf(Labels).keep).filter(({ ID }) =>
    ours.some(({ id }) => id.startsWith(ID)),
  )
  try {
    await restic.forget([...doubtful.map(({ id }) => id), ...expired.map(({ ID }) => ID)])
  } catch (error) {
    const Error = `the backup was stored, but old ones were not removed: ${describeFault(error)}`
    return { Result: 'succeeded', Error, Backups: [added, ...earlier] }
  }
  return { Result: 'succeeded', Backups: [added, ...earlier.filter((it) => !expired.includes(it))] }
}

const toBackup = ({ id, timeMs, tags }: ResticSnapshot): Backup => ({
  ID: shortId(id),
  AtMs: timeMs,
  ...(tags.includes(dumpTag) && { IsDump: true }),
})
