// Gives a service its part in the `meshctl stack deploy` that writes it.
import { z } from 'zod'
import { parseJsonObject } from '#mesh/base/json.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { toJson } from '#model/catalog-object.ts'
import { deployNumberOf, withDeployNumber } from '#model/deploy-mark.ts'
import { namespaceLabel, type DeployTerms, type Service, type ServiceSpec } from '#model/docker.ts'
import { scheduleOf } from '#model/labels/schedule-labels.ts'
import { isStopped } from '#model/labels/service-labels.ts'
import type { ApiServiceDeploy } from '#model/responses/objects.ts'
import { isBeingChecked, type DeployMember } from '#model/service-deploy.ts'
import { hasReplicas } from '#model/service-mode.ts'
import {
  isRollback,
  rollbackSpecOf,
  serviceById,
  serviceView,
  type ServiceView,
} from '#model/service.ts'
import { holdsSlot, tasksOfService } from '#model/task.ts'
import { withKeptFolders } from '#model/volumes/kept-folders.ts'
import { writesData } from '#model/volumes/mounts.ts'
import { mountsOfSlots } from '#model/volumes/users.ts'
import { badRequest } from '../server/api-error.ts'
import { releaserScopeOf } from '../server/releaser-scope.ts'
import type { RequestContext } from '../server/request-context.ts'
import { isUnproven } from './rollback-target.ts'

const names = z.array(z.string().max(63)).min(1).max(200).exactOptional()
const termsSchema: z.ZodType<DeployTerms> = z.object({
  ID: z.string().regex(/^\S{1,100}$/),
  Size: z.int().positive(),
  HasFailureAction: z.literal(true).exactOptional(),
  HasPruned: z.literal(true).exactOptional(),
  StartsAfter: names,
  StopsBefore: names,
})

/**
 * Reads the parameter `deploy`, an extension. A releaser has ids of its own, because its failure in a deployer's
 * deploy would undo that.
 *
 * @throws ApiError 400 if it is malformed.
 */
export function termsOf(
  { query, caller }: RequestContext,
  catalog: CatalogReader,
): DeployTerms | undefined {
  const text = query.get('deploy')
  if (text === null) return undefined
  const terms = termsSchema.safeParse(parseJsonObject(text)).data
  if (terms === undefined) throw badRequest('the parameter deploy is malformed')
  const role = releaserScopeOf(catalog, caller) === null ? 'deployer' : 'releaser'
  return { ...terms, ID: `${role} ${terms.ID}` }
}

/**
 * Returns the rollback target of a deploy that continues an unfinished one: the last version that was whole.
 * Such a deploy has the same number, or writes a service again that still holds a guard.
 */
export function keptTargetOf(current: Service, spec: ServiceSpec): ServiceSpec | undefined {
  const number = deployNumberOf(spec)
  const holdsGuard = current.Deploy !== undefined && current.HeldRoutes !== undefined
  if (number === 0 || (number !== deployNumberOf(current.Spec) && !holdsGuard)) return undefined

  const target = (isRollback(current) ? undefined : rollbackSpecOf(current)) ?? current.Spec
  return withDeployNumber(target, Math.min(deployNumberOf(target), number - 1))
}

/**
 * Adds `Service.Deploy`. Without terms, the part stays only if the write leaves the deploy's update going.
 *
 * @param id - Undefined for a new service.
 */
export function withTerms(
  catalog: CatalogReader,
  id: string | undefined,
  next: Service,
  terms: DeployTerms | undefined,
): Service {
  const before = serviceById(catalog, id ?? '')
  if (terms === undefined) {
    const { Deploy } = before?.body ?? {}
    const goesOn =
      next.Amendment?.SinceVersion === before?.updateVersion && !isStopped(next.Spec.Labels)
    const isOpen =
      Deploy?.State === 'updating' || Deploy?.State === 'paused' || isBeingChecked(Deploy)
    return Deploy && goesOn && isOpen ? { ...next, Deploy } : next
  }

  // A client chooses the id, and must not name a deploy of another stack.
  const ID = `${next.Spec.Labels?.[namespaceLabel]} ${terms.ID}`
  const begun = { ...terms, ID, State: 'updating' } as const
  // The version that a failed deploy has created and stopped is no target of a rollback.
  const { IsNew, State } = before?.body.Deploy ?? {}
  if (before === undefined || (IsNew && State === 'returned')) {
    const { PreviousSpec: _failed, ...created } = next
    return { ...created, Deploy: { ...begun, IsNew: true } }
  }

  // A job that runs once is never rolled back, so nothing of it is compared.
  if (next.JobStatus !== undefined && scheduleOf(next.Spec.Labels) === null) {
    return { ...next, Deploy: begun }
  }

  const Data = dataOf(catalog, before, rollbackSpecOf(next) ?? before.body.Spec)
  const Deploy = {
    ...begun,
    ...(Data.length > 0 && { Data }),
    ...(hasRunToEnd(catalog, before) && { HadEnded: true as const }),
  }
  return { ...next, Deploy }
}

/** Lists the volumes and folders that a service writes to with a spec. */
function dataOf(catalog: CatalogReader, service: ServiceView, Spec: ServiceSpec): string[] {
  const body = toJson({ ...service.body, Spec })
  const former = serviceView({ ...service, kind: 'service', claims: [], body })
  const mounts = withKeptFolders(catalog, former, mountsOfSlots(former, writesData))
  return [...new Set(mounts.map(({ source }) => source))]
}

/** Whether the tasks of a service have ended, and its restart policy has started no others, as after a script. */
function hasRunToEnd(catalog: CatalogReader, { id, mode, template }: ServiceView): boolean {
  const tasks = tasksOfService(catalog, id).filter(holdsSlot)
  const isDone = tasks.length > 0 && !tasks.some(({ isRunnable }) => isRunnable)
  return (
    isDone && template.restart.condition !== 'any' && (mode.kind === 'global' || hasReplicas(mode))
  )
}

/** Renders a service's part in its deploy. A paused version that has worked since counts as completed. */
export function renderDeploy(
  catalog: CatalogReader,
  service: DeployMember,
  nowMs: number,
): ApiServiceDeploy {
  const { ID, State, IsNew, StartsAfter, Obstacle } = service.body.Deploy
  const hasRecovered = State === 'paused' && !isUnproven(catalog, service, nowMs)
  return {
    ID: ID.slice(ID.lastIndexOf(' ') + 1),
    State: hasRecovered ? 'completed' : State,
    ...(IsNew && { IsNew }),
    ...(StartsAfter && { StartsAfter }),
    ...(Obstacle !== undefined && { Obstacle }),
    ...(service.body.HeldRoutes && { HoldsGuard: true }),
  }
}
