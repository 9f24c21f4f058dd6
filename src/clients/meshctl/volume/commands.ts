import type { Command } from 'commander'
import { backupTimeHelp } from '../flags/backup-time.ts'
import { collect, listFormatHelp, objectFormatHelp } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import { moveVolumes } from './move.ts'
import { restoreVolume } from './restore.ts'
import { inspectVolumes, listVolumes, removeVolumes } from './volume.ts'

/**
 * Declares `meshctl volume` and its subcommands, and `backup restore` if the program has `backup`.
 */
export function addVolumeCommands(program: Command, withSession: WithSession): void {
  const volume = program
    .command('volume')
    .description('Manage the volumes of all nodes')
    .addHelpText(
      'after',
      '\nIf a name has several homes, NAME@NODE selects one. If a volume has the name of a stack,\nstack/NAME selects the stack.',
    )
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
    .command('inspect <volume|stack...>')
    .description('Show details of volumes, and every copy with its place and age')
    .option('-f, --format <format>', objectFormatHelp)
    .action(withSession(inspectVolumes))

  volume
    .command('rm <volume...>')
    .description('Remove unused volumes with their data, so that the next deploy starts empty')
    .option(
      '-f, --force',
      'Also if the home is down, if that takes the newest copy or different data, or if the volume does not exist',
    )
    .addHelpText(
      'after',
      '\nNAME@NODE removes only the copies of one node, and NAME@NODE/FOLDER one that was set aside.\nBackups are not removed.',
    )
    .action(withSession(removeVolumes))
  volume
    .command('move <volume|stack> <node>')
    .description('Copy a volume to another node while its task runs, and restart the task there')
    .option('-d, --detach', 'Return without waiting for the move')
    .option('-q, --quiet', 'Do not print progress while waiting')
    .addHelpText('after', '\nTo cancel a move, name the node that the volume is still on.')
    .action(withSession(moveVolumes))

  withRestoreFlags(volume.command('restore <volume|stack|node/NAME>')).action(
    withSession(restoreVolume),
  )
  // People look for it there too. It is the same command, so only the help of `backup` mentions it.
  const backup = program.commands.find((command) => command.name() === 'backup')
  if (backup !== undefined) {
    withRestoreFlags(backup.command('restore <volume|stack|node/NAME>', { hidden: true })).action(
      withSession(restoreVolume),
    )
  }
}

const withRestoreFlags = (command: Command): Command =>
  command
    .description('Return a stack to its backups, or a volume to a backup, another copy or no data')
    .option(
      '--from <copy>',
      'The ID of a copy that `volume inspect` lists (default: the newest backup)',
    )
    .option('--at <time>', backupTimeHelp)
    .option('--empty', 'Start this volume without data; what it holds is set aside')
    .option(
      '--node <node>',
      'The node that becomes the home (default: the same, unless it is down)',
    )
    .option('--only', 'Leave the other volumes of its task as they are')
    .option('--as <name>', 'Restore into a new volume, and leave this one as it is')
    .option('--target <name>', 'Only from this backup target')
    .option('-y, --yes', 'Do not ask for confirmation')
    .addHelpText(
      'after',
      '\nIt shows its plan, with the age of the data, and asks first. The volumes of one task are restored together.\n' +
        'A stack takes only --at TIME and --target. Its tasks stay stopped until all its volumes are restored;\nafter a failure, repeat the command.\n' +
        'node/NAME fails over the volumes of a lost node, and takes the same flags as a stack. It leaves a replica\nwith a volume of its own alone while another replica runs.\n\n' +
        'Examples:\n  meshctl volume restore shop\n  meshctl volume restore shop_data --at 3h\n  meshctl volume restore shop_data --from n2\n  meshctl volume restore node/n2',
    )
