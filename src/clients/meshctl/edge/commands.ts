import type { Command } from 'commander'
import {
  applyDynamicFile,
  disableEdge,
  edgeOptions,
  enableEdge,
  inspectEdge,
  listRoutes,
} from './edge.ts'
import { withListFlags, withOptions } from '../flags/common-flags.ts'
import type { WithSession } from '../session.ts'

/** Adds `edge` and `route`. */
export function addEdgeCommands(program: Command, withSession: WithSession): void {
  const edge = program.command('edge').description('Manage host routing and HTTPS')
  withOptions(edge.command('enable'), edgeOptions)
    .description('Open the entry points on every node, or change their settings')
    .addHelpText('after', '\nExample:\n  meshctl edge enable --acme-email ops@example.com')
    .action(withSession(enableEdge))
  edge.command('disable').description('Close the entry points').action(withSession(disableEdge))
  edge
    .command('inspect')
    .description('Show the settings of the edge')
    .option('-f, --format <format>', 'Output format: json, or a Go template')
    .action(withSession(inspectEdge))
  edge
    .command('apply <file>')
    .description("Replace the NAME@file middlewares with those of a file in Traefik's format")
    .action(withSession(applyDynamicFile))
  const route = program.command('route').description('Inspect the routes of the edge')
  withListFlags(route.command('ls').alias('list'))
    .description('List routes, with any problems of their labels')
    .action(withSession(listRoutes))
}
