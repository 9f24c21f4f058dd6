// `meshctl cluster downgrade validate`.
import type { DowngradeLoss } from '#model/cluster/downgrade.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'

/** Formats a loss as one line. A container's labels may have chosen a part of the text. */
const formatLoss = ({ Subject, Effect }: DowngradeLoss): string =>
  `  ${Subject}: ${Effect}`.replaceAll(/\p{Cc}/gu, '?')

/**
 * Prints what the previous release would ignore.
 *
 * @throws CommandError if that includes a guard.
 */
export async function validateDowngrade({ client, io }: Session): Promise<void> {
  const { Version, Losses, Warnings } = await client.call('GET /mesh/downgrade')
  const { guard, feature } = Object.groupBy(Losses, ({ Kind }) => Kind)
  if (guard) io.out(`Guards that ${Version} drops:\n${guard.map(formatLoss).join('\n')}\n`)
  if (feature) io.out(`What stops working:\n${feature.map(formatLoss).join('\n')}\n`)
  for (const warning of Warnings) io.err(`warning: ${warning}\n`)

  if (guard) {
    throw new CommandError(exitCodes.conflict, {
      what: `going back to ${Version} would open what is closed now`,
      why: `meshd ${Version} ignores the guards above`,
      hint: 'replace each guard, or remove what it protects; see "Going back" in docs/operations.md',
    })
  }
  const scope = Warnings.length > 0 ? ' that this node knows' : ''
  io.out(`Going back to ${Version} drops no guard${scope}.\n`)
}
