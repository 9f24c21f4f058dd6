import { Option, type Command } from 'commander'
import type { WithSession } from '../session/session.ts'
import { sortKeys, type TopFlags } from './flags.ts'

const help = `
On a terminal, the table updates itself. If you pipe the output, the table is printed once, or
repeatedly if you pass --interval.

Keys:
  c m o r p e n  Sort by cpu, memory, open, requests, p95, errors or name
  v              Switch between services, tasks, nodes and routes
  arrow keys     Scroll
  q              Quit

A CPU value of 100 % is one full core. Rates are averages over the last 12 seconds. Stand-alone
containers and external servers behind the edge get rows too. The row "(no route)" counts the
requests that the edge answers without a route. With --routes, the columns 2XX to 5XX count the
responses of the last 5 minutes, and LEFT counts the clients that left before a response (499).

With --tasks, you also see stand-alone containers, builds, and the rest of each machine. A "?" in
the column TASKS stands for the tasks of a node that does not respond.

Examples:
  meshctl top --sort requests
  meshctl top web --no-stream --format '{{.Name}} {{.Memory}}'`

/** Declares the command `meshctl top`. Its code is loaded only when it runs. */
export function addTopCommand(program: Command, withSession: WithSession): void {
  program
    .command('top [service|stack]')
    .description(
      'Show the live CPU, memory and traffic of services, or of the tasks of a service or stack',
    )
    .option('--tasks', 'Show tasks instead of services')
    .addOption(new Option('--nodes', 'Show nodes instead of services').conflicts('tasks'))
    .addOption(
      new Option('--routes', "Show the edge's routes instead of services").conflicts([
        'tasks',
        'nodes',
      ]),
    )
    .addOption(
      new Option('--sort <column>', 'Sort by this column; open is the number of open connections')
        .choices(sortKeys)
        .default('cpu'),
    )
    .option('--no-stream', 'Print the table once')
    .option('--interval <duration>', 'Time between updates, at least 1s (default 2s)')
    .option('--format <format>', "Output format: table, json, a Go template, or 'table TEMPLATE'")
    .addHelpText('after', help)
    .action(
      withSession(async (session, service: string | undefined, flags: TopFlags) =>
        (await import('./top.ts')).showTop(session, service, flags),
      ),
    )
}
