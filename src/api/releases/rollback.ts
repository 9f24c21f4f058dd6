// `/mesh/releases/{stack}/rollback`: plans the deploy of an earlier state, and stores it as a release.
import * as z from 'zod'
import { draftRollback, type RollbackDraft } from '#manager/releases/rollback-draft.ts'
import {
  changesServices,
  historyOf,
  nextNumberOf,
  storeRelease,
} from '#manager/releases/store-release.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { drawTicket } from '#model/cluster/stack-ticket.ts'
import { beginRollback } from '#model/data-rollback.ts'
import { namespaceLabel, type ServiceSpec } from '#model/docker.ts'
import { findRemovedImage } from '#model/images/released-images.ts'
import type { RollbackPlan, StackRollbackRequest } from '#model/responses/releases.ts'
import { isUnfinished, releaseIdOf, type Release } from '#model/releases/release.ts'
import {
  findRestorePointFor,
  findRollbackTarget,
  readSet,
  rollbackCommand,
  wayBackOf,
  type RollbackChoice,
  type RollbackRefusal,
  type RollbackTarget,
} from '#model/releases/rollback-target.ts'
import { findEarlierFailure } from '#model/releases/way-back.ts'
import { findRollbackObstacle } from '#model/rollback.ts'
import { modeView } from '#model/service-mode.ts'
import { portClaim, portView, serviceById, serviceByName, servicesInStack } from '#model/service.ts'
import {
  isRollingBack,
  promoteRestorePoint,
  restorePointOf,
  type RestorePoint,
} from '#model/volumes/restore-point.ts'
import { checkDataRollback, reportFor } from '../restore-points/report.ts'
import { retryOnContention, type ApiHandler } from '../server/api-context.ts'
import { ApiError, conflict, missing } from '../server/api-error.ts'
import { decode, decodeBody } from '../server/decode.ts'
import { queryFlag, sendJson } from '../server/request-context.ts'
import { refuseDuringDataRollback } from '../services/begin-restore-point.ts'
import { withoutSpecAuth } from '../services/registry-auth.ts'
import { renderSpec } from '../services/render-service.ts'
import {
  checkReleaser,
  requireReleases,
  stackOf,
  userNameOf,
  type ReleaseRequest,
  type ReleaseWrite,
} from './access.ts'
import { redeemTicket } from './tickets.ts'

/** A rollback that the cluster can carry out. */
interface PlannedRollback {
  readonly newest: Release
  readonly target: RollbackTarget
  readonly draft: RollbackDraft
  /** The restore point that was made under the target's specs. Only a rollback with data takes it. */
  readonly point: RestorePoint | undefined
}

/** `GET /mesh/releases/{stack}/rollback`: says what a rollback would do. */
export const planRollback: ApiHandler<'GET /mesh/releases/{}/rollback'> = async (
  context,
  request,
) => {
  const view = await context.linearizableView()
  const { caller, query } = request
  const stack = stackOf(view.catalog, request)
  const To = query.has('to')
    ? decode(z.int().positive(), Number(query.get('to')), 'parameter to')
    : undefined
  const question = { view, caller, stack, nowMs: context.deps.clock.nowMs() }
  const choice = { To, HasData: queryFlag(query, 'data') }

  const { newest, target, draft, point } = plan(question, choice)
  const written = [...draft.own.values()].filter(({ Action }) => Action !== undefined)
  sendJson(request, 200, {
    Newest: newest.Number,
    Target: { Number: target.release.Number, IsBefore: target.set === 'Before' },
    IsGoingOn: isGoingOn(view.catalog, newest, choice),
    IsUnfinished: isUnfinished(newest),
    Specs: written.map(({ Spec }) => renderSpec(withoutSpecAuth(Spec), view)),
    Stopped: [...draft.leftOut.keys()],
    Undone: draft.undone,
    ...(point && { RestorePoint: reportFor(question, stack, point) }),
    ...(point && dataCommandOf(view.catalog, newest, target)),
    Paused: pausedServicesOf(newest),
    EarlierFailure: point && findEarlierFailure(view.catalog, point)?.release.Number,
  })
}

