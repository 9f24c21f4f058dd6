import type { Command } from 'commander'
import { backupTimeHelp } from '../flags/backup-time.ts'
import { collect, listFormatHelp, objectFormatHelp } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import { moveVolume } from './move.ts'
import { failOverVolume, restoreVolume } from './restore.ts'
import { adoptVolume, inspectVolumes, listVolumes, removeVolumes } from './volume.ts'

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
  volume
    .command('adopt <volume> [node]')
    .description('Make a node the home of a volume, with the data that this node has')
    .option('--empty', 'Start without data; existing data is set aside, and the node is optional')
    .addHelpText(
      'after',
      '\nNothing is copied or removed. Tasks that use the volume restart on the chosen data.\n\n' +
        'Example:\n  meshctl volume adopt shop_data n2',
    )
    .action(withSession(adoptVolume))
  volume
    .command('rm <volume...>')
    .description('Remove unused volumes with their data, so that the next deploy starts empty')
    .option(
      '-f, --force',
      'Also if the home is down, if several nodes have data, or if the volume does not exist',
    )
    .addHelpText('after', '\nNAME@NODE removes only the copy of one node. Backups are not removed.')
    .action(withSession(removeVolumes))
  volume
    .command('move <volume> <node>')
    .description('Copy a volume to another node while its task runs, and restart the task there')
    .option('-d, --detach', 'Return without waiting for the move')
    .option('-q, --quiet', 'Do not print progress while waiting')
    .addHelpText('after', '\nTo cancel a move, name the node that the volume is still on.')
    .action(withSession(moveVolume))
  volume
    .command('restore <volume>')
    .description("Replace a volume's data with a backup, or restore that into a new volume")
    .option('--at <time>', backupTimeHelp)
    .option('--as <name>', 'Restore into a new volume, and leave this one as it is')
    .option('--node <node>', 'With --as: the node of the new volume (default: the same)')
    .option('--target <name>', 'Only from this backup target')
    .option('-y, --yes', 'Do not ask for confirmation')
    .action(withSession(restoreVolume))
  volume
    .command('failover <volume> [node]')
    .description(
      'Restore the last backup on another node while the home is down; later writes are lost',
    )
    .option('--at <time>', backupTimeHelp)
    .option('--target <name>', 'Only from this backup target')
    .option('-y, --yes', 'Do not ask for confirmation')
    .action(withSession(failOverVolume))
}
