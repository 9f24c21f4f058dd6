import { Command, CommanderError, Option } from 'commander'
import { addCompletion } from '../completion/completion-command.ts'
import { dataKinds, type DataKind } from '../model/secrets/data-object.ts'
import { productVersion } from '../runtime/paths.ts'
import { exitCodes, ExitStatus, formatError, toCommandError } from './command-error.ts'
import { addCertCommands } from './commands/cert.ts'
import { restoreHelp, restoreSnapshot, saveSnapshot } from './commands/cluster.ts'
import { addDashboardCommand } from './commands/dashboard.ts'
import {
  createData,
  inspectData,
  listData,
  removeData,
  rotateData,
  type DataSession,
} from './commands/data.ts'
import {
  applyDynamicFile,
  disableEdge,
  edgeOptions,
  enableEdge,
  inspectEdge,
  listRoutes,
} from './commands/edge.ts'
import { showEvents } from './commands/events.ts'
import { imageOptions } from './commands/image-pin.ts'
import { listIngress, listRouteTraffic } from './commands/ingress.ts'
import { showLogs } from './commands/logs.ts'
import {
  connectContainer,
  createNetwork,
  disconnectContainer,
  inspectNetworks,
  listNetworks,
  pruneNetworks,
  removeNetworks,
} from './commands/network.ts'
import {
  changeRole,
  inspectNodes,
  listNodes,
  listNodeTasks,
  removeNodes,
  updateNode,
} from './commands/node.ts'
import {
  createService,
  inspectServices,
  listServices,
  listServiceTasks,
  removeServices,
  rollBackService,
  runJob,
  scaleServices,
  updateOptions,
  updateService,
  waitFlagOptions,
} from './commands/service.ts'
import { setServicesState, setStacksState } from './commands/start-stop.ts'
import {
  leaveSwarm,
  rotateGossipKey,
  showInfo,
  showJoinToken,
  showOrRotateCa,
  showUnlockKey,
  unlock,
} from './commands/swarm.ts'
import { addSwarmSettingCommands, withCaOptions } from './commands/swarm-settings.ts'
import { addDoctorCommands } from './doctor/commands.ts'
import { booleanOptions } from './flags/flag-values.ts'
import { withSpecFlags } from './flags/service-spec.ts'
import {
  configOptions,
  deployOptions,
  fileOptions,
  planOptions,
  removeOptions,
} from './flags/stack-flags.ts'
import { addImportCommand } from './import/commands.ts'
import { addTopCommand } from './top/commands.ts'
import { nameLister } from './name-lister.ts'
import { addAccessCommands, addConnectionFlags, addDockerAliases } from './access/commands.ts'
import { openClient, type ConnectionFlags } from './access/connection.ts'
import type { CliIo, Session, WithSession } from './session.ts'
import { addTaskSessionCommands } from './task-sessions/commands.ts'

/** Runs one meshctl command line, and resolves with its exit code. */
export async function runMeshctl(args: readonly string[], io: CliIo): Promise<number> {
  const program = createProgram(io, args)
  try {
    await program.parseAsync(args, { from: 'user' })
    return 0
  } catch (error) {
    // Commander has already printed the help or the usage error.
    if (error instanceof CommanderError) return error.exitCode === 0 ? 0 : exitCodes.usage
    if (error instanceof ExitStatus) return error.exitCode
    const failure = toCommandError(error)
    io.err(formatError(failure))
    return failure.exitCode
  }
}

const listFormatHelp = "Output format: table, json, a Go template, or 'table TEMPLATE'"
type Action<Rest extends unknown[]> = (session: Session, ...rest: Rest) => Promise<void>

/**
 * Defines the command line. Its help, man page, completion and reference come from here.
 *
 * @param args - The line that will be parsed. Groups that it does not name stay empty, to save time.
 */
