// What the requests about releases share: their stack, their user, and what a releaser may release.
import * as z from 'zod'
import type { ReleaseDraft } from '#manager/releases/store-release.ts'
import type { Random } from '#mesh/base/random.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import type { ClusterView } from '#model/observed.ts'
import { getBody } from '#model/catalog-object.ts'
import { changedFixedFields } from '#model/cluster/free-fields.ts'
import { listOf } from '#model/formats/words.ts'
import { serviceByName } from '#model/service.ts'
import { decode } from '../server/decode.ts'
import type { Caller } from '../server/deps.ts'
import { releaserRefusal, releaserScopeOf } from '../server/releaser-scope.ts'
import type { RequestContext } from '../server/request-context.ts'
import { notFound } from '../server/api-error.ts'
import { requireVersion } from '../server/version-guards.ts'

/** Who asks for a deploy or a rollback, and in which state. */
export interface ReleaseRequest {
  readonly view: ClusterView
  readonly caller: Caller
  readonly stack: string
  readonly nowMs: number
  readonly random: Random
}

/** The transactions of a request in their order, with the number of its release. That is null if nothing changes. */
export interface ReleaseWrite {
  readonly Number: number | null
  readonly transactions: readonly (readonly Change[])[]
}

/**
 * Returns the name of the stack that a request is about.
 *
 * @throws ApiError 404 if the caller is a releaser of other stacks.
 */
export function stackOf(catalog: CatalogReader, { reference, caller }: RequestContext): string {
  const stack = decode(z.string().max(200), reference, 'stack name')
  const scope = releaserScopeOf(catalog, caller)
  if (scope === null || scope.stacks.includes(stack)) return stack
  throw notFound('stack', stack)
}

/** Checks that every manager can carry out a release. */
export const requireReleases = (catalog: CatalogReader): void =>
  requireVersion(catalog, 'a deploy or a rollback of a stack', { version: '1.5', role: 'manager' })

/** Returns the name under which a caller makes a release. */
export const userNameOf = (catalog: CatalogReader, caller: Caller): string =>
  caller.kind === 'user' ? (getBody(catalog, 'user', caller.id)?.Name ?? caller.id) : '(socket)'

/**
 * Checks that a releaser's release only updates services, and that neither of its sets has another fixed field.
 * Otherwise a releaser could undo a deployer's change, by a rollback or by a release that fails on purpose.
 *
 * @throws ApiError 403 that names the fields.
 */
export function checkReleaser(
  catalog: CatalogReader,
  caller: Caller,
  { own, before, leftOut }: ReleaseDraft,
  isRollback: boolean,
): void {
  if (releaserScopeOf(catalog, caller) === null) return
  const [removed] = leftOut.keys()
  if (removed !== undefined) {
    throw releaserRefusal(`stop or remove service ${removed}`, 'it may only update services')
  }

  for (const [name, { Spec }] of own) {
    const { body } = serviceByName(catalog, name) ?? {}
    if (body === undefined || body.Inactive !== undefined) {
      throw releaserRefusal(`create service ${name}`, 'it may only update services')
    }

    const [field] = changedFixedFields(body.Spec, Spec)
    if (field !== undefined) {
      const hint = 'ask an admin or a deployer to roll it back'
      throw releaserRefusal(`roll back ${name}`, `that would change ${field}`, hint)
    }

    const former = before.get(name)?.Spec
    const undone = former ? changedFixedFields(body.Spec, former) : ['the service']
    if (isRollback || undone.length === 0) continue
    throw releaserRefusal(
      `update service ${name} now`,
      `a deployer's update has not succeeded yet, so a failure would undo its change of ${listOf(undone)}`,
      'wait for that update, or ask an admin or a deployer to deploy a working version',
    )
  }
}
