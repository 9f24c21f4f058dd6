import { Option, type Command } from 'commander'
import { backupTimeHelp } from '../flags/backup-time.ts'
import { listFormatHelp, withFormatFlags } from '../flags/common-flags.ts'
import type { WithSession } from '../session/session.ts'
import { listBackups, requestAndWait } from './backups.ts'
import { printDump, printPasswords } from './by-hand.ts'
import { addTarget, listTargets, removeTargets, updateTarget } from './targets.ts'

const secretHelp = 'The secret with the S3 credentials and any private CA, or the private SSH key'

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
    .description("Back up every kept volume and the cluster's state to S3, SFTP or a node")
    .option('--secret <name>', secretHelp)
    .option('--schedule <cron>', 'When to back up, as for mesh.job.schedule (default: @daily)')
    .option('--timezone <zone>', 'The time zone of the schedule (default: UTC)')
    .option('--password-file <file>', 'The password of existing backups; - reads standard input')
    .addHelpText('after', targetExamples)
    .action(withSession(addTarget))
  target
    .command('update <name>')
    .description('Change a target, and keep its password and its list of backups')
    .option('--address <address>', 'The new place; the same SFTP address accepts a new host key')
    .option('--secret <name>', secretHelp)
    .option('--schedule <cron>', 'When to back up, as for mesh.job.schedule')
    .option('--timezone <zone>', 'The time zone of the schedule')
    .action(withSession(updateTarget))
  withFormatFlags(target.command('ls'), 'names')
    .description('List targets')
    .action(withSession(listTargets))
  target
    .command('rm <target...>')
    .description('Stop backing up to targets, and forget their passwords; the backups stay there')
    .option('-y, --yes', 'Do not ask for confirmation')
    .action(withSession(removeTargets))

  backup
    .command('ls [stack|service|volume]')
    .description(
      'Show the state of all backups, or list those of a stack, a service, a volume or "cluster"',
    )
    .option('--target <name>', 'Only on this target')
    .option('-q, --quiet', 'Print only IDs')
    .option('--format <format>', listFormatHelp)
    .action(withSession(listBackups))

  backup
    .command('run [stack|service|volume]')
    .description("Back up a stack, a service, a volume or everything now, and the cluster's state")
    .option('--target <name>', 'Only to this target')
    .option('-d, --detach', 'Do not wait for the result')
    .action(withSession(requestAndWait.bind(null, 'backup')))
  backup
    .command('verify [stack|service|volume]')
    .description(
      'Restore the newest backup of a stack, a service, a volume or everything as a trial',
    )
    .option('--target <name>', 'Only from this target')
    .addOption(
      new Option('--accept <id>', 'Accept that the backup has lost most of its size').choices([
        'backup:size',
      ]),
    )
    .option('-d, --detach', 'Do not wait for the result')
    .action(withSession(requestAndWait.bind(null, 'verify')))

  backup
    .command('dump <volume>')
    .description('Print the stored output of mesh.backup.dump, and its age on standard error')
    .option('--at <time>', backupTimeHelp)
    .option('--target <name>', 'Only from this target')
    .action(withSession(printDump))
  backup
    .command('password <stack|service|volume>')
    .description(
      'Print the repositories of a stack, a service, a volume or "cluster" with their passwords, for restic',
    )
    .option('--target <name>', 'Only on this target')
    .option('-q, --quiet', 'Print only passwords')
    .option('--format <format>', listFormatHelp)
    .action(withSession(printPasswords))
}
