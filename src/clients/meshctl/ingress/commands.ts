import type { Command } from 'commander'
import { withFormatFlags } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import { listIngress } from './ingress.ts'

/** Declares `meshctl ingress` and its subcommands. */
export function addIngressCommands(program: Command, withSession: WithSession): void {
  const ingress = program.command('ingress').description('Inspect published ports')
  withFormatFlags(ingress.command('ls'), 'IDs (node/port/protocol)')
    .description('List the published ports of every node, with any problems')
    .action(withSession(listIngress))
}
