// Loads the Compose files that the flags select, and prints what is wrong with them.
import { existsSync, readFileSync, statSync } from 'node:fs'
import { buffer } from 'node:stream/consumers'
import { stringify } from 'yaml'
import { loadProject } from '../../compose/load.ts'
import { printProject, type ComposeProject, type ReadFile } from '../../compose/project.ts'
import { toStack, type Stack } from '../../compose/stack/stack.ts'
import { Diagnostics, formatDiagnostic } from '../../compose/syntax/diagnostics.ts'
import { CommandError, exitCodes, toCommandError, usageError } from '../session/command-error.ts'
import { FlagValues } from '../flags/flag-values.ts'
import { oneOf } from '../flags/value-parsers.ts'
import type { CliIo, Session } from '../session/session.ts'

/** `stack config`. It needs no daemon. */
export async function showConfig(
  { io }: Session,
  name: string | undefined,
  options: object,
): Promise<void> {
  const flags = new FlagValues(options, io.env)
  const format = oneOf('--format', flags.text('format') ?? 'yaml', ['yaml', 'json'])
  const diagnostics = diagnosticsFor(flags)
  const project = orFail(io, diagnostics, await load(io, name, flags, diagnostics))
  const model = printProject(project, { escapes: flags.isOn('skip-interpolation') !== true })
  io.out(format === 'json' ? `${JSON.stringify(model, null, 2)}\n` : toYaml(model))
}

/** Quotes every string that YAML 1.1 or 1.2 would read as something else. */
const toYaml = (model: object): string =>
  stringify(model, { version: '1.1', compat: 'core', lineWidth: 0, aliasDuplicateObjects: false })

/**
 * Loads the files as a stack, and prints the warnings.
 *
 * @throws CommandError that lists the errors in the files.
 */
export async function loadStack(
  io: CliIo,
  name: string | undefined,
  flags: FlagValues,
): Promise<Stack> {
  const diagnostics = diagnosticsFor(flags)
  const project = await load(io, name, flags, diagnostics)
  return orFail(io, diagnostics, project && toStack({ project, diagnostics, readFile }))
}

const diagnosticsFor = (flags: FlagValues): Diagnostics =>
  new Diagnostics({ omitsDifferences: flags.has('compat') })

const defaultFiles = ['compose.yaml', 'compose.yml', 'docker-compose.yml', 'docker-compose.yaml']

async function load(
  io: CliIo,
  name: string | undefined,
  flags: FlagValues,
  diagnostics: Diagnostics,
): Promise<ComposeProject | null> {
  if (name?.trim() === '') throw usageError('the name of the stack is empty')
  const given = flags.texts('compose-file')?.flatMap((list) => list.split(','))
  const files = given ?? defaultFiles.filter((file) => existsSync(file)).slice(0, 1)
  if (files.length === 0)
    throw usageError('there is no compose.yaml in this folder', 'name a file with -c')
  const input = files.includes('-') ? await buffer(io.input()) : ''
  const compat = oneOf('--compat', flags.text('compat') ?? 'compose', ['compose', 'swarm'])
  const options = {
    name,
    files,
    workingDirectory: process.cwd(),
    env: io.env,
    readFile: (path: string) => (path === '-' ? input : readFile(path)),
    envFiles: flags.texts('env-file'),
    profiles: flags.texts('profile'),
    isSwarmCompatible: compat === 'swarm',
    skipsInterpolation: flags.isOn('skip-interpolation') === true,
  }
  return loadProject(options, diagnostics)
}

const maxFileBytes = 16 * 1024 * 1024

/** A pipe, such as that of `-c <(…)`, can be read only once. */
const pipes = new Map<string, Uint8Array>()

const readFile: ReadFile = (path) => {
  try {
    const stats = statSync(path)
    if (stats.size > maxFileBytes) return 'it is larger than 16 MiB'
    return stats.isFile()
      ? readFileSync(path)
      : pipes.getOrInsertComputed(path, () => readFileSync(path))
  } catch (error) {
    return toCommandError(error).message.replace(/^E[A-Z]+: ([^,]*).*/s, '$1')
  }
}

const maxErrors = 20

/**
 * Prints the warnings, and returns `result` if there are no errors.
 *
 * @throws CommandError that lists the errors.
 */
export function orFail<T>(io: CliIo, diagnostics: Diagnostics, result: T | null): T {
  const [errors = [], warnings = []] = [diagnostics.errors, diagnostics.warnings].map((list) =>
    list.map((each) => formatDiagnostic(each, process.cwd())),
  )
  for (const warning of warnings) io.err(`warning: ${warning}\n`)
  if (errors.length === 0 && result !== null) return result
  const more = errors.length > maxErrors ? [`and ${errors.length - maxErrors} more`] : []
  const what = [...errors.slice(0, maxErrors), ...more].join('\nerror: ')
  throw new CommandError(exitCodes.error, { what })
}
