import { Option, type Command } from 'commander'
import { backupTimeHelp } from '../flags/backup-time.ts'
import { listFormatHelp, withFormatFlags } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import { listBackups, requestAndWait } from './backups.ts'
import { printDump, printPasswords } from './by-hand.ts'
import { addTarget, listTargets, removeTargets, updateTarget } from './targets.ts'

const secretHelp =
  'Name of a secret that holds the private SSH key, or the S3 credentials and any private CA certificate'

const targetExamples = `
Examples:
  meshctl backup target add offsite s3:s3.example.com/backups --secret s3_keys
  meshctl backup target add nas sftp:backup@nas.example.com:/srv/backups --secret ssh_key
  meshctl backup target add spare node:n3 --schedule '30 2 * * *'`

const waysBack = `
To get data back:
  meshctl volume restore STACK       All volumes of an application
  meshctl volume restore VOLUME      One volume; also written backup restore
  meshctl cluster snapshot restore   Services and settings of a running cluster
  meshctl cluster recover ADDRESS    Everything, after the cluster was lost`

/** Declares `meshctl backup` and its subcommands. */
export function addBackupCommands(program: Command, withSession: WithSession): void {
  const backup = program
    .command('backup')
    .description("Back up volumes and the cluster's state")
    .addHelpText('after', waysBack)

  const target = backup.command('target').description('Manage the places that hold backups')
  target
    .command('add <name> <address>')
    .summary('Add a place for backups: S3, SFTP or a node')
    .description(
      "Add a place for backups: an S3 bucket, an SFTP server or a node. meshd then backs up the cluster's state there, and each volume that has a home (see `meshctl volume --help`).",
    )
    .option('--secret <name>', secretHelp)
    .option('--schedule <cron>', 'When to back up, as for mesh.job.schedule (default: @daily)')
    .option('--timezone <zone>', 'The time zone of the schedule (default: UTC)')
    .option(
      '--password-file <file>',
      'File with the password of backups that are already at this address, or - for standard input',
    )
    .addHelpText('after', targetExamples)
    .action(withSession(addTarget))
  target
    .command('update <name>')
    .description('Change a target, and keep its password and its list of backups')
    .option(
      '--address <address>',
      "New address of the target; pass the same SFTP address again to accept the server's new host key",
    )
    .option('--secret <name>', secretHelp)
    .option('--schedule <cron>', 'When to back up, as for mesh.job.schedule')
    .option('--timezone <zone>', 'The time zone of the schedule')
    .action(withSession(updateTarget))
  withFormatFlags(target.command('ls'), 'names')
    .description('List targets')
    .action(withSession(listTargets))
  target
    .command('rm <target...>')
    .description(
      'Stop backing up to targets. The backups are not deleted, but meshd forgets their passwords.',
    )
    .option('-y, --yes', 'Do not ask for confirmation')
    .action(withSession(removeTargets))

  backup
    .command('ls [stack|service|volume]')
    .summary('List backups and their status')
    .description(
      'Show the status of all backups. With a name, list the backups of that stack, service or volume; the name "cluster" lists those of the cluster\'s state.',
    )
    .option('--target <name>', 'Only on this target')
    .option('-q, --quiet', 'Print only IDs')
    .option('--format <format>', listFormatHelp)
    .action(withSession(listBackups))

  backup
    .command('run [stack|service|volume]')
    .summary('Take a backup now')
    .description(
      "Back up a stack, a service or a volume now (default: everything). The cluster's state is backed up too.",
    )
    .option('--target <name>', 'Only to this target')
    .option('-d, --detach', 'Do not wait for the result')
    .action(withSession(requestAndWait.bind(null, 'backup')))
  backup
    .command('verify [stack|service|volume]')
    .summary('Test that a backup can be restored')
    .description(
      'Test that the newest backup of a stack, a service or a volume can be restored (default: everything). Your live data is not changed.',
    )
    .option('--target <name>', 'Only from this target')
    .addOption(
      new Option(
        '--accept <id>',
        'Confirm that a backup is right although it is much smaller than the one before',
      ).choices(['backup:size']),
    )
    .option('-d, --detach', 'Do not wait for the result')
    .action(withSession(requestAndWait.bind(null, 'verify')))

  backup
    .command('dump <volume>')
    .summary('Print a stored database dump')
    .description(
      "Print a dump that the command in the label mesh.backup.dump has made. The dump's age goes to standard error.",
    )
    .option('--at <time>', backupTimeHelp)
    .option('--target <name>', 'Only from this target')
    .action(withSession(printDump))
  backup
    .command('password <stack|service|volume>')
    .summary('Print what restic needs to read the backups')
    .description(
      'Print the repositories and passwords with which restic can read the backups of a stack, a service, a volume or "cluster"',
    )
    .option('--target <name>', 'Only on this target')
    .option('-q, --quiet', 'Print only passwords')
    .option('--format <format>', listFormatHelp)
    .action(withSession(printPasswords))
}
