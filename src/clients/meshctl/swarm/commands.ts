import type { Command } from 'commander'
import { withCaOptions, withSpecOptions } from '../flags/cluster-flags.ts'
import { collect } from '../flags/common-flags.ts'
import { initSwarm, joinSwarm, updateSwarm } from './swarm-settings.ts'
import { leaveSwarm, showJoinToken, showOrRotateCa, showUnlockKey, unlock } from './swarm.ts'
import type { WithSession } from '../session/session.ts'

/** Declares `meshctl swarm` and its subcommands. */
export function addSwarmCommands(program: Command, withSession: WithSession): void {
  const swarm = program
    .command('swarm')
    .description('Manage membership, keys and certificates, and move in from a Docker Swarm')
  const init = swarm.command('init').description('Create a swarm, with this node as its manager')
  withSpecOptions(withJoinOptions(init))
    .option('--data-path-port <port>', 'TCP port for service traffic between nodes (default: 4789)')
    .option('--default-addr-pool <cidr>', 'Address pool for overlay networks (repeatable)', collect)
    .option(
      '--default-addr-pool-mask-length <bits>',
      'Subnet size within --default-addr-pool (default: 24)',
    )
    .option('--force-new-cluster', 'Recover from a lost quorum: continue as the only manager')
    .action(withSession(initSwarm))
  withJoinOptions(swarm.command('join <host:port>').description('Join a swarm through a manager'))
    .requiredOption('--token <token>', 'Join token; it decides whether this node becomes a manager')
    .action(withSession(joinSwarm))
  withSpecOptions(
    swarm
      .command('update')
      .description(
        "Change the settings that `docker swarm update` has; `cluster update` also has meshd's own settings",
      ),
  ).action(withSession(updateSwarm))

  swarm
    .command('join-token <role>')
    .description('Print the command that joins a node as a manager or worker')
    .option('-q, --quiet', 'Print only the token')
    .option('--rotate', 'Generate a new token and invalidate the old one')
    .action(withSession(showJoinToken))
  swarm
    .command('unlock')
    .description('Unlock this manager with a key from the prompt or standard input')
    .action(withSession(unlock))
  swarm
    .command('unlock-key')
    .description('Print the key that unlocks managers')
    .option('-q, --quiet', 'Print only the key')
    .option('--rotate', 'Generate a new key (a manager that is down still needs the old one)')
    .action(withSession(showUnlockKey))

  withCaOptions(swarm.command('ca'))
    .description('Print or rotate the root CA certificate')
    .option('--rotate', 'Replace the CA; all nodes get new certificates and the join tokens change')
    .option(
      '--ca-cert <file>',
      'PEM certificate of the new CA (for an intermediate CA, followed by its root)',
    )
    .option('--ca-key <file>', 'Unencrypted PEM private key of the new CA')
    .option('-d, --detach', 'Return without waiting for the rotation to finish')
    .option('-q, --quiet', 'Do not print progress')
    .action(withSession(showOrRotateCa))

  swarm
    .command('leave')
    .description("Leave the swarm, and stop this node's tasks")
    .option('-f, --force', 'Leave even if this node is a manager')
    .action(withSession(leaveSwarm))
}

const withJoinOptions = (command: Command): Command =>
  command
    .option('--advertise-addr <ip|interface[:port]>', 'Address at which other nodes reach this one')
    .option('--listen-addr <ip|interface[:port]>', 'Address to listen on (default: 0.0.0.0:2377)')
    .option('--data-path-addr <ip|interface>', 'Address for service traffic between nodes')
    .option('--availability <active|pause|drain>', 'Whether the node accepts tasks')
