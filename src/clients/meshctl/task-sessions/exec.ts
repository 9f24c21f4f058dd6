import type { Readable, Writable } from 'node:stream'
import { ReadStream, WriteStream } from 'node:tty'
import { TaskSession, type RemoteCommand } from '../../api-client/task-session.ts'
import { flushBatch, writeInBatch } from '#platform/runtime/batched-pipe.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import type { RunningTaskName } from '#model/responses/extensions.ts'
import type { ExecSpec, TerminalSize } from '#wire/task-session/protocol.ts'
import { exitCodes, ExitStatus, usageError } from '../session/command-error.ts'
import { resolveEntry } from '../flags/env-flags.ts'
import type { Session } from '../session/session.ts'
import { findOrWakeTask } from './find-task.ts'

interface ExecFlags {
  readonly interactive?: boolean
  readonly tty?: boolean
  readonly env?: readonly string[]
  readonly user?: string
  readonly workdir?: string
}

/**
 * `exec`: runs a command in a task, as `docker exec` does in a local container.
 *
 * @throws ExitStatus with the command's exit code, unless that is 0.
 */
export async function execInTask(
  cli: Session,
  target: string,
  argv: readonly string[],
  { interactive = false, tty = false, env = [], user = '', workdir = '' }: ExecFlags,
): Promise<void> {
  const { io } = cli
  const input = interactive ? io.input() : null
  checkTerminal(input, tty)
  const Env = env.map((entry) => resolveEntry('--env', entry, io.env))
  const settings = { Cmd: argv, Env, User: user, WorkingDir: workdir }
  const task = await findOrWakeTask(cli, target)
  await connectCommand(cli, { task, purpose: 'exec', settings, input, tty })
}

/** Refuses a terminal for a command whose input is none. */
export function checkTerminal(input: Readable | null, tty: boolean): void {
  if (tty && input !== null && !(input instanceof ReadStream)) {
    throw usageError(
      'the input device is not a TTY',
      'leave out -t when the input is a pipe or a file',
    )
  }
}

interface CommandConnection {
  readonly task: RunningTaskName
  readonly purpose: 'exec' | 'attach'
  readonly settings: Omit<ExecSpec, 'AttachStdin' | 'Terminal'>
  readonly input: Readable | null
  readonly tty: boolean
}

/**
 * Starts a command, and connects standard input, output and the terminal to it until it ends.
 *
 * @throws ExitStatus with the command's exit code, unless that is 0.
 */
export async function connectCommand(
  { io, client }: Session,
  { task, purpose, settings, input, tty }: CommandConnection,
): Promise<void> {
  const outputs = { stdout: io.output('stdout'), stderr: io.output('stderr') }
  const screen = Object.values(outputs).find((stream) => stream instanceof WriteStream)
  // A terminal of unknown size reports 0.
  const size = (): TerminalSize => ({ Height: screen?.rows || 24, Width: screen?.columns || 80 })

  using session = await TaskSession.open(client.http, task, purpose, systemClock)
  const Terminal = tty ? size() : null
  const command = await session.exec({ ...settings, AttachStdin: input !== null, Terminal })

  using scope = new DisposableStack()
  if (tty) {
    const resize = (): void => command.resize(size())
    screen?.on('resize', resize)
    scope.defer(() => screen?.off('resize', resize))
    if (JSON.stringify(size()) !== JSON.stringify(Terminal)) resize()
  }
  if (input !== null) {
    const stdin = command.openStdin()
    input.once('error', () => stdin.end()).pipe(stdin)
    // An open input would keep the process alive.
    scope.defer(() => input.destroy())
    if (tty && input instanceof ReadStream) scope.use(enterRawMode(input))
  }

  io.exitOnClosedOutput(exitCodes.closedOutput)
  const code = await printOutput(command, outputs)
  // 126 and 127 mean that the program did not start.
  if ([126, 127].includes(code) && settings.Cmd[0]?.includes(' ')) {
    io.err("try: leave out the quotes around the command, or use sh -c '…'\n")
  }
  if (code !== 0) throw new ExitStatus(code)
}

/** Passes a command's output on, and resolves with its exit code. */
async function printOutput(
  command: RemoteCommand,
  outputs: Readonly<Record<'stdout' | 'stderr', Writable>>,
): Promise<number> {
  let current = outputs.stdout
  try {
    return await command.run(async ({ stream, message }) => {
      // Both outputs may be one file, which must get them in order.
      if (outputs[stream] !== current) await flush(current)
      current = outputs[stream]
      if (!writeInBatch(current, message)) await flush(current)
    })
  } finally {
    await flush(current)
  }
}

/** Resolves when an output has taken all that was written to it, or has failed. */
function flush(output: Writable): Promise<void> {
  flushBatch(output)
  return new Promise((resolve) => {
    if (output.writableLength === 0) resolve()
    else output.write('', () => resolve())
  })
}

const onHangUp = (): never => process.exit(129)

/**
 * Puts the terminal into raw mode until the result is disposed. Node itself restores the terminal
 * on an exit, on SIGINT and on SIGTERM.
 */
function enterRawMode(terminal: ReadStream): Disposable {
  // Unlike `true`, `io` also turns off the translation of output. Node's types lack it.
  terminal.setRawMode('io' as unknown as boolean)
  process.once('SIGHUP', onHangUp)
  return {
    [Symbol.dispose]() {
      process.off('SIGHUP', onHangUp)
      terminal.setRawMode(false)
    },
  }
}