/** Names the rollback with data to a target. Without `--to`, that command counts from the newest release. */
function dataCommandOf(
  catalog: CatalogReader,
  newest: Release,
  { release, set }: RollbackTarget,
): Pick<RollbackPlan, 'DataCommand'> {
  const To = set === 'Before' ? wayBackOf(catalog, release) : release.Number
  if (To === undefined && release.Number !== newest.Number) return {}
  return { DataCommand: rollbackCommand(release.Stack, { To, HasData: true }) }
}

const pausedServicesOf = ({ State, Services }: Release): RollbackPlan['Paused'] =>
  Services.flatMap(({ Name, Outcome, Obstacle }) =>
    State === 'paused' && Outcome === 'paused' && Obstacle !== undefined ? { Name, Obstacle } : [],
  )

const requestSchema = z.strictObject({
  To: z.int().positive().optional(),
  HasData: z.boolean().optional(),
  Newest: z.int(),
  RestorePoint: z.string().optional(),
})

/** `POST /mesh/releases/{stack}/rollback`: stores the rollback whose plan a person has confirmed. */
export const rollBackStack: ApiHandler<'POST /mesh/releases/{}/rollback'> = async (
  context,
  request,
) => {
  const { clock, random } = context.deps
  const { caller } = request
  const body = await decodeBody(request, requestSchema, 'rollback')

  const Number = await retryOnContention(context, async (view) => {
    const stack = stackOf(view.catalog, request)
    const write = writeRollback({ view, caller, stack, nowMs: clock.nowMs(), random }, body)
    // The release that is taken back may have filled the disk.
    for (const changes of write.transactions) await context.write(changes, { isEssential: true })
    return write.Number
  })
  sendJson(request, 200, { Number, Services: [] })
}

/**
 * Builds the transactions of a rollback.
 *
 * @throws ApiError as its plan does, or 409 if the stack has changed since that was made.
 */
export function writeRollback(
  request: ReleaseRequest,
  { To, HasData, ...confirmed }: StackRollbackRequest,
): ReleaseWrite {
  const {
    view: { catalog },
    caller,
    stack,
    nowMs,
    random,
  } = request
  refuseDuringDataRollback(catalog, stack)

  const { newest, draft, point: found } = plan(request, { To, HasData })
  const point = HasData ? found : undefined
  if (newest.Number !== confirmed.Newest || (point && point.Id !== confirmed.RestorePoint)) {
    const hint = `see \`meshctl stack history ${stack}\`, and repeat the command`
    throw conflict(`stack ${stack} has changed while this command ran`, undefined, hint)
  }
  if (!point && !changesServices(draft) && !isUnfinished(newest)) {
    return { Number: null, transactions: [] }
  }

  const head = {
    Stack: stack,
    Number: nextNumberOf(catalog, stack),
    User: userNameOf(catalog, caller),
    Rollback: { ...(To !== undefined && { To }), ...(point && { HasData: true as const }) },
    ...(point && { RestorePoint: point.Id }),
  }
  // A deploy that has begun earlier must not undo the rollback.
  const ticket = { ...drawTicket(catalog, stack, nowMs), Digest: releaseIdOf(head) }
  const begun = point && beginRollback(point, nowMs, { Release: releaseIdOf(head) })
  const last = [
    ...redeemTicket(catalog, stack, ticket, nowMs),
    ...(begun ? promoteRestorePoint(catalog, stack, begun) : []),
  ]
  return {
    Number: head.Number,
    transactions: storeRelease({ catalog, nowMs, random }, head, draft, last),
  }
}

/** Whether the newest release is this rollback with data, and has not finished. */
function isGoingOn(
  catalog: CatalogReader,
  newest: Release,
  { To, HasData }: RollbackChoice,
): boolean {
  const point = restorePointOf(catalog, newest.Stack)
  const isSame = HasData === true && (To === undefined || To === newest.Rollback?.To)
  return isSame && point?.Rollback?.Release === releaseIdOf(newest) && isRollingBack(point)
}

