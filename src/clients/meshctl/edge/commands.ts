import type { Command } from 'commander'
import {
  applyDynamicFile,
  disableEdge,
  enableEdge,
  inspectEdge,
  listRoutes,
  updateEdge,
} from './edge.ts'
import { enableOptions, updateHelp, updateOptions } from './settings-flags.ts'
import { objectFormatHelp, withListFlags, withOptions } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'

/** Declares `edge` and `route`. */
export function addEdgeCommands(program: Command, withSession: WithSession): void {
  const edge = program.command('edge').description('Manage host routing and HTTPS')
  withOptions(edge.command('enable'), enableOptions())
    .description('Open the entry points; `edge update` changes their settings')
    .addHelpText('after', '\nExample:\n  meshctl edge enable --acme-email ops@example.com')
    .action(withSession(enableEdge))
  withOptions(edge.command('update'), updateOptions())
    .description('Change the settings of the edge, also before it is enabled')
    .addHelpText('after', updateHelp)
    .action(withSession(updateEdge))
  edge.command('disable').description('Close the entry points').action(withSession(disableEdge))
  edge
    .command('inspect')
    .description('Show the settings of the edge')
    .option('-f, --format <format>', objectFormatHelp)
    .action(withSession(inspectEdge))
  edge
    .command('apply <file>')
    .description(
      "Replace the NAME@file routers, services and middlewares with those of a file in Traefik's format",
    )
    .action(withSession(applyDynamicFile))
  const route = program.command('route').description('Inspect the routes of the edge')
  withListFlags(route.command('ls'))
    .description('List routes, with any problems of their labels')
    .option('--traffic', 'Show the requests of each route instead, summed over all nodes')
    .action(withSession(listRoutes))
}
