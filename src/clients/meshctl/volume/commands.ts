import type { Command } from 'commander'
import { backupTimeHelp } from '../flags/backup-time.ts'
import { collect, listFormatHelp, objectFormatHelp } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import { moveVolumes } from './move.ts'
import { restoreVolume } from './restore.ts'
import { inspectVolumes, listVolumes, removeVolumes } from './volume.ts'

const volumeHelp = `
A volume's home is the node that has its data, and the volume's task runs only
there. A named local volume gets a home if a single replica or a job mounts it.

If volumes on several nodes have the same name, select one with NAME@NODE. If a
volume and a stack have the same name, select the stack with stack/NAME.`

const removeHelp = `
NAME@NODE removes only the copies on that node. NAME@NODE/FOLDER removes a single
old copy that \`volume inspect\` lists, such as the copy that a move left behind.
A restore point goes for all its volumes. Backups are not removed.`

const restoreHelp = `
The command shows its plan, with the age of the data, and asks you before it
changes anything. All volumes that one task mounts are restored together.

To restore a whole stack, name the stack. You can then choose the backups only
with --at TIME and --target. The stack's tasks stay stopped until all volumes are
restored. If the command fails, run it again. With --as, the data replaces that of
another stack, or waits for its first deploy.

If a node is lost, node/NAME restores its volumes on other nodes. It takes the
same flags as a stack. It skips a replica that has its own volume, such as a
member of a replicated database, while another replica of that service runs.

Examples:
  meshctl volume restore shop
  meshctl volume restore shop --as staging
  meshctl volume restore shop_data --at 3h
  meshctl volume restore shop_data --from n2
  meshctl volume restore node/n2`

/**
 * Declares `meshctl volume` and its subcommands, and `backup restore` if the program has `backup`.
 */
export function addVolumeCommands(program: Command, withSession: WithSession): void {
  const volume = program
    .command('volume')
    .description('Manage the volumes of all nodes')
    .addHelpText('after', volumeHelp)
  volume
    .command('ls')
    .description(
      'List the named volumes of all nodes, with the node that has the data and the services that use it',
    )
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
    .description(
      'Show details of volumes, including where each copy of the data is and how old it is',
    )
    .option('-f, --format <format>', objectFormatHelp)
    .action(withSession(inspectVolumes))

  volume
    .command('rm <volume...>')
    .description('Remove unused volumes with their data, so that the next deploy starts empty')
    .option(
      '-f, --force',
      'Remove it even if its node is down, or if you would lose the newest copy or a copy with different data; ignore a volume that does not exist',
    )
    .addHelpText('after', removeHelp)
    .action(withSession(removeVolumes))
  volume
    .command('move <volume|stack> <node>')
    .description('Copy a volume to another node while its task runs, and restart the task there')
    .option('-d, --detach', 'Return without waiting for the move')
    .option('-q, --quiet', 'Do not print progress while waiting')
    .addHelpText(
      'after',
      '\nTo cancel a move, run this command with the node that the volume is still on.',
    )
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
    .description(
      'Restore the volumes of a stack from backups, or restore one volume from a backup or another copy',
    )
    .option(
      '--from <copy>',
      'The ID of a copy that `volume inspect` lists (default: the newest backup)',
    )
    .option('--at <time>', backupTimeHelp)
    .option(
      '--empty',
      'Restart with an empty volume; its current data is moved to a separate folder, and not deleted',
    )
    .option(
      '--node <node>',
      "Restore onto this node, where the task then runs (default: the volume's current node, unless that node is down)",
    )
    .option(
      '--only',
      'Restore only this volume, and not the other volumes that the same task mounts',
    )
    .option(
      '--as <name>',
      'Restore into a new volume of this name, or a stack into the volumes of the stack of this name; the original stays as it is',
    )
    .option('--target <name>', 'Only from this backup target')
    .option(
      '--images',
      'Also return the services to the images that they ran when the backup was taken',
    )
    .option(
      '--accept <id>',
      'backup:image restores only the data, although a service has another image now; backup:size takes a run with a shrunken backup',
      collect,
    )
    .option('-y, --yes', 'Do not ask for confirmation')
    .addHelpText('after', restoreHelp)
