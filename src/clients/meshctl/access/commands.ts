import type { Command } from 'commander'
import { listFormatHelp } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import { listAccess } from './access.ts'

const help = `
You can name a Compose project like a stack. The list is computed from the
cluster's settings, and does not take your firewall into account.

Examples:
  meshctl access shop
  meshctl access --format '{{.Destination}} {{.Address}} {{.Guards}}'`

/** Declares `meshctl access`. */
export function addAccessCommand(program: Command, withSession: WithSession): void {
  program
    .command('access [service|stack|container]')
    .description(
      'List how each service can be reached, by whom, and which passwords or other checks protect it',
    )
    .option('--format <format>', listFormatHelp)
    .addHelpText('after', help)
    .action(withSession(listAccess))
}
