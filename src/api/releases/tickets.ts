// Draws and redeems the tickets of deploys; see `model/cluster/stack-ticket.ts`.
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { deleteChange, getBody, newObject, putChange } from '#model/catalog-object.ts'
import { drawTicket, stackDeployKind, type StackTicket } from '#model/cluster/stack-ticket.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { ApiError } from '../server/api-error.ts'
import { outdatedClient } from '../server/release-errors.ts'
import { sendJson } from '../server/request-context.ts'
import { requireReleases, stackOf } from './access.ts'

/** A stack's latest deploy is forgotten after this time, so that removed stacks leave nothing behind. */
const keepMs = 7 * 24 * 3600_000
const maxDeletions = 100

/** `GET /mesh/releases/{stack}/ticket`. It stores nothing, so a deploy that fails early stops no other. */
export const getTicket: ApiHandler<'GET /mesh/releases/{}/ticket'> = async (context, request) => {
  const { catalog } = await context.linearizableView()
  requireReleases(catalog)
  sendJson(request, 200, drawTicket(catalog, stackOf(catalog, request), context.deps.clock.nowMs()))
}

/** `GET /mesh/stacks/{name}/ticket`: stops a deploy of meshctl 1.4 before its first write. */
export const refuseOldDeploy: ApiHandler<'GET /mesh/stacks/{}/ticket'> = () =>
  Promise.reject(outdatedClient())

/**
 * Builds the changes that redeem a ticket. They fail if another deploy of the stack is stored first.
 *
 * @throws ApiError `api/overtaken` if a later deploy of other files has redeemed its own.
 */
export function redeemTicket(
  catalog: CatalogReader,
  stack: string,
  { Ticket: drawn, Digest }: StackTicket & { readonly Digest: string },
  nowMs: number,
): Change[] {
  const latest = getBody(catalog, stackDeployKind, stack)
  if (latest !== undefined && latest.Digest !== Digest && drawn < latest.Ticket) {
    throw new ApiError({
      status: 409,
      code: 'api/overtaken',
      what: `this deploy of stack ${stack} was replaced by a later deploy`,
      why: 'it stops here, so that it does not overwrite the later version',
      hint: `see what runs now with \`meshctl stack history ${stack}\``,
    })
  }

  // A ticket from the future must not outrank the deploys that begin from now on.
  const Ticket = Math.max(
    Math.min(drawn, drawTicket(catalog, stack, nowMs).Ticket),
    latest?.Ticket ?? 0,
  )
  const object = newObject(stackDeployKind, stack, { Ticket, Digest })
  const expired = catalog
    .list(stackDeployKind)
    .filter(({ id, updatedAtMs }) => id !== stack && nowMs - updatedAtMs > keepMs)
    .slice(0, maxDeletions)
    .map(({ kind, id, version }) => deleteChange(kind, id, version))
  return [putChange(object, catalog.get(stackDeployKind, stack)?.version), ...expired]
}
