import type { Command } from 'commander'
import { usageError } from '../session/command-error.ts'
import { repeatedOption } from '../flags/flag-values.ts'
import type { WithSession } from '../session/session.ts'

const targetHelp = `
Name the task as SERVICE.SLOT (such as web.2), as SERVICE.NODE, or by its ID. If you
name only a service, you get its running task with the lowest slot number.
A service that is asleep is woken first.`

/** Declares the commands `meshctl exec` and `meshctl port-forward`. */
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
    // As with kubectl, flags and `--` may also stand between the task and the command.
    const { operands: argv, unknown } = exec.parseOptions(words)
    if (argv.length === 0 && unknown.length > 0) throw usageError(`unknown option '${unknown[0]}'`)
    if (argv.length === 0) {
      throw usageError('the command is missing', `meshctl exec -it ${target} sh`)
    }
    return withSession(async (session) =>
      (await import('./exec.ts')).execInTask(session, target, [...argv, ...unknown], exec.opts()),
    )()
  })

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