export function createProgram(io: CliIo, args?: readonly string[]): Command {
  const program = new Command('meshctl')
    .description('Manage a meshd cluster and its services')
    .version(`meshctl version ${productVersion}`, '-v, --version', 'Show the version of meshctl')
    .helpOption('-h, --help', 'Show this help')
    .helpCommand('help [command]', 'Show the help of a command')
    .enablePositionalOptions()
    .configureOutput({ writeOut: (text) => io.out(text), writeErr: (text) => io.err(text) })
    .exitOverride()
    .showHelpAfterError('(run with --help for usage)')
  const connection: ConnectionFlags = {}
  /** Wraps an action so that it runs with a client for the selected daemon. */
  const withSession =
    <Rest extends unknown[]>(action: Action<Rest>) =>
    async (...rest: Rest): Promise<void> => {
      using client = openClient(connection, io.env)
      await action({ io, client }, ...rest)
    }
  const addGroup = (name: string, description: string, addCommands: typeof addNodeCommands) => {
    const group = program.command(name).description(description)
    const isUsed = args === undefined || args.includes(name) || args.includes('__complete')
    if (isUsed) addCommands(group, withSession)
  }
  addGroup('node', 'Manage nodes', addNodeCommands)
  addGroup('service', 'Manage services', addServiceCommands)
  addGroup('stack', 'Deploy Compose files', addStackCommands)
  addGroup('network', 'Manage networks', addNetworkCommands)
  for (const kind of dataKinds) addGroup(kind, `Manage ${kind}s`, addDataCommands.bind(null, kind))
  addGroup('swarm', 'Manage membership, keys and certificates', addSwarmCommands)
  addGroup('cluster', 'Back up and restore the cluster', addClusterCommands)
  addEdgeCommands(program, withSession)
  addCertCommands(program, withSession)
  const ingress = program.command('ingress').description('Inspect published ports and traffic')
  ingress
    .command('ls')
    .description('List the published ports of every node, with any problems')
    .option('-q, --quiet', 'Print only IDs (node/port/protocol)')
    .option('--format <format>', listFormatHelp)
    .action(withSession(listIngress))
  ingress
    .command('routes')
    .description("Show the requests of the edge's routes, summed over all nodes")
    .option('-q, --quiet', 'Print only the names of routes')
    .option('--format <format>', listFormatHelp)
    .action(withSession(listRouteTraffic))
  program
    .command('events')
    .description('Stream cluster events')
    .option(
      '--since <time>',
      'Include past events from this time (a timestamp, or a duration such as 10m)',
    )
    .option('--until <time>', 'Stop streaming at this time')
    .option(
      '-f, --filter <key=value>',
      'Show only matching events (keys include type, event, service, node, task)',
      collect,
    )
    .option('--format <format>', 'Output format: json, or a Go template')
    .action(withSession(showEvents))
  program
    .command('info')
    .description('Show information about the daemon and its cluster')
    .option('-f, --format <format>', 'Output format: json, or a Go template')
    .action(withSession(showInfo))
  addTaskSessionCommands(program, withSession)
  addCompletion(program, (text) => io.out(text), nameLister(program, io, runMeshctl))
  addImportCommand(program, withSession)
  addDashboardCommand(program, withSession)
  addDoctorCommands(program, withSession)
  addTopCommand(program, withSession)
  addAccessCommands(program, { io, connection, withSession })
  addDockerAliases(program)
  addConnectionFlags(program, connection)
  return program
}

const collect = (value: string, previous: readonly string[] = []): readonly string[] => [
  ...previous,
  value,
]

const withListFlags = (command: Command): Command =>
  command
    .option('-q, --quiet', 'Print only IDs')
    .option('-f, --filter <key=value>', 'Show only entries that match this filter', collect)
    .option('--format <format>', listFormatHelp)

const withPsFlags = (command: Command): Command =>
  withListFlags(command)
    .option('--no-trunc', 'Print IDs, images and errors in full')
    .option('--no-resolve', 'Print IDs instead of names')

const withInspectFlags = (command: Command): Command =>
  command
    .option('-f, --format <format>', 'Output format: json, or a Go template')
    .option('--pretty', 'Print a readable summary instead of JSON')

const withOptions = (command: Command, options: readonly Option[]): Command => {
  for (const option of options) command.addOption(option)
  return command
}

const withWaitFlags = (command: Command): Command => withOptions(command, waitFlagOptions)

function addNodeCommands(node: Command, withSession: WithSession): void {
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
    .description('Remove nodes from the cluster')
    .option('-f, --force', 'Remove a node even if it is not down')
    .action(withSession(removeNodes))
}

