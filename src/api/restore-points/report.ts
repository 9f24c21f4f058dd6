// Reports a restore point, and checks that its data can return.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { specAtRestorePoint } from '#model/data-rollback.ts'
import type { ClusterView } from '#model/observed.ts'
import type { RestorePointReport } from '#model/responses/restore-points.ts'
import { serviceByName } from '#model/service.ts'
import { isNodeLost, repositoriesFor } from '#model/volumes/copies.ts'
import { homesOf, servicesOfOwner, type RestorePoint } from '#model/volumes/restore-point.ts'
import { findUncopiedData } from '#model/volumes/uncopied-data.ts'
import { volumeById, volumesNamed } from '#model/volumes/volume.ts'
import { conflict } from '../server/api-error.ts'
import type { Caller } from '../server/deps.ts'
import { releaserRefusal, releaserScopeOf } from '../server/releaser-scope.ts'
import { withoutSpecAuth } from '../services/registry-auth.ts'
import { renderSpec } from '../services/render-service.ts'
import { nameOfNode } from '../volumes/lookup.ts'

/**
 * Checks that the homes of a restore point are up, and that a releaser would replace no data beyond its own services.
 *
 * @throws ApiError 403 or 409 otherwise.
 */
export function checkDataRollback(view: ClusterView, caller: Caller, point: RestorePoint): void {
  const { catalog } = view
  const scope = releaserScopeOf(catalog, caller)
  const mayChange = (name: string): boolean => {
    const spec = serviceByName(catalog, name)?.body.Spec
    return scope === null || spec === undefined || scope.mayRelease(spec)
  }
  for (const { Name } of point.Volumes) {
    if (volumesNamed(catalog, Name).every(({ body }) => body.Services.every(mayChange))) continue
    const why = 'a service that it may not change uses that data'
    throw releaserRefusal(`roll back ${Name}`, why, 'ask an admin or a deployer to roll it back')
  }

  const lost =
    point.Phase === 'ready' || point.Phase === 'failed'
      ? homesOf(point).find((it) => isNodeLost(view, it))
      : undefined
  if (lost) throw conflict('nothing was rolled back', `${nameOfNode(view, lost)} is down`)
}

/** Who asks for a report, and in which state. */
interface ReportRequest {
  readonly view: ClusterView
  readonly caller: Caller
  readonly nowMs: number
}

/** Reports the restore point of a stack or a service. A releaser does not learn of other stacks. */
export function reportFor(
  { view, caller, nowMs }: ReportRequest,
  owner: string,
  point: RestorePoint,
): RestorePointReport {
  const isReleaser = releaserScopeOf(view.catalog, caller) !== null
  const OtherUsers = isReleaser ? [] : otherUsersOf(view.catalog, owner, point)
  return { ...reportOf(view, owner, point, nowMs), ...(OtherUsers.length > 0 && { OtherUsers }) }
}

/** Names the services of others that use a restore point's volumes. */
function otherUsersOf(catalog: CatalogReader, owner: string, point: RestorePoint): string[] {
  const own = new Set(servicesOfOwner(catalog, owner, point).map(({ name }) => name))
  const users = point.Volumes.flatMap(({ ID }) => volumeById(catalog, ID)?.body.Services ?? [])
  return [...new Set(users).difference(own)].filter((name) => serviceByName(catalog, name))
}

function reportOf(
  view: ClusterView,
  owner: string,
  point: RestorePoint,
  nowMs: number,
): RestorePointReport {
  const { Id: ID, Phase, FinishedAtMs, Obstacle, Rollback } = point
  const services = servicesOfOwner(view.catalog, owner, point)
  const specs = services.flatMap((service) => {
    const Spec =
      Phase === 'ready' && point.Stack === undefined ? specAtRestorePoint(point, service) : null
    return Spec === null ? [] : renderSpec(withoutSpecAuth(Spec), view)
  })

  // A skipped restore point lacks all its volumes.
  const isSkipped = Phase === 'skipped'
  const lost = isSkipped && Obstacle ? point.Volumes.map(({ Name }) => ({ Name, ...Obstacle })) : []
  const copied = isSkipped ? [] : point.Volumes
  const uncopied = Phase === 'ready' ? findUncopiedData(view.catalog, services, point) : []
  const Reason = 'the version before did not write to it'
  const added = uncopied.map((Name) => ({ Name, Reason, IsExcluded: true as const }))
  const Omitted = [...point.Omitted, ...lost, ...added].map((it) => {
    const atMs = lastBackupAtMs(view, it.Name)
    return atMs === null ? it : { ...it, BackupAgeMs: Math.max(0, nowMs - atMs) }
  })

  return {
    ID,
    Phase,
    ...(FinishedAtMs !== undefined && { AgeMs: Math.max(0, nowMs - FinishedAtMs) }),
    Volumes: copied.map(({ Name, Home }) => ({ Name, Node: nameOfNode(view, Home) })),
    Omitted,
    Specs: specs,
    ...(Obstacle && { Obstacle }),
    ...(Rollback && { SetAside: Rollback.Folder }),
  }
}

function lastBackupAtMs(view: ClusterView, name: string): number | null {
  const times = volumesNamed(view.catalog, name)
    .flatMap((volume) => repositoriesFor(view, volume))
    .flatMap(({ Backups }) => Backups.map(({ AtMs }) => AtMs))
  return times.length === 0 ? null : Math.max(...times)
}
