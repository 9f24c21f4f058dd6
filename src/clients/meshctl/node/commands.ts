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
import type { InstallFlags } from '../provision/node-checks.ts'
import type { UninstallFlags } from '../provision/uninstall-nodes.ts'
import type { LocalSession } from '../session/connection.ts'
import type { WithSession } from '../session/session.ts'

const acceptDoctorHelp =
  'Continue although a check of `meshctl doctor` fails; the error prints the id, such as doctor:clocks'
const packageHelp =
  'Install this .deb file; repeat the flag for each architecture (default: the release of this meshctl, which is built first if you run from source)'
const sshHelp =
  "(run with --help for usage; ssh's options belong in ~/.ssh/config, such as IdentityFile for -i)"

/** Declares `meshctl node` and its subcommands. */
export function addNodeCommands(
  program: Command,
  withSession: WithSession,
  local: LocalSession,
): void {
  const node = program.command('node').description('Manage nodes')
  node
    .command('add <machine...>')
    .summary('Install meshd over SSH, and create or join the cluster')
    .description(
      'Install meshd on machines over SSH, and join them to your cluster. Name each machine ' +
        'as [USER@]HOST[:PORT]. If you have no cluster yet, or pass a new name with ' +
        '--context, this creates a cluster and saves a context for it. A machine that is ' +
        'already a member keeps its version of meshd. You can safely repeat the command.',
    )
    .option('--accept <id>', acceptDoctorHelp, collect)
    .option('--advertise-addr <ip|interface>', 'Address at which other nodes reach a new node')
    .option('--package <file>', packageHelp, collect)
    .option(
      '--role <role>',
      'Join as manager or worker (default: manager for as many machines as bring the cluster to three managers, otherwise worker)',
    )
    .option('-y, --yes', 'Do not ask before a machine becomes a manager')
    .showHelpAfterError(sshHelp)
    .action(async (names: string[], flags: AddNodeFlags) =>
      (await import('../provision/add-nodes.ts')).addNodes(local, names, flags),
    )
  node
    .command('upgrade <machine...>')
    .summary('Upgrade meshd on nodes over SSH, one at a time')
    .description(
      'Install a newer meshd on machines of your cluster over SSH. Name each machine as ' +
        '[USER@]HOST[:PORT]. The command upgrades one node at a time, managers first. It ' +
        'stops if a node does not come back, or if `meshctl doctor` finds an error. You can ' +
        'safely repeat it.',
    )
    .option('--accept <id>', acceptDoctorHelp, collect)
    .option('--package <file>', packageHelp, collect)
    .showHelpAfterError(sshHelp)
    .action(async (names: string[], flags: InstallFlags) =>
      (await import('../provision/upgrade-nodes.ts')).upgradeNodes(local, names, flags),
    )
  node
    .command('uninstall <machine...>')
    .summary('Take machines out of the cluster, and remove meshd over SSH')
    .description(
      'Undo `node add`: drain and demote each node, remove it from the cluster, and purge ' +
        'meshd from its machine. Name each machine as [USER@]HOST[:PORT]. The command stops ' +
        'if the cluster would lose data, a service or its quorum. You can safely repeat it.',
    )
    .option(
      '--accept <id>',
      'Continue despite a loss that stopped the command; the error prints the id',
      collect,
    )
    .option('-y, --yes', 'Do not ask for confirmation')
    .showHelpAfterError(sshHelp)
    .action(async (names: string[], flags: UninstallFlags) =>
      (await import('../provision/uninstall-nodes.ts')).uninstallNodes(local, names, flags),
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
      'Remove nodes from the cluster. To drain a machine and remove meshd from it too, use `node uninstall`.',
    )
    .option('-f, --force', 'Remove a node even if it is not down')
    .action(withSession(removeNodes))
}