function addServiceCommands(service: Command, withSession: WithSession): void {
  service.enablePositionalOptions()
  const create = service
    .command('create <image> [args...]')
    .description('Create a service (arguments after the image go to the container)')
    .passThroughOptions()
  withWaitFlags(withOptions(withSpecFlags(create, 'create'), imageOptions))
    .addHelpText('after', '\nExample:\n  meshctl service create --name web -p 8080:80 nginx:1')
    .action(withSession(createService))
  withListFlags(service.command('ls').description('List services')).action(
    withSession(listServices),
  )
  withPsFlags(service.command('ps <service...>').description('List the tasks of services')).action(
    withSession(listServiceTasks),
  )
  service
    .command('logs <service|task>')
    .description('Print the logs of a service or task')
    .option('-f, --follow', 'Keep streaming new output, including that of new tasks')
    .option('-n, --tail <lines>', 'Print only this many final lines of each task (default all)')
    .option(
      '--since <time>',
      'Skip lines before this time (a timestamp, or a duration such as 10m)',
    )
    .option('--until <time>', 'Skip lines after this time')
    .option('-t, --timestamps', 'Prefix each line with its timestamp')
    .option('--details', 'Include the attributes added by the log driver')
    .option('--raw', 'Print lines unchanged, without the task prefix')
    .option('--no-resolve', 'Print IDs instead of names')
    .option('--no-task-ids', 'Omit task IDs from the prefix')
    .option('--no-trunc', 'Print task IDs in full')
    .action(withSession(showLogs))
  withInspectFlags(
    service.command('inspect <service...>').description('Show details of services'),
  ).action(withSession(inspectServices))
  withWaitFlags(
    service
      .command('scale <service=replicas...>')
      .description('Set the number of replicas of services'),
  )
    .addHelpText('after', '\nExample:\n  meshctl service scale web=5 api=2')
    .action(withSession(scaleServices))
  const update = service
    .command('update <service>')
    .description('Change a service and roll out the change')
  withWaitFlags(withOptions(withSpecFlags(update, 'update'), [...updateOptions, ...imageOptions]))
    .addHelpText('after', '\nExample:\n  meshctl service update --image nginx:2 web')
    .action(withSession(updateService))
  withWaitFlags(service.command('rollback <service>'))
    .description('Revert a service to its previous spec')
    .action(withSession(rollBackService))
  withWaitFlags(service.command('run <job>'))
    .description('Run a job now, without changing it')
    .action(withSession(runJob))
  withWaitFlags(service.command('start <service...>'))
    .description('Start services that were stopped or imported')
    .action(withSession(setServicesState.bind(null, 'start')))
  withWaitFlags(service.command('stop <service...>'))
    .description('Remove the tasks of services, and keep their settings')
    .action(withSession(setServicesState.bind(null, 'stop')))
  service
    .command('rm <service...>')
    .description('Remove services')
    .action(withSession(removeServices))
}

