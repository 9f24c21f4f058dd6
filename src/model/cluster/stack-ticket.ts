// Orders the deploys of a stack, so that an older deploy cannot overwrite a newer one.
//
// A deploy draws a ticket when it begins, and redeems it for a fencing token before its first change. Its
// writes carry that token, and are refused once a deploy with a later ticket has redeemed its own. Nobody
// waits, so there is no lock that an interrupted deploy could leave behind.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { getBody } from '../catalog-object.ts'
import type { ReservedNames } from './reserved-names.ts'

/** The catalog kind of the latest deploy that has begun to change a stack. The id is the stack's name. */
export const stackDeployKind = 'stack-deploy'

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly [stackDeployKind]: {
      readonly Ticket: number
      readonly Digest: string
      readonly Token: string
    }
  }
}

/** A deploy's place in the order of its stack's deploys. */
export interface StackTicket {
  /** Higher for a deploy that began later. */
  readonly Ticket: number
  /** The version of the stack's `stack-deploy` object when the ticket was drawn, or 0. */
  readonly Version: number
}

/** A ticket with what its deploy is about to write. Deploys with equal digests share their token. */
export interface TicketRedemption extends StackTicket {
  readonly Digest: string
  /** Only in a second redemption, once the deploy has its number. */
  readonly Names?: ReservedNames
}

/** The permission of a deploy to write. */
export interface FencingToken {
  readonly Token: string
  /** Whether another deploy has been active since the ticket was drawn, so that a plan may be outdated. */
  readonly IsContended: boolean
}

/** Draws a ticket. It is the time, unless the latest deploy had a clock that was ahead. */
export const drawTicket = (catalog: CatalogReader, stack: string, nowMs: number): StackTicket => ({
  Ticket: Math.max(Math.floor(nowMs), (getBody(catalog, stackDeployKind, stack)?.Ticket ?? 0) + 1),
  Version: catalog.get(stackDeployKind, stack)?.version ?? 0,
})
