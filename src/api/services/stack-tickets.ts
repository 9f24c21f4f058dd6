// Handlers for `/mesh/stacks/{name}/ticket`; see `model/cluster/stack-ticket.ts`.
import * as z from 'zod'
import { generateId } from '#mesh/base/ids.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { deleteChange, getBody, newObject, putChange } from '#model/catalog-object.ts'
import { reservedNamesKind, type ReservedNames } from '#model/cluster/reserved-names.ts'
import { drawTicket, stackDeployKind } from '#model/cluster/stack-ticket.ts'
import { servicesInStack } from '#model/service.ts'
import { retryOnContention, type ApiHandler } from '../server/api-context.ts'
import { notFound } from '../server/api-error.ts'
import { decode, decodeBody } from '../server/decode.ts'
import { overtaken } from '../server/deploy-fence.ts'
import { releaserScopeOf } from '../server/releaser-scope.ts'
import { sendJson, type RequestContext } from '../server/request-context.ts'

/** A stack's latest deploy is forgotten after this time, so that removed stacks leave nothing behind. */
const keepMs = 7 * 24 * 3600_000
const maxDeletions = 100

const nameSchema = z.string().max(255)
const namesSchema = z.strictObject({
  Deploy: z.int(),
  Networks: z.array(z.strictObject({ Name: nameSchema, Aliases: z.array(nameSchema) })),
})

const redemptionSchema = z.strictObject({
  Ticket: z.int(),
  Version: z.int(),
  Digest: z.string().max(128),
  Names: namesSchema.exactOptional(),
})

/** `GET /mesh/stacks/{name}/ticket`. It stores nothing, so a deploy that fails early stops no other. */
export const getTicket: ApiHandler<'GET /mesh/stacks/{}/ticket'> = async (context, request) => {
  const { catalog } = await context.linearizableView()
  sendJson(request, 200, drawTicket(catalog, stackOf(catalog, request), context.deps.clock.nowMs()))
}

/** `POST /mesh/stacks/{name}/ticket`: redeems a ticket, unless a later deploy of other content has. */
export const redeemTicket: ApiHandler<'POST /mesh/stacks/{}/ticket'> = async (context, request) => {
  context.requireManager()
  const { Digest, Names, ...drawn } = await decodeBody(request, redemptionSchema, 'ticket')
  const response = await retryOnContention(context, async ({ catalog }) => {
    const stack = stackOf(catalog, request)
    const latest = getBody(catalog, stackDeployKind, stack)
    const isSame = latest?.Digest === Digest
    // Two deploys may draw the same ticket, and a second redemption must not take the token back.
    const mayReplace = Names === undefined && drawn.Ticket >= (latest?.Ticket ?? 0)
    if (latest !== undefined && !isSame && !mayReplace) throw overtaken(stack)

    // A ticket from the future must not outrank the deploys that begin from now on.
    const nowMs = context.deps.clock.nowMs()
    const next = drawTicket(catalog, stack, nowMs)
    const Ticket = Math.max(Math.min(drawn.Ticket, next.Ticket), latest?.Ticket ?? 0)
    const Token = isSame ? latest.Token : generateId(context.deps.random)

    const object = newObject(stackDeployKind, stack, { Ticket, Digest, Token })
    const change = putChange(object, catalog.get(stackDeployKind, stack)?.version)
    const keepsNames = isSame && Names === undefined
    const ofNames = keepsNames ? [] : replaceNames(catalog, stack, Names)
    await context.write([change, ...ofNames, ...deleteExpired(catalog, stack, nowMs)])
    return { Token, IsContended: next.Version !== drawn.Version }
  })
  sendJson(request, 200, response)
}

/** @throws ApiError 404 if the caller is a releaser of other stacks. */
function stackOf(catalog: CatalogReader, { reference, caller }: RequestContext): string {
  const stack = decode(z.string().max(200), reference, 'stack name')
  const scope = releaserScopeOf(catalog, caller)
  if (scope === null || scope.stacks.includes(stack)) return stack
  throw notFound('stack', stack)
}

/** Returns the changes that store the names of a stack's latest deploy, or delete those of an earlier one. */
function replaceNames(catalog: CatalogReader, stack: string, names?: ReservedNames): Change[] {
  const version = catalog.get(reservedNamesKind, stack)?.version
  if (names !== undefined) return [putChange(newObject(reservedNamesKind, stack, names), version)]
  return version === undefined ? [] : [deleteChange(reservedNamesKind, stack, version)]
}

const deleteExpired = (catalog: CatalogReader, except: string, nowMs: number): Change[] =>
  [...catalog.list(stackDeployKind), ...catalog.list(reservedNamesKind)]
    .filter(({ id, updatedAtMs }) => id !== except && nowMs - updatedAtMs > keepMs)
    .filter(({ kind, id }) => kind === stackDeployKind || servicesInStack(catalog, id).length === 0)
    .slice(0, maxDeletions)
    .map(({ kind, id, version }) => deleteChange(kind, id, version))
