// Loads the Compose files that the flags select, and prints what is wrong with them.
import { existsSync } from 'node:fs'
import { setFlagsFromString } from 'node:v8'
import { stringify } from 'yaml'
import { releaseNumberOf } from '#model/service.ts'
import { hasChosen } from '#model/deploy-notes.ts'
import { namespaceLabel } from '#model/docker.ts'
import { loadProject } from '../../compose/load.ts'
import { printProject, type ComposeProject } from '../../compose/project.ts'
import type { ReadFile } from '../../compose/read-file.ts'
import { toBuilds, type ImageBuild } from '../../compose/stack/builds.ts'
import { toStack, type Stack } from '../../compose/stack/stack.ts'
import { Diagnostics, formatDiagnostic, type Diagnostic } from '../../compose/syntax/diagnostics.ts'
import { CommandError, exitCodes, usageError } from '../session/command-error.ts'
import { FlagValues } from '../flags/flag-values.ts'
import { oneOf } from '../flags/value-parsers.ts'
import type { CliIo, Session } from '../session/session.ts'
import { chooseFiles } from './choose-files.ts'
import { readFileAttributes } from './data-files.ts'
import { ProjectFiles } from './project-files.ts'
import { resolveProjectMounts, type ProjectMounts } from './project-mounts.ts'

/** `stack config`: prints the merged and interpolated Compose files. It needs no daemon. */
export async function showConfig(
  { io }: Session,
  name: string | undefined,
  options: object,
): Promise<void> {
  const flags = new FlagValues(options, io.env)
  const format = oneOf('--format', flags.text('format') ?? 'yaml', ['yaml', 'json'])
  const diagnostics = diagnosticsFor(flags)
  const project = orFail(
    io,
    diagnostics,
    (await load(io, 'config', name, flags, diagnostics)).project,
  )
  const model = printProject(project, { escapes: flags.isOn('skip-interpolation') !== true })
  io.out(format === 'json' ? `${JSON.stringify(model, null, 2)}\n` : toYaml(model))
}

/**
 * Formats a value as YAML, with quotes around every string that YAML 1.1 or 1.2 would read as
 * something else.
 */
const toYaml = (model: object): string =>
  withoutTurbofan(() =>
    stringify(model, {
      version: '1.1',
      compat: 'core',
      lineWidth: 0,
      aliasDuplicateObjects: false,
    }),
  )

/**
 * Runs `work` without V8's last compiler. For a large file, it would take a third of the CPU time, and
 * finish too late to help. The flag is restored, because it would invalidate the code cache.
 */
function withoutTurbofan<Result>(work: () => Result): Result {
  setFlagsFromString('--no-turbofan')
  try {
    return work()
  } finally {
    setFlagsFromString('--turbofan')
  }
}

/**
 * Loads the files as a stack, and prints the warnings. It has builds only with `--build`.
 *
 * @throws CommandError that lists the errors in the files.
 */
export async function loadStack(
  session: Session,
  name: string | undefined,
  flags: FlagValues,
): Promise<Stack & { readonly builds: readonly ImageBuild[]; readonly mounts: ProjectMounts }> {
  const { client, io } = session
  const diagnostics = diagnosticsFor(flags)
  const { project, readFile } = await load(io, 'deploy', name, flags, diagnostics)
  const builds = project && flags.isOn('build') === true ? toBuilds(project, diagnostics) : []
  const resolved =
    project && (await resolveProjectMounts(session, { project, diagnostics, readFile }))
  const converted = resolved && toStack(resolved.context)
  const stack = converted && {
    ...converted,
    data: await readFileAttributes(session, project, converted),
    mounts: resolved.mounts,
  }

  const { errors } = diagnostics
  const warnings = await withoutKnownDifferences(client, stack?.name, diagnostics.warnings)
  return { ...orFail(io, { errors, warnings }, stack), builds }
}

/**
 * Leaves out the differences from `docker stack` that cannot surprise: all of them once meshctl has deployed the
 * stack as Compose reads it, and that `.env` is read unless the stack is from `docker stack deploy`.
 */
async function withoutKnownDifferences(
  client: Session['client'],
  stack: string | undefined,
  warnings: readonly Diagnostic[],
): Promise<readonly Diagnostic[]> {
  const others = warnings.filter(({ kind }) => kind !== 'difference' && kind !== 'dot-env')
  if (stack === undefined || others.length === warnings.length) return warnings

  const services = await client.services({ label: [`${namespaceLabel}=${stack}`] })
  const marked = services.filter(({ Spec }) => releaseNumberOf(Spec) !== 0)
  if (services.length > 0 && marked.length === 0) return warnings
  const followsCompose = marked.length > 0 && !marked.some(({ Spec }) => hasChosen(Spec, 'swarm'))
  return followsCompose ? others : warnings.filter(({ kind }) => kind !== 'dot-env')
}

const diagnosticsFor = (flags: FlagValues): Diagnostics =>
  new Diagnostics({ omitsDifferences: flags.has('compat') })

async function load(
  io: CliIo,
  command: 'config' | 'deploy',
  name: string | undefined,
  flags: FlagValues,
  diagnostics: Diagnostics,
): Promise<{ project: ComposeProject | null; readFile: ReadFile }> {
  if (name?.trim() === '') throw usageError('the name of the stack is empty')
  const compat = oneOf('--compat', flags.text('compat') ?? 'compose', ['compose', 'swarm'])
  const envFiles = flags.texts('env-file')
  const options = {
    name,
    workingDirectory: process.cwd(),
    envFiles,
    profiles: flags.texts('profile'),
    isSwarmCompatible: compat === 'swarm',
    builds: command === 'deploy',
    skipsInterpolation: flags.isOn('skip-interpolation') === true,
  }

  const local = new ProjectFiles()
  const given = flags.texts('compose-file')?.flatMap((list) => list.split(','))
  const { files, env } = given
    ? { files: given, env: io.env }
    : chooseFiles({ ...options, command, env: io.env, readFile: local.read }, diagnostics)
  for (const file of files.filter((it) => !existsSync(it))) {
    const meant = ['.yaml', '.yml']
      .map((ending) => file.replace(/(?:\.ya?ml)?$/, ending))
      .find(existsSync)
    if (meant !== undefined) throw usageError(`there is no file ${file}`, `did you mean ${meant}?`)
  }

  const readFile = await local.open(io, { files, envFiles }, diagnostics)
  const project = withoutTurbofan(() =>
    loadProject({ ...options, files, env, readFile }, diagnostics),
  )
  return { project, readFile }
}

const maxErrors = 20

/**
 * Prints the warnings, and returns `result` if there are no errors.
 *
 * @throws CommandError that lists the errors.
 */
export function orFail<T>(
  io: CliIo,
  diagnostics: Pick<Diagnostics, 'errors' | 'warnings'>,
  result: T | null,
): T {
  const [errors = [], warnings = []] = [diagnostics.errors, diagnostics.warnings].map((list) =>
    list.map((each) => formatDiagnostic(each, process.cwd())),
  )
  for (const warning of warnings) io.err(`warning: ${warning}\n`)
  if (errors.length === 0 && result !== null) return result
  const more = errors.length > maxErrors ? [`and ${errors.length - maxErrors} more`] : []
  const what = [...errors.slice(0, maxErrors), ...more].join('\nerror: ')
  throw new CommandError(exitCodes.error, { what })
}
