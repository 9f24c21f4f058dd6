import type { Command } from 'commander'
import { listFormatHelp, withFormatFlags } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import { listErrors, listIngress } from './ingress.ts'

/** Declares `meshctl ingress` and its subcommands. */
export function addIngressCommands(program: Command, withSession: WithSession): void {
  const ingress = program
    .command('ingress')
    .description('Inspect published ports and failed requests')
  withFormatFlags(ingress.command('ls'), 'IDs (node/port/protocol)')
    .description('List the published ports of every node, with any problems')
    .action(withSession(listIngress))
  ingress
    .command('errors')
    .description('List why requests and TLS handshakes have failed in the last day, newest first')
    .option('--format <format>', listFormatHelp)
    .action(withSession(listErrors))
}
