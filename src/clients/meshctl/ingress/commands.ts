import type { Command } from 'commander'
import { listFormatHelp } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import { listIngress, listRouteTraffic } from './ingress.ts'

/** Declares `ingress`. */
export function addIngressCommands(program: Command, withSession: WithSession): void {
  const ingress = program.command('ingress').description('Inspect published ports and traffic')
  ingress
    .command('ls')
    .description('List the published ports of every node, with any problems')
    .option('-q, --quiet', 'Print only IDs (node/port/protocol)')
    .option('--format <format>', listFormatHelp)
    .action(withSession(listIngress))
  ingress
    .command('routes')
    .description("Show the requests of the edge's routes, summed over all nodes")
    .option('-q, --quiet', 'Print only the names of routes')
    .option('--format <format>', listFormatHelp)
    .action(withSession(listRouteTraffic))
}
