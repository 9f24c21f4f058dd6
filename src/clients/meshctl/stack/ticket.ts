// A deploy's place among the deploys of its stack; see `model/cluster/stack-ticket.ts`.
import { hash } from 'node:crypto'
import type { FencingToken, StackTicket } from '#model/cluster/stack-ticket.ts'
import { refusalOf } from '../../api-client/client-error.ts'
import type { Stack } from '../../compose/stack/stack.ts'
import type { Session } from '../session/session.ts'

/** Draws a ticket. Returns null if the manager has none to give, as in version 1.2. */
export const drawTicket = ({ client }: Session, stack: string): Promise<StackTicket | null> =>
  client.call('GET /mesh/stacks/{}/ticket', stack).catch((error: unknown) => {
    // Only an admin is told that an endpoint is unknown. The check of the plan refuses a wrong role.
    if ([403, 404].includes(refusalOf(error)?.status ?? 0)) return null
    throw error
  })

/**
 * Redeems a ticket before the deploy's first change. From then on, no older deploy can write.
 *
 * @throws ClientError if a later deploy has begun its changes.
 */
export async function redeemTicket(
  { client }: Session,
  ticket: StackTicket | null,
  { name, services, data }: Stack,
): Promise<Partial<FencingToken>> {
  if (ticket === null) return {}
  const Digest = hash('sha256', JSON.stringify([...services, ...data].map(({ spec }) => spec)))
  return client.call('POST /mesh/stacks/{}/ticket', name, { body: { ...ticket, Digest } })
}

/** Whether a write was refused because a later deploy has begun its changes. */
export const isOvertaken = (error: unknown): boolean => refusalOf(error)?.code === 'api/overtaken'
