import type { Command } from 'commander'
import { listFormatHelp } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import { listAccess } from './access.ts'

const help = `
A Compose project counts as a stack. The list follows from the cluster's
settings, and does not know your firewall.

Examples:
  meshctl access shop
  meshctl access --format '{{.Destination}} {{.Address}} {{.Guards}}'`

/** Declares `meshctl access`. */
export function addAccessCommand(program: Command, withSession: WithSession): void {
  program
    .command('access [service|stack|container]')
    .description('List every way to each service, with who can use it and its guards')
    .option('--format <format>', listFormatHelp)
    .addHelpText('after', help)
    .action(withSession(listAccess))
}
