import type { Command } from 'commander'
import { listCalls } from './calls.ts'
import { isolateNetwork } from './isolate.ts'
import {
  connectContainer,
  createNetwork,
  disconnectContainer,
  inspectNetworks,
  listNetworks,
  pruneNetworks,
  removeNetworks,
} from './network.ts'
import {
  collect,
  listFormatHelp,
  objectFormatHelp,
  withListFlags,
  withOptions,
} from '../flags/common-flags.ts'
import { booleanOptions } from '../flags/flag-values.ts'
import type { WithSession } from '../session/session.ts'

/** Declares `meshctl network` and its subcommands. */
export function addNetworkCommands(program: Command, withSession: WithSession): void {
  const network = program.command('network').description('Manage networks')
  withOptions(network.command('create <network>').description('Create a network'), [
    ...booleanOptions('--attachable', 'Let stand-alone containers (docker run) join it'),
    ...booleanOptions('--internal', 'Give its containers no route to the outside'),
    ...booleanOptions(
      '--ingress',
      "Create Swarm's ingress network; meshd has it only because some API clients expect it",
    ),
    ...booleanOptions(
      '--config-only',
      'Only store a network configuration on this node, for use with --config-from',
    ),
    ...booleanOptions('--ipv6', 'Enable IPv6 (local networks only)'),
  ])
    .option(
      '-d, --driver <driver>',
      'overlay spans all nodes; bridge is local to this one (default overlay)',
    )
    .option('--scope <scope>', 'Scope of the network: swarm or local')
    .option('--subnet <cidr>', 'Subnet (default: a free one from the address pool)', collect)
    .option('--gateway <address>', 'Gateway address in the subnet', collect)
    .option('--ip-range <cidr>', 'Allocate addresses only from this part of the subnet', collect)
    .option('--aux-address <name=address>', 'Never allocate this address', collect)
    .option('--config-from <network>', 'On each node, use the --config-only network of this name')
    .option('--label <key=value>', 'Add a network label', collect)
    .option('-o, --opt <key=value>', 'Set a driver option', collect)
    .addHelpText('after', '\nExample:\n  meshctl network create --attachable backend')
    .action(withSession(createNetwork))

  withListFlags(network.command('ls').description('List networks'))
    .option('--no-trunc', 'Print IDs in full')
    .action(withSession(listNetworks))
  network
    .command('inspect <network...>')
    .description('Show details of networks')
    .option('-f, --format <format>', objectFormatHelp)
    .option('-v, --verbose', 'Include the services and tasks of all nodes')
    .action(withSession(inspectNetworks))

  network
    .command('calls [service|stack]')
    .description(
      'Show which services have connected to each other on overlay networks, and which were refused',
    )
    .option('--refused', 'Show only refused calls')
    .option(
      '--suggest',
      'Print mesh.callers labels that would allow the calls that have succeeded so far',
    )
    .option('--format <format>', listFormatHelp)
    .addHelpText('after', '\nExample:\n  meshctl network calls --suggest shop_db')
    .action(withSession(listCalls))
  network
    .command('isolate <network>')
    .description('Stop the stacks on an overlay network from connecting to each other')
    .option(
      '--allow <names>',
      'Let these callers still reach all services, as SERVICE[:PORT] or stack/NAME[:PORT]; replaces the earlier list',
      collect,
    )
    .option('--off', 'Let the stacks connect to each other again')
    .option(
      '--accept <id>',
      'Isolate the network although that blocks calls which meshd has seen; the id is calls:NETWORK',
      collect,
    )
    .addHelpText('after', '\nExample:\n  meshctl network isolate --allow mon_prometheus:9100 proxy')
    .action(withSession(isolateNetwork))

  network
    .command('rm <network...>')
    .description('Remove networks')
    .option('-f, --force', 'Do not fail if a network does not exist')
    .action(withSession(removeNetworks))
  network
    .command('prune')
    .description('Remove all networks that are not in use')
    .option('-f, --force', 'Do not prompt for confirmation')
    .option('--filter <key=value>', 'Remove only matching networks (label, until)', collect)
    .action(withSession(pruneNetworks))

  network
    .command('connect <network> <container>')
    .description('Connect a container on this node to a network')
    .option('--alias <name>', 'Add a DNS name for the container on this network', collect)
    .option('--ip <address>', 'IPv4 address of the container')
    .option('--driver-opt <key=value>', 'Set a driver option for the connection', collect)
    .action(withSession(connectContainer))
  network
    .command('disconnect <network> <container>')
    .description('Disconnect a container on this node from a network')
    .option('-f, --force', 'Disconnect it even if the engine no longer has the container')
    .action(withSession(disconnectContainer))
}
