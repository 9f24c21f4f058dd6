// Handlers for `/mesh/restore-points`. The parameter is the id of a service. A stack's data returns by a release.
import { z } from 'zod'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { changedFixedFields } from '#model/cluster/free-fields.ts'
import {
  beginRollback,
  chooseRestorePoint,
  findReturnObstacle,
  specAtRestorePoint,
} from '#model/data-rollback.ts'
import { noteChangeByHand } from '#model/releases/by-hand.ts'
import { serviceById, servicesInStack, type ServiceView } from '#model/service.ts'
import { promoteRestorePoint, type RestorePoint } from '#model/volumes/restore-point.ts'
import { retryOnContention, type ApiHandler } from '../server/api-context.ts'
import { conflict, missing } from '../server/api-error.ts'
import { decodeBody } from '../server/decode.ts'
import { outdatedClient } from '../server/release-errors.ts'
import { releaserRefusal, releaserScopeOf } from '../server/releaser-scope.ts'
import { sendJson, type RequestContext } from '../server/request-context.ts'
import { checkDataRollback, reportFor } from './report.ts'

/** `GET /mesh/restore-points/{service}`: the one that a rollback would use. */
export const inspectRestorePoint: ApiHandler<'GET /mesh/restore-points/{}'> = async (
  context,
  request,
) => {
  const view = await context.linearizableView()
  const { service, point } = findRestorePoint(view.catalog, request)
  const nowMs = context.deps.clock.nowMs()
  sendJson(request, 200, reportFor({ view, caller: request.caller, nowMs }, service.id, point))
}

/**
 * `POST /mesh/restore-points/{service}/rollback`: begins to return the spec and the data. The body has the id
 * of the restore point that the operator has confirmed.
 */
export const rollBackData: ApiHandler<'POST /mesh/restore-points/{}/rollback'> = async (
  context,
  request,
) => {
  const { clock, random } = context.deps
  const { ID } = await decodeBody(request, z.object({ ID: z.string() }), 'rollback')

  await retryOnContention(context, async (view) => {
    const { catalog } = view
    const { service, point } = findRestorePoint(catalog, request)
    if (point.Id !== ID || (point.Phase !== 'ready' && point.Phase !== 'failed')) {
      throw conflict(
        'the restore point has changed while this command ran',
        undefined,
        'repeat the command',
      )
    }

    const { Spec } = service.body
    const [field] = changedFixedFields(Spec, specAtRestorePoint(point, service) ?? Spec)
    if (field && releaserScopeOf(catalog, request.caller) !== null) {
      const hint = 'ask an admin or a deployer to roll it back'
      throw releaserRefusal(`roll back ${service.name}`, `that would change ${field}`, hint)
    }
    checkDataRollback(view, request.caller, point)

    const nowMs = clock.nowMs()
    const obstacle = findReturnObstacle(point, [service], { catalog, random, nowMs })
    if (obstacle !== null) throw conflict('nothing was rolled back', obstacle)
    const changes = [
      ...promoteRestorePoint(catalog, service.id, beginRollback(point, nowMs)),
      ...noteChangeByHand(catalog, service, null),
    ]
    await context.write(changes, { isEssential: true })
  })
  sendJson(request, 200, { Warnings: null })
}

function findRestorePoint(
  catalog: CatalogReader,
  { reference, caller }: RequestContext,
): { readonly service: ServiceView; readonly point: RestorePoint } {
  const isVisible = ({ body }: ServiceView): boolean =>
    releaserScopeOf(catalog, caller)?.owns(body.Spec) ?? true
  // This is the first request of `stack rollback` in meshctl 1.4.
  if (servicesInStack(catalog, reference).some(isVisible)) throw outdatedClient()

  const service = serviceById(catalog, reference)
  const point = service && isVisible(service) ? chooseRestorePoint(catalog, service.id) : undefined
  if (service === undefined || point === undefined) {
    throw missing(`${reference} has no restore point`)
  }
  return { service, point }
}
