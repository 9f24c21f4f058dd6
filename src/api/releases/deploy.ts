// `POST /mesh/releases/{stack}`: takes a deploy whole, or not at all.
import * as z from 'zod'
import { draftDeploy } from '#manager/releases/deploy-draft.ts'
import {
  changesServices,
  historyOf,
  nextNumberOf,
  storeRelease,
} from '#manager/releases/store-release.ts'
import type { Change } from '#mesh/catalog/types.ts'
import { isUnfinished, maxReleaseServices } from '#model/releases/release.ts'
import type { DeployRequest } from '#model/responses/releases.ts'
import { dataKinds } from '#model/secrets/data-object.ts'
import { retryOnContention, type ApiHandler } from '../server/api-context.ts'
import { badRequest, tooLarge } from '../server/api-error.ts'
import { decode } from '../server/decode.ts'
import { readJson } from '../server/request-body.ts'
import { sendJson } from '../server/request-context.ts'
import { beginForDeploy, refuseDuringDataRollback } from '../services/begin-restore-point.ts'
import {
  checkReleaser,
  requireReleases,
  stackOf,
  userNameOf,
  type ReleaseRequest,
  type ReleaseWrite,
} from './access.ts'
import { checkDeploy, type SubmittedDeploy } from './check-deploy.ts'
import { redeemTicket } from './tickets.ts'

/** Most array items and object fields of a request, which leaves 300 for each service of the largest release. */
const maxRequestEntries = 300 * maxReleaseServices

const name = z.string().max(63)
const upToAll = <Item extends z.ZodType>(item: Item) => z.array(item).max(maxReleaseServices)

const serviceSchema = z.strictObject({
  Name: name,
  Dependencies: upToAll(
    z.strictObject({
      service: name,
      condition: z.enum(['service_started', 'service_healthy', 'service_completed_successfully']),
      isRequired: z.boolean(),
    }),
  ),
  Spec: z.unknown().exactOptional(),
  SpecVersion: z.int(),
  RegistryAuth: z.string().exactOptional(),
  HasFailureAction: z.literal(true).exactOptional(),
  StopsBefore: upToAll(name).min(1).exactOptional(),
})

const deploySchema: z.ZodType<SubmittedDeploy> = z.strictObject({
  Ticket: z.int(),
  Digest: z.string().max(128),
  FollowsSwarm: z.literal(true).exactOptional(),
  RestorePoint: z.enum(['required', 'optional']).exactOptional(),
  Services: upToAll(serviceSchema),
  Pruned: upToAll(name),
  Staged: upToAll(z.strictObject({ Kind: z.enum(dataKinds), ID: z.string().max(64) })),
})

/** Stores the release of a deploy, and responds at once. The leader carries it out. */
export const deployStack: ApiHandler<'POST /mesh/releases/{}'> = async (context, request) => {
  context.requireManager()
  const body = decode(deploySchema, await readJson(request.req, maxRequestEntries), 'release')
  const names = body.Services.map(({ Name }) => Name.toLowerCase())
  if (new Set(names).size < names.length) throw badRequest('a release has a service twice')

  const stored = await retryOnContention(context, async (view) => {
    const { caller } = request
    const stack = stackOf(view.catalog, request)
    const state = () => ({
      view,
      caller,
      stack,
      nowMs: context.deps.clock.nowMs(),
      random: context.deps.random,
    })

    const store = async ({ Number, transactions }: ReleaseWrite): Promise<number | null> => {
      for (const changes of transactions) await context.write(changes)
      return Number
    }

    const joined = joinRelease(state(), body)
    if (joined !== null) return { Number: await store(joined), Services: [] }

    const {
      services: Services,
      changes,
      warnings,
    } = await checkDeploy({ context, view, caller, stack }, body)
    return {
      Number: await store(writeDeploy(state(), { ...body, Services }, changes)),
      Services: warnings,
    }
  })
  sendJson(request, 200, stored)
}

/**
 * Lets the same files wait for the release that is going on, as when a CI job is repeated. Returns null for others.
 *
 * @throws ApiError 409 if no deploy can be stored now, or if a later one has overtaken this one.
 */
export function joinRelease(
  { view: { catalog }, stack, nowMs }: ReleaseRequest,
  body: Pick<DeployRequest, 'Ticket' | 'Digest'>,
): ReleaseWrite | null {
  requireReleases(catalog)
  const ticket = redeemTicket(catalog, stack, body, nowMs)
  const [newest] = historyOf(catalog, stack)
  if (newest?.State === 'deploying' && newest.Digest === body.Digest) {
    return { Number: newest.Number, transactions: [ticket] }
  }
  refuseDuringDataRollback(catalog, stack)
  return null
}

/**
 * Builds the transactions of a deploy whose specs have passed their checks. One that changes nothing makes no release.
 *
 * @param others - Changes to commit with the release.
 */
export function writeDeploy(
  request: ReleaseRequest,
  body: DeployRequest,
  others: readonly Change[] = [],
): ReleaseWrite {
  const { view, caller, stack, nowMs, random } = request
  const { catalog } = view
  const { Digest, FollowsSwarm, Staged } = body
  const ticket = redeemTicket(catalog, stack, body, nowMs)

  const Number = nextNumberOf(catalog, stack)
  const draft = draftDeploy(
    catalog,
    { stack, number: Number, services: body.Services, pruned: body.Pruned },
    nowMs,
  )
  if (draft.own.size + draft.leftOut.size > maxReleaseServices) {
    throw tooLarge(
      `a stack can have at most ${maxReleaseServices} services`,
      'split it into several stacks',
    )
  }

  const [newest] = historyOf(catalog, stack)
  const isSettled = newest === undefined || (!isUnfinished(newest) && newest.State !== 'failed')
  if (isSettled && !changesServices(draft) && Staged.length === 0) {
    return { Number: null, transactions: [ticket] }
  }
  checkReleaser(catalog, caller, draft, false)

  const isOptional = body.RestorePoint === 'optional'
  const point = body.RestorePoint && beginForDeploy(request, stack, { isOptional, own: draft.own })
  const head = {
    Stack: stack,
    Number,
    User: userNameOf(catalog, caller),
    Digest,
    ...(FollowsSwarm && { FollowsSwarm }),
    ...(point?.id && { RestorePoint: point.id }),
    ...(Staged.length > 0 && { Staged }),
  }
  const last = [...ticket, ...(point?.changes ?? []), ...others]
  return { Number, transactions: storeRelease({ catalog, nowMs, random }, head, draft, last) }
}
