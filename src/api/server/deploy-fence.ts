// Refuses the writes of a deploy that a later deploy has overtaken; see `model/cluster/stack-ticket.ts`.
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { typedBody, updateChange } from '#model/catalog-object.ts'
import { stackDeployKind } from '#model/cluster/stack-ticket.ts'
import { namespaceLabel, type ServiceSpec } from '#model/docker.ts'
import { ApiError } from './api-error.ts'

/** 409: a later deploy has begun to change the stack. */
export const overtaken = (stack: string): ApiError =>
  new ApiError({
    status: 409,
    code: 'api/overtaken',
    what: `this deploy of stack ${stack} was replaced by a later deploy`,
    why: 'it stops here, so that it does not overwrite the later version',
    hint: `see what runs now with \`meshctl stack ps ${stack}\``,
  })

/**
 * Checks the fencing token of a write to an object of a stack.
 *
 * @param token - Null for a write that is not part of a deploy.
 * @returns The changes to commit with the write, so that no later deploy begins in between.
 * @throws ApiError `api/overtaken`.
 */
export function checkFence(
  catalog: CatalogReader,
  token: string | null,
  { Labels }: Pick<ServiceSpec, 'Labels'>,
): Change[] {
  const latest = catalog.get(stackDeployKind, Labels?.[namespaceLabel] ?? '')
  if (token === null || latest === undefined) return []
  const body = typedBody(stackDeployKind, latest)
  if (body.Token !== token) throw overtaken(latest.id)
  return [updateChange(latest, body)]
}
