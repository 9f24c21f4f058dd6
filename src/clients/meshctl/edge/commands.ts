import type { Command, Option } from 'commander'
import { edgeLimits } from '#model/labels/edge-limits.ts'
import { applyDynamicFile, disableEdge, enableEdge, inspectEdge, listRoutes } from './edge.ts'
import { acmeOptions } from '../flags/acme-flags.ts'
import { objectFormatHelp, withListFlags, withOptions } from '../flags/common-flags.ts'
import { booleanOptions, repeatedOption, valueOption } from '../flags/flag-values.ts'
import type { WithSession } from '../session/session.ts'

const enableOptions: readonly Option[] = [
  ...acmeOptions,
  ...booleanOptions('--redirect-https', 'Redirect every request on web to HTTPS'),
  ...booleanOptions('--tls-default', 'Use TLS on websecure for routers without a tls label'),
  ...booleanOptions('--exposed-by-default', 'Expose services without traefik.enable=true'),
  ...booleanOptions('--insecure-skip-verify', 'Do not verify the certificates of HTTPS tasks'),
  repeatedOption(
    '--constraint <constraint>',
    'Serve the edge only on nodes that meet this placement constraint (none: on all nodes)',
  ),
  valueOption('--http-port <port>', 'Port of the entry point web (default 80)'),
  valueOption('--https-port <port>', 'Port of the entry point websecure (default 443)'),
  repeatedOption('--entrypoint <name=port[/udp]>', 'Add an entry point, or change its port'),
  repeatedOption('--entrypoint-rm <name>', 'Remove an entry point'),
  repeatedOption(
    '--trust <cidr>',
    'Accept client addresses from these proxies, and from containers only if their subnet is named exactly (none: from no proxy)',
  ),
  valueOption(
    '--access-log <mode>',
    "Log requests to a file in Traefik's format (common, json), to the node's log (all, or a share such as 1/100), or not (off)",
  ),
  valueOption(
    '--network <name>',
    'Dial tasks from this network if they are on it (none: from any)',
  ),
  valueOption('--ping <entrypoint>', 'Answer /ping there even if a route matches (none: nowhere)'),
  ...Object.entries(edgeLimits).map(([name, help]) =>
    valueOption(
      `--${name} <${name.endsWith('timeout') ? 'duration' : name.endsWith('size') ? 'size' : 'count'}>`,
      help,
    ),
  ),
]

/** Declares `edge` and `route`. */
export function addEdgeCommands(program: Command, withSession: WithSession): void {
  const edge = program.command('edge').description('Manage host routing and HTTPS')
  withOptions(edge.command('enable'), enableOptions)
    .description('Open the entry points, or change their settings')
    .addHelpText(
      'after',
      '\nThe value default resets a timeout or a limit.\n\nExamples:\n  meshctl edge enable --acme-email ops@example.com\n  meshctl edge enable --constraint node.labels.edge==true',
    )
    .action(withSession(enableEdge))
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
