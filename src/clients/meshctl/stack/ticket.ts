// A deploy's place among the deploys of its stack; see `model/cluster/stack-ticket.ts`.
import { hash } from 'node:crypto'
import { isOlderRelease } from '#mesh/base/version-skew.ts'
import type { FencingToken, StackTicket, TicketRedemption } from '#model/cluster/stack-ticket.ts'
import { deployNumberOf } from '#model/deploy-mark.ts'
import { refusalOf } from '../../api-client/client-error.ts'
import type { ServiceStep } from '../../compose/stack/plan.ts'
import type { Stack } from '../../compose/stack/stack.ts'
import type { Session } from '../session/session.ts'

/** Draws a ticket, which stores nothing. */
export const drawTicket = ({ client }: Session, stack: string): Promise<StackTicket> =>
  client.call('GET /mesh/stacks/{}/ticket', stack)

/**
 * Redeems a ticket before the deploy's first change. From then on, no older deploy can write.
 *
 * @throws ClientError if a later deploy has begun its changes.
 */
export const redeemTicket = (
  { client }: Session,
  ticket: StackTicket,
  stack: Stack,
): Promise<FencingToken> =>
  client.call('POST /mesh/stacks/{}/ticket', stack.name, { body: redemptionOf(ticket, stack) })

const redemptionOf = (ticket: StackTicket, { services, data }: Stack): TicketRedemption => ({
  ...ticket,
  Digest: hash('sha256', JSON.stringify([...services, ...data].map(({ spec }) => spec))),
})

/**
 * Reserves the short names that a deploy adds, before it submits a service; see `model/cluster/reserved-names.ts`.
 *
 * @throws ClientError if a later deploy has begun its changes.
 */
export async function reserveNames(
  session: Session,
  ticket: StackTicket,
  stack: Stack,
  steps: readonly ServiceStep[],
): Promise<void> {
  const adding = steps.filter(
    ({ action, changes }) =>
      action === 'create' || changes.some(({ field }) => field.startsWith('Networks.')),
  )
  const attachments = adding.flatMap(({ spec }) => spec.TaskTemplate.Networks ?? [])
  if (attachments.length === 0 || (await hasOldManager(session))) return

  const Networks = Array.from(
    Map.groupBy(attachments, ({ Target }) => Target),
    ([Name, all]) => ({ Name, Aliases: all.flatMap(({ Aliases = [] }) => Aliases) }),
  )
  const Names = { Deploy: deployNumberOf(adding[0]?.spec), Networks }
  const body = { ...redemptionOf(ticket, stack), Names }
  await session.client.call('POST /mesh/stacks/{}/ticket', stack.name, { body })
}

/** Whether a manager of 1.3 could lead the deploy. */
export async function hasOldManager({ client }: Session): Promise<boolean> {
  const nodes = await client.call('GET /nodes')
  return nodes.some(
    ({ Spec, Description }) =>
      Spec.Role === 'manager' && isOlderRelease(Description.MeshVersion ?? '', '1.4'),
  )
}

/** Whether a write was refused because a later deploy has begun its changes. */
export const isOvertaken = (error: unknown): boolean => refusalOf(error)?.code === 'api/overtaken'
