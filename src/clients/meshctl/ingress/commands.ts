import type { Command } from 'commander'
import { listFormatHelp } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import { listIngress } from './ingress.ts'

/** Declares `ingress`. */
export function addIngressCommands(program: Command, withSession: WithSession): void {
  const ingress = program.command('ingress').description('Inspect published ports')
  ingress
    .command('ls')
    .description('List the published ports of every node, with any problems')
    .option('-q, --quiet', 'Print only IDs (node/port/protocol)')
    .option('--format <format>', listFormatHelp)
    .action(withSession(listIngress))
}
