// What the start and the end of a run share: requests, obstacles, reports and turns.
import type { NodeId } from '#mesh/base/ids.ts'
import type { Problem } from '#mesh/base/mesh-error.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { BackupSubject } from '#model/backup/planning/coverage.ts'
import { restoreGrantsOf } from '#model/backup/planning/grants.ts'
import {
  repositoryOfFolder,
  type BackupAction,
  type BackupRepository,
  type BackupRun,
} from '#model/backup/repository.ts'
import { runRecordKey, type RunRecord } from '#model/backup/run-record.ts'
import { explainRemovedStore } from '#model/backup/store-node.ts'
import type { BackupTarget } from '#model/backup/target.ts'
import { memoize } from '#model/catalog-object.ts'
import { nodeById } from '#model/node.ts'
import { describeOperation, findAwaited } from '#model/volumes/operations.ts'

/** The state from which the leader plans backups. */
export interface BackupPlanInput {
  readonly catalog: CatalogReader
  readonly leader: NodeId
  readonly nowMs: number
  /** The time of this leader's first pass, or of its first since the clock was set. */
  readonly leadsSinceMs: number
  /** Looks up a node's gossiped record by its key. */
  readonly recordOf: (node: NodeId, key: string) => RunRecord | undefined
  /** Whether a node's records have arrived. A leader that has just started may lack them. */
  readonly hasRecordsOf: (node: NodeId) => boolean
  readonly newRunId: () => string
}

export const minuteMs = 60_000
export const dayMs: number = 24 * 60 * minuteMs
/**
 * Delays of the first, second and third retry of a failed backup. After those, the backup waits for
 * its schedule, because each attempt may pause a task.
 */
export const retryDelaysMs: readonly number[] = [5 * minuteMs, 30 * minuteMs, 180 * minuteMs]
/**
 * Longest time for which a run makes the runs of other nodes wait. A run that lasts longer may be
 * stuck.
 */
const maxTurnMs = 15 * minuteMs

/** Adds an operator's request for a run. */
export const withRequest = (body: BackupRepository, action: BackupAction): BackupRepository =>
  body.Requested?.includes(action)
    ? body
    : { ...body, Requested: [...(body.Requested ?? []), action] }

/** Adds the request of a person or a deploy for a backup, which retention then spares for some days. */
export const withBackupRequest = (body: BackupRepository): BackupRepository => ({
  ...withRequest(body, 'backup'),
  IsNextRequested: true,
})

/** Returns why a target takes no backup now, or null. */
export function obstacleOfTarget(target: BackupTarget, catalog: CatalogReader): Problem | null {
  if (target.IsReadOnly) {
    return {
      what: `target ${target.Name} is read-only, because it came from another cluster`,
      hint: `meshctl cluster recover ${target.Address}, if that cluster is gone`,
    }
  }
  const noStore = explainRemovedStore(catalog, target)
  if (noStore !== null) return noStore
  const store = nodeById(catalog, target.StoreNode ?? '')
  if (store?.state !== 'down') return null
  return { what: `node ${store.name}, which holds target ${target.Name}, is down` }
}

/** Returns why no run of a volume can start or go on now, or null. */
export function obstacleOf(
  { volume, target }: BackupSubject,
  catalog: CatalogReader,
): Problem | null {
  const ofTarget = obstacleOfTarget(target, catalog)
  if (ofTarget !== null || volume === null) return ofTarget
  const home = nodeById(catalog, volume.home ?? '')
  if (home === undefined) return { what: 'its home was removed from the cluster' }
  if (home.state === 'down') return { what: `its home ${home.name} is down` }

  const awaited = findAwaited('backup', volume)
  if (awaited?.kind === 'stackRestore') return { what: 'its stack is being restored' }
  if (awaited?.kind === 'setup') return { what: `its home ${home.name} has not set it up yet` }
  return awaited ? { what: `it is ${describeOperation(awaited)}` } : null
}

/** What a node has reported about a run, apart from its progress. */
export type RunReport = Exclude<RunRecord, { Result: 'copied' | 'uploading' }>

/** Returns what the node of a repository's run has reported, if anything. */
export function recordOfRun(
  body: BackupRepository,
  { recordOf }: BackupPlanInput,
): RunReport | undefined {
  const record = body.Run && recordOf(body.Run.Node, runRecordKey(body.Run, body))
  return record?.Result === 'copied' || record?.Result === 'uploading' ? undefined : record
}

/** The names of the repositories that restores read, found once for each plan. */
const namesBeingRead = memoize(
  ({ catalog }: BackupPlanInput) =>
    new Set(restoreGrantsOf(catalog).map(([, folder]) => repositoryOfFolder(folder))),
)

/** Whether a restore reads this repository. Retention could remove its backup, or move its data. */
export const isBeingRead = ({ Name }: BackupRepository, input: BackupPlanInput): boolean =>
  namesBeingRead(input).has(Name)

/** Whether a run has lasted too long to make other runs wait. */
export const hasHadTurn = (
  { StartedAtMs }: BackupRun,
  nowMs: number,
  turnMs: number = maxTurnMs,
): boolean => Math.abs(nowMs - StartedAtMs) > turnMs
