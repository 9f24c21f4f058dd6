import type { Command } from 'commander'
import { restoreHelp, restoreSnapshot, saveSnapshot } from './cluster.ts'
import type { WithSession } from '../session.ts'

/** Adds `cluster`. */
export function addClusterCommands(program: Command, withSession: WithSession): void {
  const cluster = program.command('cluster').description('Back up and restore the cluster')
  const snapshot = cluster
    .command('snapshot')
    .description('Save and restore snapshots of the cluster state')
  snapshot
    .command('save <file>')
    .description('Save the cluster state, including all secrets, to a file')
    .action(withSession(saveSnapshot))
  snapshot
    .command('restore <file>')
    .description('Restore the cluster state from a snapshot file')
    .option('-f, --force', 'Accept a snapshot of another cluster (this one must be empty)')
    .addHelpText('after', restoreHelp)
    .action(withSession(restoreSnapshot))
}
