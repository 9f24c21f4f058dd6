// The table of all commands of meshctl and meshd.
import type { Command } from 'commander'
import { createProgram } from '#clients/meshctl/program.ts'
import type { CliIo } from '#clients/meshctl/session/session.ts'
import { createDaemonProgram } from '#meshd/config/command-line.ts'

/** A command as its help shows it. */
export interface CommandRow {
  /** Such as `meshctl service ls`. */
  readonly path: string
  /** The words of its arguments' placeholders: `[service|stack]` gives two. */
  readonly operands: readonly string[]
  /** The long and the short spellings of its flags. */
  readonly flags: readonly string[]
}

function rowsOf(command: Command, path: string): CommandRow[] {
  const children = command
    .createHelp()
    .visibleCommands(command)
    .filter((it) => it.name() !== 'help')
  const row = {
    path,
    operands: command.registeredArguments.flatMap((it) => it.name().split(/[|=]/)),
    flags: command.options
      .filter(({ hidden }) => !hidden)
      .flatMap(({ long, short }) => [long ?? [], short ?? []].flat()),
  }
  return [row, ...children.flatMap((child) => rowsOf(child, `${path} ${child.name()}`))]
}

const noAction = (): Promise<void> => Promise.resolve()

/** Lists every visible command of both programs. */
export const listCommands = async (): Promise<CommandRow[]> => [
  ...rowsOf(await createProgram({ env: {} } as CliIo), 'meshctl'),
  ...rowsOf(createDaemonProgram({ up: noAction, dev: noAction, snapshot: noAction }), 'meshd'),
]