/** @throws ApiError 403, 404 or 409 if there is nothing to return to, or if it cannot be deployed. */
function plan(question: Omit<ReleaseRequest, 'random'>, choice: RollbackChoice): PlannedRollback {
  const { view, caller, stack, nowMs } = question
  const { catalog } = view
  requireReleases(catalog)
  if (servicesInStack(catalog, stack).length === 0) {
    throw missing(`nothing found in stack: ${stack}`)
  }

  const [newest] = historyOf(catalog, stack)
  const target = findRollbackTarget(catalog, stack, choice)
  if (target.kind !== 'found') throw refusalOf(stack, target, choice)

  const point = findRestorePointFor(catalog, target)
  const taken = choice.HasData ? requirePoint(stack, point) : undefined
  const draft = draftRollback(catalog, target, { point: taken, nowMs })
  checkReleaser(catalog, caller, draft, true)
  if (taken) checkDataRollback(view, caller, taken)

  const stored = readSet(catalog, target.release, target.set)
  for (const { Spec, Action } of draft.own.values()) {
    if (Action === undefined) continue
    const earlier = stored.get(Spec.Name)
    const obstacle =
      (earlier && findRemovedImage(catalog, earlier)) ?? findObstacle(catalog, stack, Spec)
    if (obstacle !== null) throw conflict(`service ${Spec.Name} cannot be rolled back`, obstacle)
  }
  return { newest: newest ?? target.release, target, draft, point }
}

function requirePoint(stack: string, point: RestorePoint | undefined): RestorePoint {
  if (point !== undefined && point.Phase !== 'restored') return point
  throw conflict(
    `stack ${stack} has no restore point of that version`,
    point
      ? 'its data has already returned to it'
      : 'a deploy makes one if it replaces a task or runs a job, and it stays for seven days unless its room is needed; see `meshctl stack history`',
    '`meshctl volume restore` returns the data of a backup',
  )
}

/** Says why a service cannot get an earlier spec, or returns null. */
function findObstacle(catalog: CatalogReader, stack: string, spec: ServiceSpec): string | null {
  const isOwn = (id: string): boolean => serviceById(catalog, id)?.labels[namespaceLabel] === stack
  const present = serviceByName(catalog, spec.Name)
  if (present && !isOwn(present.id)) return 'a service outside the stack has its name'
  if (present && modeView(present.body.Spec.Mode).kind !== modeView(spec.Mode).kind) {
    return 'it has another mode now'
  }

  const taken = (spec.EndpointSpec?.Ports ?? [])
    .map(portView)
    .find(({ protocol, publishedPort }) => {
      const holder = catalog.holder(portClaim(protocol, publishedPort))
      return holder !== undefined && !isOwn(holder.id)
    })
  if (taken) return `port ${taken.publishedPort}/${taken.protocol} is taken`
  return findRollbackObstacle(catalog, spec)
}

function refusalOf(stack: string, refusal: RollbackRefusal, { To }: RollbackChoice): ApiError {
  const what = `stack ${stack} has nothing to roll back`
  const hint = `choose a release from \`meshctl stack history ${stack}\`, and run \`meshctl stack rollback --to NUMBER ${stack}\``
  const nothingBefore = (why: string, advice: string): ApiError =>
    new ApiError({ status: 409, code: 'api/no-earlier-release', what, why, hint: advice })

  switch (refusal.kind) {
    case 'no-release':
      return nothingBefore(
        'no release of it has stayed, and `docker stack deploy` makes none',
        'deploy the earlier files again, or use `meshctl service rollback SERVICE`',
      )
    case 'first-release':
      return nothingBefore(
        `nothing ran before release ${refusal.release.Number}`,
        'deploy other files',
      )
    case 'unknown-number':
      return new ApiError({
        status: 404,
        code: 'api/not-found',
        what: `stack ${stack} has no release ${To}`,
        hint,
      })
    case 'not-succeeded':
      return conflict(
        `release ${To} of stack ${stack} has not succeeded`,
        `its state is "${refusal.release.State}"`,
        hint,
      )
    case 'is-rollback':
      return new ApiError({
        status: 409,
        code: 'api/rolled-back',
        what: `stack ${stack} was rolled back already`,
        why: `release ${refusal.release.Number} is a rollback by ${refusal.release.User}, and a second one would undo it`,
        hint,
      })
  }
}
