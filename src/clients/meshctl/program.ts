import { Command, CommanderError } from 'commander'
import { withEscapedControls } from './output/control-characters.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import type { ConnectionFlags, LocalSession } from './session/connection.ts'
import { addConnectionFlags, addDockerAliases } from './global-flags.ts'
import { commandWords, completedWords, helpFlags } from './command-words.ts'
import { exitCodes, ExitStatus, formatError, toCommandError } from './session/command-error.ts'
import { overview } from './overview.ts'
import { nameLister } from './name-lister.ts'
import { addUsageHint } from './usage-hints.ts'
import type { CliIo, SessionAction, WithSession } from './session/session.ts'

type AddCommands = (program: Command, withSession: WithSession, local: LocalSession) => void
type CommandModule = readonly [names: readonly string[], load: () => Promise<AddCommands>]

/** The top-level commands, in the order of the reference. A command loads only its own module. */
const commandModules: readonly CommandModule[] = [
  [['node'], async () => (await import('./node/commands.ts')).addNodeCommands],
  [['service'], async () => (await import('./service/commands.ts')).addServiceCommands],
  [['stack'], async () => (await import('./stack/commands.ts')).addStackCommands],
  [['image'], async () => (await import('./image/commands.ts')).addImageCommands],
  [['network'], async () => (await import('./network/commands.ts')).addNetworkCommands],
  [['backup'], async () => (await import('./backup/commands.ts')).addBackupCommands],
  [['volume', 'backup'], async () => (await import('./volume/commands.ts')).addVolumeCommands],
  [['notify'], async () => (await import('./notify/commands.ts')).addNotifyCommands],
  [['secret', 'config'], async () => (await import('./data/commands.ts')).addDataCommands],
  [['swarm'], async () => (await import('./swarm/commands.ts')).addSwarmCommands],
  [['swarm'], async () => (await import('./swarm-import/commands.ts')).addImportCommand],
  [['cluster'], async () => (await import('./cluster/commands.ts')).addClusterCommands],
  [['edge', 'route'], async () => (await import('./edge/commands.ts')).addEdgeCommands],
  [['edge'], async () => (await import('./edge-import/commands.ts')).addEdgeImportCommand],
  [['access'], async () => (await import('./access/commands.ts')).addAccessCommand],
  [['cert'], async () => (await import('./cert/commands.ts')).addCertCommands],
  [['ingress'], async () => (await import('./ingress/commands.ts')).addIngressCommands],
  [['address'], async () => (await import('./address/commands.ts')).addAddressCommands],
  [['events', 'info'], async () => (await import('./system/commands.ts')).addSystemCommands],
  [
    ['exec', 'run', 'cp', 'port-forward'],
    async () => (await import('./task-sessions/commands.ts')).addTaskSessionCommands,
  ],
  [['completion'], loadCompletion],
  [['dashboard'], async () => (await import('./dashboard/commands.ts')).addDashboardCommand],
  [['doctor'], async () => (await import('./doctor/commands.ts')).addDoctorCommands],
  [['top'], async () => (await import('./top/commands.ts')).addTopCommand],
  [['tap'], async () => (await import('./tap/commands.ts')).addTapCommand],
  [['context'], async () => (await import('./context/commands.ts')).addContextCommands],
  [['user', 'audit'], async () => (await import('./user/commands.ts')).addUserCommands],
  [['version'], async () => (await import('./system/commands.ts')).addVersionCommand],
]

/** The subcommands that only read. Their module loads without the rest of its command. */
const queryModules: readonly CommandModule[] = [
  [
    ['service ls', 'service ps', 'service inspect'],
    async () => below('service', (await import('./service/queries.ts')).addServiceQueries),
  ],
  [
    ['stack ls', 'stack ps', 'stack services'],
    async () => below('stack', (await import('./stack/queries.ts')).addStackQueries),
  ],
]

const below =
  (name: string, addSubcommands: AddCommands): AddCommands =>
  (program, ...rest) =>
    addSubcommands(program.command(name).enablePositionalOptions(), ...rest)

/** Runs one meshctl command line, and resolves with its exit code. */
export async function runMeshctl(args: readonly string[], rawIo: CliIo): Promise<number> {
  const io = withEscapedControls(rawIo)
  const program = await createProgram(io, args)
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

/**
 * Defines the command line. Its help, man page, completion and reference come from here.
 *
 * @param args - The line that will be parsed. If it names a command, others are left out.
 */
export async function createProgram(io: CliIo, args: readonly string[] = []): Promise<Command> {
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
    <Rest extends unknown[]>(action: SessionAction<Rest>) =>
    async (...rest: Rest): Promise<void> => {
      const { openClient } = await import('./session/connection.ts')
      using client = openClient(connection, io.env)
      await action({ io, client }, ...rest)
    }

  const words = commandWords(args)
  for (const load of modulesFor(words)) {
    const addCommands = await load()
    addCommands(program, withSession, { io, connection })
  }

  program.helpInformation = () => overview
  addDockerAliases(program)
  addConnectionFlags(program, connection)
  addUsageHint(program, words)
  return program
}

/** Returns the loaders of the modules that a line needs. One that names no command gets them all. */
function modulesFor(words: readonly string[]): CommandModule[1][] {
  const all = commandModules.map(([, load]) => load)
  const [first = '', second] = words
  if (helpFlags.includes(first)) return []

  const completed = completedWords(words)
  if (completed !== null) return [...new Set([...modulesFor(completed), loadCompletion])]

  const named = (modules: readonly CommandModule[], name: string) =>
    modules.filter(([names]) => names.includes(name)).map(([, load]) => load)
  const choices = [named(queryModules, `${first} ${second}`), named(commandModules, first)]
  return choices.find((loaders) => loaders.length > 0) ?? all
}

async function loadCompletion(): Promise<AddCommands> {
  const { addCompletion } = await import('#platform/completion/completion-command.ts')
  return (program, _, { io }) =>
    addCompletion(program, (text) => io.out(text), nameLister(io, runMeshctl))
}
