// Handlers for `/mesh/restore-points`. The parameter is the name of a stack, or the id of a service.
import { z } from 'zod'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { changedFixedFields } from '#model/cluster/free-fields.ts'
import {
  beginRollback,
  chooseRestorePoint,
  findReturnObstacle,
  specAtRestorePoint,
} from '#model/data-rollback.ts'
import type { ClusterView } from '#model/observed.ts'
import type { RestorePointReport } from '#model/responses/restore-points.ts'
import { namespaceLabel } from '#model/docker.ts'
import { serviceById, serviceByName, servicesInStack, type ServiceView } from '#model/service.ts'
import { isNodeLost, repositoriesFor } from '#model/volumes/copies.ts'
import {
  homesOf,
  promoteRestorePoint,
  restorePointOf,
  servicesOfOwner,
  type RestorePoint,
} from '#model/volumes/restore-point.ts'
import { findUncopiedData } from '#model/volumes/uncopied-data.ts'
import { volumeById, volumesNamed } from '#model/volumes/volume.ts'
import { retryOnContention, type ApiHandler } from '../server/api-context.ts'
import { conflict, missing } from '../server/api-error.ts'
import { decodeBody } from '../server/decode.ts'
import { checkFence } from '../server/deploy-fence.ts'
import { releaserRefusal, releaserScopeOf } from '../server/releaser-scope.ts'
import { queryFlag, sendJson, type RequestContext } from '../server/request-context.ts'
import { withoutServiceAuth } from '../services/registry-auth.ts'
import { renderSpec } from '../services/render-service.ts'
import { nameOfNode } from '../volumes/lookup.ts'
import { beginForDeploy } from '../services/begin-restore-point.ts'

const beginSchema = z.object({
  Deploy: z.int().nonnegative(),
  IsOptional: z.boolean().optional(),
})

/** `POST /mesh/restore-points/{stack}`: begins the restore point of a deploy. The response is null without data. */
export const beginRestorePoint: ApiHandler<'POST /mesh/restore-points/{}'> = async (
  context,
  request,
) => {
  const { clock, random } = context.deps
  const stack = request.reference
  const wanted = await decodeBody(request, beginSchema, 'restore point')
  const isBegun = await retryOnContention(context, async (view) => {
    if (!isVisible(view.catalog, request)) return false
    const Labels = { [namespaceLabel]: stack }
    const fence = checkFence(view.catalog, request.query.get('fence'), { Labels })
    const changes = beginForDeploy({ view, nowMs: clock.nowMs(), random }, stack, wanted)
    if (changes.length > 0) await context.write([...changes, ...fence])
    return changes.length > 0 || restorePointOf(view.catalog, stack)?.Deploy === wanted.Deploy
  })

  const view = context.localView()
  const point = isBegun ? restorePointOf(view.catalog, stack) : undefined
  sendJson(request, 200, point ? reportOf(view, stack, point, clock.nowMs()) : null)
}

/** `GET /mesh/restore-points/{owner}`: the one that a rollback would use, or with `current` that of the last deploy. */
export const inspectRestorePoint: ApiHandler<'GET /mesh/restore-points/{}'> = async (
  context,
  request,
) => {
  const view = await context.linearizableView()
  const point = findRestorePoint(view.catalog, request)
  const report = reportOf(view, request.reference, point, context.deps.clock.nowMs())
  const isReleaser = releaserScopeOf(view.catalog, request.caller) !== null
  const OtherUsers = isReleaser ? [] : otherUsersOf(view.catalog, request.reference, point)
  sendJson(request, 200, { ...report, ...(OtherUsers.length > 0 && { OtherUsers }) })
}

/**
 * `POST /mesh/restore-points/{owner}/rollback`: begins to return the specs and the data. The body has the id
 * of the restore point that the operator has confirmed.
 */
export const rollBackData: ApiHandler<'POST /mesh/restore-points/{}/rollback'> = async (
  context,
  request,
) => {
  const { clock, random } = context.deps
  const owner = request.reference
  const { ID } = await decodeBody(request, z.object({ ID: z.string() }), 'rollback')

  await retryOnContention(context, async (view) => {
    const { catalog } = view
    const point = findRestorePoint(catalog, request)
    if (point.Id !== ID || (point.Phase !== 'ready' && point.Phase !== 'failed')) {
      throw conflict(
        'the restore point has changed while this command ran',
        undefined,
        'repeat the command',
      )
    }

    const services = servicesOfOwner(catalog, owner, point)
    checkReleaser(catalog, request, point, services)
    const nowMs = clock.nowMs()
    const lost = homesOf(point).find((home) => isNodeLost(view, home))
    const obstacle = lost
      ? `${nameOfNode(view, lost)} is down`
      : findReturnObstacle(point, services, { catalog, random, nowMs })
    if (obstacle !== null) throw conflict('nothing was rolled back', obstacle)
    await context.write(promoteRestorePoint(catalog, owner, beginRollback(catalog, point, nowMs)))
  })
  sendJson(request, 200, { Warnings: null })
}

/** Whether the owner has services, and the caller may see them. */
function isVisible(catalog: CatalogReader, { reference, caller }: RequestContext): boolean {
  const service = servicesInStack(catalog, reference)[0] ?? serviceById(catalog, reference)
  return (
    service !== undefined && (releaserScopeOf(catalog, caller)?.owns(service.body.Spec) ?? true)
  )
}

function findRestorePoint(catalog: CatalogReader, request: RequestContext): RestorePoint {
  const find = queryFlag(request.query, 'current') ? restorePointOf : chooseRestorePoint
  const point = find(catalog, request.reference)
  if (point === undefined || !isVisible(catalog, request)) {
    throw missing(`${request.reference} has no restore point`)
  }
  return point
}

/** Refuses a releaser's rollback that would undo a deployer's change, or replace data beyond its own services. */
function checkReleaser(
  catalog: CatalogReader,
  { caller }: RequestContext,
  point: RestorePoint,
  services: readonly ServiceView[],
): void {
  const scope = releaserScopeOf(catalog, caller)
  if (scope === null) return
  const hint = 'ask an admin or a deployer to roll it back'

  for (const service of services) {
    const { Spec } = service.body
    const [field] = changedFixedFields(Spec, specAtRestorePoint(point, service) ?? Spec)
    if (field) {
      throw releaserRefusal(`roll back ${service.name}`, `that would change ${field}`, hint)
    }
  }

  const released = scope.services
    .filter(({ body }) => scope.mayRelease(body.Spec))
    .map(({ name }) => name)
  for (const { Name } of point.Volumes) {
    const users = volumesNamed(catalog, Name).flatMap(({ body }) => body.Services)
    if (users.some((name) => !released.includes(name) && serviceByName(catalog, name))) {
      throw releaserRefusal(
        `roll back ${Name}`,
        'a service that it may not change uses that data',
        hint,
      )
    }
  }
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
    const Spec = Phase === 'ready' ? specAtRestorePoint(point, service) : null
    return Spec === null ? [] : renderSpec(withoutServiceAuth({ ...service.body, Spec }).Spec, view)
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
