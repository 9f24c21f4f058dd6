import type { Command } from 'commander'
import { repeatedOption } from '../flags/flag-values.ts'
import type { WithSession } from '../session/session.ts'

const importHelp = `
Name Traefik's container or service, or the Compose or stack files that define
it. If they define several, add the name of the service. Run it on Traefik's
machine, which has the mounted files. Only --switch and --back change Traefik;
they are for a container of Compose or docker run, and can be repeated after an
interruption.

Examples:
  meshctl edge import compose.yaml --dry-run
  meshctl edge import traefik --entrypoint-add web=8080,websecure=8443
  meshctl edge import traefik --switch
  meshctl edge import --back`

/** Declares `meshctl edge import`, after `edge` itself. */
export function addEdgeImportCommand(program: Command, withSession: WithSession): void {
  const edge = program.commands.find((command) => command.name() === 'edge')
  edge
    ?.command('import [traefik...]')
    .description(
      "Take over a Traefik's settings, dynamic files and certificates, and enable the edge",
    )
    .option('--dry-run', 'Report what would be imported and what would differ, and change nothing')
    .option(
      '--switch',
      'Compare both proxies, stop Traefik, and take its ports, names and addresses',
    )
    .option('--back', 'Undo the switch: disable the edge, and start Traefik')
    .option('-y, --yes', 'Do not ask before a switch')
    .option('--timeout <duration>', 'Maximum time for a site to work after a switch (default: 15s)')
    .addOption(repeatedOption('--accept <id>', 'Accept one risk, by the id that the import prints'))
    .addOption(
      repeatedOption(
        '--entrypoint-add <name=port[/udp]>',
        "Open an entry point on this port instead of Traefik's",
      ),
    )
    .addHelpText('after', importHelp)
    .action(
      withSession(async (session, words: string[], flags: object) =>
        (await import('./import.ts')).importTraefik(session, words, flags),
      ),
    )
}
