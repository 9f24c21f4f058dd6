import type { Command } from 'commander'
import { recoverCluster } from './recover.ts'
import { backupTimeHelp } from '../flags/backup-time.ts'
import { collect, listFormatHelp, withFormatFlags, withOptions } from '../flags/common-flags.ts'
import { listSnapshots, restoreSnapshot, saveSnapshot } from './cluster.ts'
import type { WithSession } from '../session/session.ts'
import { clusterOptions, withSpecOptions } from '../flags/cluster-flags.ts'
import { listSettings, updateCluster } from './settings.ts'

const settingsHelp = `
The list has the settings of the cluster and of the edge, the default limits of
HTTP ports, the settings that you gave each node, and the mesh.* labels of your
services. It has no secrets. The table shortens long values.

Example:
  meshctl cluster settings --format '{{.Scope}}: {{.Name}}={{.Value}}'`

const restoreHelp = `
Restored: services, networks, secrets, configs, certificates, cluster settings,
join tokens, and the labels and availability of nodes that are still members.
Services and other objects that were created after the snapshot are removed.

Not restored: membership and roles (nodes that left must join again), the
cluster's CA, and the contents of volumes.

The command lists the changes, and asks you before it makes them. You can restore
the snapshot of another cluster only into an empty cluster, which keeps its own
ID, join tokens and nodes.`

const recoverHelp = `
If all managers are lost, run this on a worker that is left. It creates a new
cluster, and keeps its own volumes. A former manager that returns stops its tasks.

If all machines are lost, first create a new, empty cluster, and join all nodes.
Each gets the labels and volumes of the former node with the same name.

No service starts before its data is restored. If you repeat the command, it does
only what is still missing.

Examples:
  meshctl cluster recover node:n2
  meshctl cluster recover s3:s3.example.com/backups --credentials s3.env`

/** Declares `meshctl cluster` and its subcommands. */
export function addClusterCommands(program: Command, withSession: WithSession): void {
  const cluster = program
    .command('cluster')
    .description("Manage the cluster's settings, free its disks, and restore it")
  withSpecOptions(withOptions(cluster.command('update'), clusterOptions()))
    .description("Change the cluster's settings")
    .action(withSession(updateCluster))
  cluster
    .command('settings')
    .description('List all settings that are in effect, and how to change each')
    .option('--format <format>', listFormatHelp)
    .addHelpText('after', settingsHelp)
    .action(withSession(listSettings))
  cluster
    .command('prune')
    .summary('Remove unused images and the containers of ended tasks on all nodes')
    .description(
      'Free disk space on all nodes. This removes the images that meshd pulled and no ' +
        'longer needs, and the containers of ended tasks with their logs. It keeps the ' +
        'current and the previous image of each service, the images that you pulled or built ' +
        'yourself, the last containers of stopped and sleeping services, and all named volumes.',
    )
    .option('--dry-run', 'Only list what would be removed')
    .option('-y, --yes', 'Do not ask for confirmation')
    .action(
      withSession(async (session, flags: object) =>
        (await import('./prune.ts')).pruneNodes(session, flags),
      ),
    )

  const snapshot = cluster
    .command('snapshot')
    .description('Save and restore snapshots of the cluster state')
  withFormatFlags(snapshot.command('ls'), 'IDs')
    .description('List the recent snapshots that this manager has saved automatically')
    .action(withSession(listSnapshots))
  snapshot
    .command('save <file>')
    .description('Save the cluster state, including all secrets, to a file')
    .option('--id <id>', 'Save a snapshot that `ls` lists, instead of the current state')
    .action(withSession(saveSnapshot))
  snapshot
    .command('restore <file|id>')
    .description('Restore the cluster state from a file, or from a snapshot that `ls` lists')
    .option(
      '--accept <id>',
      'Pass snapshot:foreign to restore the snapshot of another cluster',
      collect,
    )
    .option('--dry-run', 'Show what would change, and change nothing')
    .option('-y, --yes', 'Do not ask for confirmation')
    .addHelpText('after', restoreHelp)
    .action(withSession(restoreSnapshot))

  cluster
    .command('recover <address>')
    .description('Restore the state and all volumes of a lost cluster from its backup target')
    .option(
      '--credentials <file>',
      'File with the S3 credentials or the private SSH key for the backup target',
    )
    .option(
      '--password-file <file>',
      "File with the backup target's password, or - for standard input (default: ask)",
    )
    .option('--at <time>', backupTimeHelp)
    .option(
      '--drill',
      'Rehearse a recovery: never write to the backup target, which the original cluster still uses',
    )
    .option('-y, --yes', 'Do not ask for confirmation')
    .addHelpText('after', recoverHelp)
    .action(withSession(recoverCluster))
}
