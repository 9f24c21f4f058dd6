import type { Command } from 'commander'
import { addSwarmSettingCommands, withCaOptions } from './swarm-settings.ts'
import {
  leaveSwarm,
  rotateGossipKey,
  showJoinToken,
  showOrRotateCa,
  showUnlockKey,
  unlock,
} from './swarm.ts'
import type { WithSession } from '../session.ts'

/** Adds `swarm`. */
export function addSwarmCommands(program: Command, withSession: WithSession): void {
  const swarm = program.command('swarm').description('Manage membership, keys and certificates')
  addSwarmSettingCommands(swarm, withSession)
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
    .command('rotate-gossip-key')
    .description('Rotate the gossip encryption key now (automatic every 12 hours)')
    .action(withSession(rotateGossipKey))
  swarm
    .command('leave')
    .description("Leave the swarm, and stop this node's tasks")
    .option('-f, --force', 'Leave even if this node is a manager')
    .action(withSession(leaveSwarm))
}
