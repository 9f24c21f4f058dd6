// Orders the deploys of a stack, so that an older deploy cannot overwrite a newer one.
//
// A deploy draws a ticket when it begins, and sends it with its release. That is refused once a deploy with a
// later ticket has been stored. Nobody waits, so there is no lock that an interrupted deploy could leave behind.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { getBody } from '../catalog-object.ts'

/** The catalog kind of the latest deploy of a stack, also of one that changed nothing. The id is the stack's name. */
export const stackDeployKind = 'stack-deploy'

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly [stackDeployKind]: { readonly Ticket: number; readonly Digest: string }
  }
}

/** A deploy's place in the order of its stack's deploys. */
export interface StackTicket {
  /** Higher for a deploy that began later. */
  readonly Ticket: number
}

/** Draws a ticket. It is the time, unless the latest deploy had a clock that was ahead. */
export const drawTicket = (catalog: CatalogReader, stack: string, nowMs: number): StackTicket => ({
  Ticket: Math.max(Math.floor(nowMs), (getBody(catalog, stackDeployKind, stack)?.Ticket ?? 0) + 1),
})
