// Decides which spec a service gets in `service rollback --data`. The specs of a stack return by a release.
import type { Random } from '#mesh/base/random.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { ServiceSpec, UpdateCause } from './docker.ts'
import { formatRfc3339 } from './formats/rfc3339.ts'
import { isJob } from './jobs/job.ts'
import { rollBack, type RollbackResult } from './rollback.ts'
import {
  rollbackSpecOf,
  serviceById,
  serviceClaims,
  withStopped,
  type ServiceView,
} from './service.ts'
import { isSameContainer } from './task-spec.ts'
import { copyName } from './volumes/folders.ts'
import {
  inPhase,
  isActive,
  restorePointOf,
  restorePointsByOwner,
  type DataRollback,
  type RestorePoint,
} from './volumes/restore-point.ts'
import { volumeById } from './volumes/volume.ts'

/**
 * Returns the restore point that `service rollback --data` uses: the newest that was made under the version to
 * which it returns. After two failed updates, the newest of all would pair the old code with migrated data.
 */
export function chooseRestorePoint(catalog: CatalogReader, id: string): RestorePoint | undefined {
  const current = restorePointOf(catalog, id)
  const service = serviceById(catalog, id)
  if (current === undefined || isActive(current) || service === undefined) return current

  const target = isJob(service.body.Spec.Mode) ? undefined : rollbackSpecOf(service.body)
  const fits = ({ Phase, Specs: { [id]: saved }, Volumes }: RestorePoint): boolean =>
    Phase === 'ready' &&
    Volumes.every(({ ID, Epoch }) => volumeById(catalog, ID)?.epoch === Epoch) &&
    (!target || (saved !== undefined && isSameContainer(saved.TaskTemplate, target.TaskTemplate)))
  const hasEnded = current.Phase === 'restored' || current.Phase === 'failed'
  const points = (restorePointsByOwner(catalog).get(id) ?? []).map(([, point]) => point)
  return (hasEnded ? undefined : points.find(fits)) ?? current
}

/**
 * Returns the spec that a service gets in a rollback to `point`, or null if it keeps its own. A service
 * that was created since is stopped, because its code is later than the data.
 */
export function specAtRestorePoint(point: RestorePoint, service: ServiceView): ServiceSpec | null {
  const { Spec } = service.body
  const saved = point.Specs[service.id]
  if (saved === undefined) {
    const isIdle = service.mesh.isStopped || (isJob(Spec.Mode) && service.mesh.schedule === null)
    return isIdle ? null : withStopped(Spec, true)
  }

  if (isSameContainer(Spec.TaskTemplate, saved.TaskTemplate)) return null

  // The usual target also has what an operator has changed during the update, such as a guard.
  const target = rollbackSpecOf(service.body)
  return target && isSameContainer(target.TaskTemplate, saved.TaskTemplate) ? target : saved
}

/** The inputs of `returnToRestorePoint`. */
interface ReturnContext {
  readonly catalog: CatalogReader
  readonly random: Random
  readonly nowMs: number
}

/** Builds the service with the spec of `specAtRestorePoint`. Returns null if it keeps its own. */
export function returnToRestorePoint(
  point: RestorePoint,
  service: ServiceView,
  { catalog, random, nowMs }: ReturnContext,
): RollbackResult | null {
  const spec = specAtRestorePoint(point, service)
  if (spec === null) return null

  const { Amendment: _ended, ...current } = service.body
  if (point.Specs[service.id] === undefined) {
    const { Deploy: _over, ...created } = current
    const body = { ...created, Spec: spec, SpecVersion: { Index: catalog.index + 1 } }
    return { kind: 'rolled-back', body, claims: serviceClaims(body) }
  }

  const status = {
    State: 'rollback_started',
    StartedAt: formatRfc3339(nowMs),
    Message: 'manually requested rollback',
  } as const
  // The replaced spec is dropped, so that no later rollback runs it on the earlier data.
  const request = { id: service.id, catalog, random, status, isManual: false, target: spec }
  return rollBack(current, request)
}

/** Says why a service cannot return to a restore point, or returns null if all can. */
export function findReturnObstacle(
  point: RestorePoint,
  services: readonly ServiceView[],
  context: ReturnContext,
): string | null {
  for (const service of services) {
    const result = returnToRestorePoint(point, service, context)
    if (result?.kind === 'refused') {
      return `${service.name} cannot be rolled back: ${result.problem}`
    }
  }
  return null
}

/**
 * Returns a restore point whose rollback begins, or goes on where it has failed.
 *
 * @param byRelease - For a stack: the release that returns its specs.
 */
export function beginRollback(
  { Obstacle: _former, ...point }: RestorePoint,
  nowMs: number,
  byRelease: Pick<DataRollback, 'Release'> = {},
): RestorePoint {
  const Rollback = { Folder: copyName('old', nowMs), ...point.Rollback, ...byRelease }
  return inPhase(
    { ...point, Rollback },
    point.Phase === 'failed' ? 'installing' : 'checking',
    nowMs,
  )
}

/** Formats the cause of a failed update, to complete the sentence "update rolled back …". */
export const describeCause = ({ Reason, Err, Obstacle }: UpdateCause): string =>
  `${Reason}${Err ? `: ${Err}` : ''}${Obstacle ? `; it cannot be rolled back: ${Obstacle}` : ''}`
