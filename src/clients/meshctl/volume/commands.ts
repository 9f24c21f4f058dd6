import type { Command } from 'commander'
import { collect, listFormatHelp, objectFormatHelp } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import { inspectVolumes, listVolumes } from './volume.ts'

/** Declares `volume`. */
export function addVolumeCommands(program: Command, withSession: WithSession): void {
  const volume = program
    .command('volume')
    .description('Manage the volumes of all nodes')
    .addHelpText('after', '\nIf a name has several homes, NAME@NODE selects one.')
  volume
    .command('ls')
    .description('List the named volumes of all nodes, with their homes and services')
    .option('-q, --quiet', 'Print only names')
    .option(
      '-f, --filter <key=value>',
      'Show only matching volumes (name, node, service, kind)',
      collect,
    )
    .option('--format <format>', listFormatHelp)
    .action(withSession(listVolumes))
  volume
    .command('inspect <volume...>')
    .description('Show details of volumes, and the nodes that have a copy')
    .option('-f, --format <format>', objectFormatHelp)
    .action(withSession(inspectVolumes))
}