function addNetworkCommands(network: Command, withSession: WithSession): void {
  withOptions(network.command('create <network>').description('Create a network'), [
    ...booleanOptions('--attachable', 'Let stand-alone containers (docker run) join it'),
    ...booleanOptions('--internal', 'Give its containers no route to the outside'),
    ...booleanOptions('--ingress', 'Create the ingress network, which exists only for API clients'),
    ...booleanOptions(
      '--config-only',
      'Create only a configuration on this node, for --config-from',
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
    .option('--config-from <network>', 'Use the configuration of this name on each node')
    .option('--label <key=value>', 'Add a network label', collect)
    .option('-o, --opt <key=value>', 'Set a driver option', collect)
    .addHelpText('after', '\nExample:\n  meshctl network create --attachable backend')
    .action(withSession(createNetwork))
  withListFlags(network.command('ls').alias('list').description('List networks'))
    .option('--no-trunc', 'Print IDs in full')
    .action(withSession(listNetworks))
  network
    .command('inspect <network...>')
    .description('Show details of networks')
    .option('-f, --format <format>', 'Output format: json, or a Go template')
    .option('-v, --verbose', 'Include the services and tasks of all nodes')
    .action(withSession(inspectNetworks))
  network
    .command('rm <network...>')
    .alias('remove')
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

function addDataCommands(kind: DataKind, group: Command, withSession: WithSession): void {
  const withKind = <Rest extends unknown[]>(
    action: (session: DataSession, ...rest: Rest) => Promise<void>,
  ) => withSession<Rest>((session, ...rest) => action({ ...session, kind }, ...rest))
  group
    .command('create <name> <file>')
    .description(`Create a ${kind} from a file, or from standard input if the file is -`)
    .option('-l, --label <key=value>', `Add a ${kind} label`, collect)
    .option('--template-driver <driver>', 'golang expands the data as a template for each task')
    .action(withKind(createData))
  withListFlags(group.command('ls').alias('list').description(`List ${kind}s`)).action(
    withKind(listData),
  )
  withInspectFlags(
    group.command(`inspect <${kind}...>`).description(`Show details of ${kind}s`),
  ).action(withKind(inspectData))
  withWaitFlags(group.command('rotate <name> <file>'))
    .description(
      `Store new data as the next version of a ${kind}, and update the services that use it`,
    )
    .option('--dry-run', 'Print what would change, and change nothing')
    .action(withKind(rotateData))
  group
    .command(`rm <${kind}...>`)
    .alias('remove')
    .description(`Remove ${kind}s with all their versions`)
    .action(withKind(removeData))
}

/** The actions are imported on demand, so that other commands do not pay for loading the parser. */
function addStackCommands(stack: Command, withSession: WithSession): void {
  const lazy = <Rest extends unknown[]>(load: () => Promise<Action<Rest>>) =>
    withSession(async (session, ...rest: Rest) => (await load())(session, ...rest))
  const withFiles = (usage: string, description: string, options: readonly Option[]): Command =>
    withOptions(stack.command(usage).description(description), [...fileOptions, ...options])
  withFiles('deploy [stack]', 'Create or update a stack', [
    ...planOptions,
    ...deployOptions,
    ...waitFlagOptions,
  ])
    .alias('up')
    .addHelpText(
      'after',
      '\nExample:\n  meshctl stack deploy -c compose.yaml -c production.yaml shop',
    )
    .action(lazy(async () => (await import('./stack/deploy.ts')).deployStack))
  withFiles('diff [stack]', 'Show what a deployment would change', planOptions).action(
    lazy(async () => (await import('./stack/deploy.ts')).diffStack),
  )
  withFiles('config [stack]', 'Print the merged and interpolated files', configOptions).action(
    lazy(async () => (await import('./stack/stack-files.ts')).showConfig),
  )
  stack
    .command('ls')
    .alias('list')
    .description('List stacks')
    .option('--format <format>', listFormatHelp)
    .action(lazy(async () => (await import('./stack/stacks.ts')).listStacks))
  withListFlags(
    stack.command('services <stack>').description('List the services of a stack'),
  ).action(lazy(async () => (await import('./stack/stacks.ts')).listStackServices))
  withPsFlags(stack.command('ps <stack>').description('List the tasks of a stack')).action(
    lazy(async () => (await import('./stack/stacks.ts')).listStackTasks),
  )
  withWaitFlags(stack.command('start <stack...>'))
    .description('Start stacks that were stopped or imported')
    .action(withSession(setStacksState.bind(null, 'start')))
  withWaitFlags(stack.command('stop <stack...>'))
    .description('Remove the tasks of stacks, and keep their services')
    .action(withSession(setStacksState.bind(null, 'stop')))
  withOptions(stack.command('rm <stack...>'), removeOptions)
    .aliases(['remove', 'down'])
    .description('Remove the services, networks, secrets and configs of stacks')
    .action(lazy(async () => (await import('./stack/stacks.ts')).removeStacks))
}

function addSwarmCommands(swarm: Command, withSession: WithSession): void {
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

function addEdgeCommands(program: Command, withSession: WithSession): void {
  const edge = program.command('edge').description('Manage host routing and HTTPS')
  withOptions(edge.command('enable'), edgeOptions)
    .description('Open the entry points on every node, or change their settings')
    .addHelpText('after', '\nExample:\n  meshctl edge enable --acme-email ops@example.com')
    .action(withSession(enableEdge))
  edge.command('disable').description('Close the entry points').action(withSession(disableEdge))
  edge
    .command('inspect')
    .description('Show the settings of the edge')
    .option('-f, --format <format>', 'Output format: json, or a Go template')
    .action(withSession(inspectEdge))
  edge
    .command('apply <file>')
    .description("Replace the NAME@file middlewares with those of a file in Traefik's format")
    .action(withSession(applyDynamicFile))
  const route = program.command('route').description('Inspect the routes of the edge')
  withListFlags(route.command('ls').alias('list'))
    .description('List routes, with any problems of their labels')
    .action(withSession(listRoutes))
}

function addClusterCommands(cluster: Command, withSession: WithSession): void {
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
