import type { Command } from 'commander'
import {
  changeRole,
  inspectNodes,
  listNodeTasks,
  listNodes,
  removeNodes,
  updateNode,
} from './node.ts'
import { collect, withInspectFlags, withListFlags, withPsFlags } from '../flags/common-flags.ts'
import type { AddNodeFlags } from '../provision/add-nodes.ts'
import type { UninstallFlags } from '../provision/uninstall-nodes.ts'
import type { LocalSession } from '../session/connection.ts'
import type { WithSession } from '../session/session.ts'

/** Declares `meshctl node` and its subcommands. */
export function addNodeCommands(
  program: Command,
  withSession: WithSession,
  local: LocalSession,
): void {
  const node = program.command('node').description('Manage nodes')
  node
    .command('add <machine...>')
    .summary('Install or upgrade meshd over SSH, and create or join the cluster')
    .description(
      'Install meshd on machines, given as [USER@]HOST[:PORT], and join them to the selected ' +
        'cluster. Without a cluster, or if --context has a new name, create the cluster and its ' +
        'context. Nodes with an older version are upgraded one at a time. It is safe to repeat.',
    )
    .option('--advertise-addr <ip|interface>', 'Address at which other nodes reach a new node')
    .option('-f, --force', 'Skip the checks of `meshctl doctor`')
    .option('--package <file>', 'A .deb for each architecture (default: build it)', collect)
    .option('--role <role>', 'Join as manager or worker (default: one or three managers)')
    .option('-y, --yes', 'Do not ask before a machine becomes a manager')
    .showHelpAfterError(
      "(run with --help for usage; ssh's options belong in ~/.ssh/config, such as IdentityFile for -i)",
    )
    .action(async (names: string[], flags: AddNodeFlags) =>
      (await import('../provision/add-nodes.ts')).addNodes(local, names, flags),
    )

  withListFlags(node.command('ls').description('List nodes')).action(withSession(listNodes))
  withInspectFlags(node.command('inspect <node...>').description('Show details of nodes')).action(
    withSession(inspectNodes),
  )
  withPsFlags(
    node.command('ps [node...]').description('List the tasks on nodes (default: this node)'),
  ).action(withSession(listNodeTasks))

  node
    .command('update <node>')
    .description('Change the role, availability or labels of a node')
    .option('--availability <availability>', 'Scheduling availability: active, pause or drain')
    .option('-d, --detach', 'Return without waiting for a drain to move the tasks and volumes')
    .option('--label-add <key=value>', 'Add a node label, or change its value', collect)
    .option('--label-rm <key>', 'Remove a node label', collect)
    .option('--role <role>', 'New role: manager or worker')
    .action(withSession(updateNode))
  node
    .command('promote <node...>')
    .description('Promote workers to managers')
    .action(withSession((session, names: string[]) => changeRole(session, names, 'manager')))
  node
    .command('demote <node...>')
    .description('Demote managers to workers')
    .action(withSession((session, names: string[]) => changeRole(session, names, 'worker')))

  node
    .command('rm <node...>')
    .summary('Remove nodes from the cluster')
    .description(
      'Remove nodes from the cluster. With --uninstall, name machines as [USER@]HOST[:PORT]: each ' +
        'is drained, demoted and removed, and meshd is purged there. That stops if the cluster ' +
        'would lose data, a service or its quorum, and is safe to repeat.',
    )
    .option(
      '-f, --force',
      'Remove a node even if it is not down; with --uninstall, even if data or a service is lost',
    )
    .option('--uninstall', 'Undo `node add` over SSH')
    .option('-y, --yes', 'Do not ask before --uninstall')
    .action(async (names: string[], flags: UninstallFlags & { uninstall?: boolean }) => {
      if (!flags.uninstall) return withSession(removeNodes)(names, flags)
      return (await import('../provision/uninstall-nodes.ts')).uninstallNodes(local, names, flags)
    })
  node
    .command('prune')
    .summary('Remove unused images and the containers of ended tasks on all nodes')
    .description(
      'Remove, on all nodes, the images that meshd pulled and no longer needs, and the containers ' +
        'of ended tasks with their logs. The current and the previous image of each service, your ' +
        'own images, the last containers of sleeping services and all named volumes stay.',
    )
    .option('--dry-run', 'Only list what would be removed')
    .action(
      withSession(async (session, flags: { dryRun?: boolean }) =>
        (await import('./prune.ts')).pruneNodes(session, flags),
      ),
    )
}
