import { Option, type Command } from 'commander'
import { usageError } from '../session/command-error.ts'
import { repeatedOption } from '../flags/flag-values.ts'
import type { WithSession } from '../session/session.ts'

const targetHelp = `
Name the task as SERVICE.SLOT (such as web.2), as SERVICE.NODE, or by its ID. If you
name only a service, you get its running task with the lowest slot number.
A service that is asleep is woken first.`

/** Declares the commands `meshctl exec`, `run`, `cp` and `port-forward`. */
export function addTaskSessionCommands(program: Command, withSession: WithSession): void {
  const exec = program
    .command('exec <service|task> <command...>')
    .description('Run a command in a task on any node')
    .passThroughOptions()
    .option('-i, --interactive', 'Send standard input to the command')
    .option('-t, --tty', 'Give the command a terminal')
    .addOption(repeatedOption('-e, --env <name=value>', 'Set an environment variable'))
    .option('-u, --user <name|uid[:group]>', "User of the command (default: the task's)")
    .option('-w, --workdir <directory>', "Working directory of the command (default: the task's)")
    .addHelpText(
      'after',
      `${targetHelp}\nThe exit code is that of the command.\n\nExample:\n  meshctl exec -it web.2 sh`,
    )

  exec.action((target: string, words: string[]) => {
    const argv = commandOf(exec, words, `meshctl exec -it ${target} sh`)
    return withSession(async (session) =>
      (await import('./exec.ts')).execInTask(session, target, argv, exec.opts()),
    )()
  })

  addRunCommand(program, withSession)
  addCopyCommand(program, withSession)

  program
    .command('port-forward <service|task> <ports...>')
    .description('Forward local TCP ports to a task on any node, also to unpublished ports')
    .option('--address <address>', 'Local address to listen on', '127.0.0.1')
    .addHelpText(
      'after',
      `${targetHelp}\nWrite a port as LOCAL:REMOTE, as PORT to use the same number on both sides, or as
:REMOTE to use any free local port.\n\nExample:\n  meshctl port-forward db 15432:5432`,
    )
    .action(
      withSession(async (session, target: string, ports: string[], flags: { address: string }) =>
        (await import('./port-forward.ts')).forwardPorts(session, target, ports, flags.address),
      ),
    )
}

function addRunCommand(program: Command, withSession: WithSession): void {
  const run = program
    .command('run <service> [command...]')
    .description('Run a command in a new container of a service, which gets no traffic')
    .passThroughOptions()
    .option('-t, --tty', 'Give the command a terminal (default: if input and output are one)')
    .option('-T, --no-tty', 'Give the command no terminal')
    .addOption(repeatedOption('-e, --env <name=value>', 'Set an environment variable'))
    .option('-u, --user <name|uid[:group]>', "User of the command (default: the service's)")
    .option(
      '-w, --workdir <directory>',
      "Working directory of the command (default: the service's)",
    )
    .option('--entrypoint <program>', "Replace the entrypoint; '' runs the command without one")
    .option('--writable', "Write to the service's data even while a service may do so")
    // Compose's users type these, and both always hold.
    .addOption(new Option('--rm').hideHelp())
    .addOption(new Option('-i, --interactive').hideHelp())
    .addHelpText(
      'after',
      `
The container has the service's image, variables, secrets, networks and data. It
is removed when the command ends or meshctl leaves. The data is read-only unless
the service is stopped, so that no second database can start on it.
Without a command, the service's own runs. The exit code is that of the command.

Example:
  meshctl run shop_web python3 manage.py shell`,
    )

  run.action((service: string, words: string[]) => {
    const argv = commandOf(run, words)
    return withSession(async (session) =>
      (await import('./run.ts')).runOneOff(session, service, argv, run.opts()),
    )()
  })
}

function addCopyCommand(program: Command, withSession: WithSession): void {
  program
    .command('cp <service:path|path> <path|service:path>')
    .description('Copy a file or a folder to or from a task on any node')
    .option('-a, --archive', 'Keep the owners (default: root in the task, and you here)')
    .option('-L, --follow-link', 'Copy what the source points to, if it is a link')
    .addOption(new Option('-q, --quiet').hideHelp())
    .addHelpText(
      'after',
      `${targetHelp}
Of a service without a running task, you can still reach the volumes.
As with \`docker cp\`, FOLDER/. means the content of a folder, and - a tar archive
on standard input or output.

Examples:
  meshctl cp shop_web:/app/report.csv .
  meshctl cp ./uploads/. shop_web:/data/uploads`,
    )
    .action(
      withSession(async (session, source: string, destination: string, flags: object) =>
        (await import('./copy.ts')).copyFiles(session, source, destination, flags),
      ),
    )
}

/**
 * Returns the command among `words`. As with kubectl, flags and `--` may also stand between the target and the command.
 *
 * @param example - The hint for a missing command. Without it, the command is optional.
 */
function commandOf(parser: Command, words: string[], example?: string): string[] {
  const { operands, unknown } = parser.parseOptions(words)
  if (operands.length > 0) return [...operands, ...unknown]
  if (unknown.length > 0) throw usageError(`unknown option '${unknown[0]}'`)
  if (example === undefined) return []
  throw usageError('the command is missing', example)
}
