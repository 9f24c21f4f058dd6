import type { Command } from 'commander'
import { showEvents } from './events.ts'
import { listIngress, listRouteTraffic } from './ingress.ts'
import { showInfo } from '../swarm/swarm.ts'
import { collect, listFormatHelp } from '../flags/common-flags.ts'
import type { WithSession } from '../session.ts'

/** Adds `ingress`, `events` and `info`. */
export function addStatusCommands(program: Command, withSession: WithSession): void {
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
  program
    .command('events')
    .description('Stream cluster events')
    .option(
      '--since <time>',
      'Include past events from this time (a timestamp, or a duration such as 10m)',
    )
    .option('--until <time>', 'Stop streaming at this time')
    .option(
      '-f, --filter <key=value>',
      'Show only matching events (keys include type, event, service, node, task)',
      collect,
    )
    .option('--format <format>', 'Output format: json, or a Go template')
    .action(withSession(showEvents))
  program
    .command('info')
    .description('Show information about the daemon and its cluster')
    .option('-f, --format <format>', 'Output format: json, or a Go template')
    .action(withSession(showInfo))
}
