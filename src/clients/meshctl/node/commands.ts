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
  'Go on despite the errors of one check of `meshctl doctor`, by the id that the command prints'
const packageHelp = 'A .deb for each architecture (default: this release, which a checkout builds)'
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
      'Install meshd on machines, given as [USER@]HOST[:PORT], and join them to the selected ' +
        'cluster. Without a cluster, or if --context has a new name, create the cluster and its ' +
        'context. A machine that is in the cluster keeps its version. It is safe to repeat.',
    )
    .option('--accept <id>', acceptDoctorHelp, collect)
    .option('--advertise-addr <ip|interface>', 'Address at which other nodes reach a new node')
    .option('--package <file>', packageHelp, collect)
    .option('--role <role>', 'Join as manager or worker (default: one or three managers)')
    .option('-y, --yes', 'Do not ask before a machine becomes a manager')
    .showHelpAfterError(sshHelp)
    .action(async (names: string[], flags: AddNodeFlags) =>
      (await import('../provision/add-nodes.ts')).addNodes(local, names, flags),
    )
  node
    .command('upgrade <machine...>')
    .summary('Upgrade meshd on nodes over SSH, one at a time')
    .description(
      'Install a newer meshd on machines of the selected cluster, given as [USER@]HOST[:PORT]. ' +
        'It takes one node at a time, managers first, and stops if a node does not return or ' +
        '`meshctl doctor` finds an error. It is safe to repeat.',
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
      'Undo `node add` on machines, given as [USER@]HOST[:PORT]: each is drained, demoted and ' +
        'removed, and meshd is purged there. It stops if the cluster would lose data, a service ' +
        'or its quorum. It is safe to repeat.',
    )
    .option('--accept <id>', 'Accept one loss, by the id that the command prints', collect)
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
