import { ReadStream, WriteStream } from 'node:tty'
import { resolveEntry } from '../flags/env-flags.ts'
import type { Session } from '../session/session.ts'
import { checkTerminal, connectCommand } from './exec.ts'
import { prepareOneOff } from './one-off.ts'

interface RunFlags {
  readonly tty?: boolean
  readonly env?: readonly string[]
  readonly user?: string
  readonly workdir?: string
  readonly entrypoint?: string
  readonly writable?: boolean
}

/**
 * `run`: runs a command in a new container of a service, as `docker compose run --rm` does.
 *
 * @throws ExitStatus with the command's exit code, unless that is 0.
 */
export async function runOneOff(
  cli: Session,
  service: string,
  argv: readonly string[],
  flags: RunFlags,
): Promise<void> {
  const { io } = cli
  const input = io.input()
  const tty =
    flags.tty ?? (input instanceof ReadStream && io.output('stdout') instanceof WriteStream)
  checkTerminal(input, tty)

  await using oneOff = await prepareOneOff(cli, service, {
    Cmd: argv,
    ...(flags.entrypoint !== undefined && { Entrypoint: [flags.entrypoint] }),
    Env: (flags.env ?? []).map((entry) => resolveEntry('--env', entry, io.env)),
    User: flags.user ?? '',
    WorkingDir: flags.workdir ?? '',
    Tty: tty,
    Writable: flags.writable === true,
  })
  if (oneOff.readOnlyPaths.length > 0) {
    const paths = oneOff.readOnlyPaths.join(', ')
    io.err(
      `note: read-only while ${oneOff.writer} may write there: ${paths}; stop it first, or add --writable\n`,
    )
  }

  // The container has its command already. A session only needs a name for it.
  const settings = { Cmd: argv.length > 0 ? argv : [service], Env: [], User: '', WorkingDir: '' }
  await connectCommand(cli, { task: oneOff.task, purpose: 'attach', settings, input, tty })
}
