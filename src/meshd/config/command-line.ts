// The commands and flags of `meshd`. Its help, man page, completion and reference come from here.

import { Command, InvalidArgumentError, Option } from 'commander'
import { addCompletion } from '#platform/completion/completion-command.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import { defaultConfigFile } from './config.ts'

/** What the commands do. Each gets the flags that were given, by camelCase name. */
export interface DaemonActions<DevFlags> {
  readonly up: (flags: Record<string, unknown>) => Promise<void>
  readonly snapshot: (file: string, flags: Record<string, string>) => Promise<void>
  readonly dev: (flags: DevFlags) => Promise<void>
}

/** Parser of a single-valued flag. It rejects a repeated flag instead of silently using one value. */
function once(value: string, previous: string | undefined): string {
  if (previous !== undefined) throw new InvalidArgumentError('The flag was given twice.')
  return value
}

/** Parser of a repeatable flag. */
const collect = (value: string, values: readonly string[] = []): string[] => [...values, value]

/** Defines the command line. Parsing throws a `CommanderError` instead of ending the process. */
export function createDaemonProgram<DevFlags>(actions: DaemonActions<DevFlags>): Command {
  const program = new Command('meshd')
    .description('Run a node of a cluster that schedules containers and routes traffic to them')
    .version(productVersion, '-v, --version', 'Print the version')
    .helpOption('-h, --help', 'Show help')
    .helpCommand('help [command]', 'Show help for a command')
    .addHelpText(
      'after',
      `
Run "meshd dev" to try a cluster on this machine, and "meshd up --help" for the
flags of a node. Use meshctl, or docker -H, to manage a running cluster.`,
    )
    .configureHelp({ minWidthToWrap: 30 })
    .enablePositionalOptions()
    .exitOverride()

  // Defaults are only named in the texts: `parseConfig` must know which flags were really given.
  const up = program
    .command('up')
    .summary('Start this node: create, join or rejoin a cluster')
    .description(
      'Start this node. The first start creates a cluster, or joins one with --join. Later starts ' +
        'rejoin that cluster and need no flags.',
    )
    .optionsGroup('Cluster:')
    .option(
      '--standby',
      'If this node is in no cluster, wait for "swarm init" or "swarm join" instead of creating a cluster',
    )
    .option(
      '--join <token@host:port>',
      'Join an existing cluster; "meshctl swarm join-token" on a manager prints the value',
    )
    .option(
      '--autolock',
      'Encrypt the keys of managers on disk, so that a restarted manager waits for "meshctl swarm ' +
        'unlock" (new cluster only)',
    )
    .option(
      '--force-new-cluster',
      'Recover from a lost quorum: keep the cluster state and continue as the only manager. Use it ' +
        'once, on one manager',
    )
    .optionsGroup('Node:')
    .option(
      '--config <file>',
      `YAML file of settings (default: ${defaultConfigFile}, if it exists and --data-dir is not given)`,
    )
    .option('--name <name>', 'Node name (default: the host name)')
    .option('--label <key=value>', 'Engine label for placement constraints (repeatable)', collect)
    .option(
      '--availability <active|pause|drain>',
      'Whether the node accepts tasks (first start only; default: active)',
    )
    .option('--data-dir <dir>', "Directory for the node's state (default: /var/lib/meshd)")
    .option(
      '--max-raft-bytes <n>',
      "Maximum size of a manager's Raft log, not counting two snapshots (default: 67108864)",
    )
    .option('--reset-settings', 'Discard the saved settings and use defaults for absent flags')
    .optionsGroup('Network:')
    .option('--socket <path>', 'Unix socket of the API (default: /run/meshd.sock)')
    .option(
      '--socket-group <group>',
      "Group that may use the socket (default: the daemon's own group)",
    )
    .option(
      '--listen-addr <ip>',
      'Address to listen on for traffic from other nodes (default: 0.0.0.0, which includes IPv6)',
    )
    .option(
      '--advertise-addr <ip>',
      'Address that other nodes use to reach this one (default: --listen-addr if it is a single ' +
        "address, otherwise chosen from the machine's routes)",
    )
    .option(
      '--advertise-port <port>',
      'If this node is behind NAT, the outside port that is forwarded to --port',
    )
    .option(
      '--data-path-addr <ip>',
      'Address that other nodes use for service traffic (default: the advertise address)',
    )
    .option(
      '--publish-addr <ip>',
      'Address of published ports, including host mode (default: all IPv4 and IPv6 addresses, or ' +
        '--listen-addr if that is loopback)',
    )
    .option(
      '--port <port>',
      'TCP port for joins and API calls between nodes (default: 2377, or 2378 beside a Swarm)',
    )
    .option(
      '--gossip-port <port>',
      'TCP and UDP port for Raft and gossip (default: 7946, or 7947 beside a Swarm)',
    )
    .option('--data-path-port <port>', 'TCP port for service traffic between nodes (default: 4789)')
    .optionsGroup('Tasks and ingress:')
    // `meshd dev` and the tests start nodes with these two.
    .addOption(new Option('--runtime <docker|process>').hideHelp())
    .addOption(new Option('--host-commands <allow|deny>').hideHelp())
    .option(
      '--docker-socket <path>',
      'Unix socket of the Docker engine (default: /var/run/docker.sock)',
    )
    .option(
      '--image-keep <duration|unlimited>',
      'How long to keep an unused image that meshd pulled; it is removed earlier if the disk fills up (default: 7d)',
    )
    .option(
      '--secrets-dir <path>',
      'A tmpfs for the secrets and configs of tasks (default: /run or /dev/shm)',
    )
    .option(
      '--ingress-workers <n>',
      'Maximum number of threads of the ingress, the process that proxies traffic (default: one per core)',
    )
    .option(
      '--ingress-engine <auto|io_uring|epoll>',
      'I/O engine of the ingress (default: auto, which uses io_uring where it is available)',
    )
    .option(
      '--ingress-user <name|uid>',
      "User that the ingress runs as if meshd runs as root; the value root turns off the ingress's sandbox (default: meshd-ingress, or else an unused id)",
    )
    .option(
      '--ingress-handover-timeout <duration>',
      'How long the old ingress keeps its open connections after an upgrade (default: 1h)',
    )
    .optionsGroup('Monitoring:')
    .option(
      '--metrics-addr <ip:port>',
      'Serve Prometheus metrics at /metrics, without TLS or authentication (default: none)',
    )
    .option(
      '--log-format <json|pretty>',
      'Log format (default: pretty on a terminal and in the journal, otherwise json)',
    )
    .option('--log-level <debug|info|warn|error>', 'Minimum log level (default: info)')
    .addHelpText(
      'after',
      `
Every flag is also an environment variable, such as MESHD_DATA_DIR=/srv/meshd,
MESHD_AUTOLOCK=true or MESHD_LABEL=a=1,b=2, and a key of the configuration
file, such as "data-dir: /srv/meshd". A flag overrides its variable, and both
override the file.

Flags and variables are saved in the data directory and apply to later starts,
except --config, --join, --force-new-cluster, --autolock, --availability,
--log-format and --log-level. A flag with an empty value, such as
--metrics-addr '', returns its setting to the default.

Signals:
  SIGTERM, SIGINT  Stop the daemon and its ingress, after connections drain
  SIGUSR2          Stop only the daemon; the ingress keeps serving traffic

Examples:
  meshd up                                    Create or rejoin a cluster
  meshd up --join SWMTKN-1-...@10.0.0.1:2377  Join a cluster`,
    )
    .action(actions.up)

  program
    .command('dev')
    .summary('Run a local cluster with a demo service')
    .description(
      'Run a cluster on this machine, with one node per loopback address and a demo service. ' +
        'Ctrl-C stops it and deletes its data.',
    )
    .option('--nodes <n>', 'Number of nodes, 1 to 9', '3')
    .addOption(
      new Option('--runtime <runtime>', 'Run tasks as Docker containers or as plain processes')
        .choices(['docker', 'process'])
        .default('process'),
    )
    .option('--docker-socket <path>', 'Unix socket of the Docker engine', '/var/run/docker.sock')
    .option(
      '--allow-host-commands',
      'Let services run their commands on this machine, as the current user and without isolation',
    )
    .option('--verbose', "Show the nodes' logs")
    .action(actions.dev)

  const snapshot = program
    .command('snapshot <file>')
    .summary('Save the cluster state of a manager that cannot start')
    .description(
      'Copy the newest snapshot of the cluster state from a stopped manager to a file. This ' +
        "works even if the manager's Raft log is damaged. You can restore the file with " +
        '"meshctl cluster snapshot restore".',
    )
    .option('--data-dir <dir>', "Directory of the node's state (default: /var/lib/meshd)")
    .option('--unlock-key-file <file>', 'The unlock key, if the cluster has autolock')
    .action(actions.snapshot)

  for (const option of [...up.options, ...snapshot.options]) {
    if (option.required && option.parseArg === undefined) option.argParser(once)
  }
  addCompletion(program, (text) => void process.stdout.write(text))
  return program
}
