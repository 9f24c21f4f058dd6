import { readFileSync } from 'node:fs'
import { invalidValue, fileError } from '../session/command-error.ts'
import { textOfFile } from '../session/read-text.ts'
import { containerPath, listFlag, valueAt, withValue, type FlagSpec } from './flag-specs.ts'
import { repeatedOption, type FlagValues } from './flag-values.ts'

const envPath = containerPath('Env')

const variables = listFlag<string>('-e, --env <name=value>', 'an environment variable', {
  path: envPath,
  removeArgument: '<name>',
  parse: (flag, text, { env }) => [resolveEntry(flag, text, env)],
  normalize: uniqueByName,
  merge: ({ before, added, removed }) =>
    uniqueByName([...before.filter((entry) => !removed.includes(nameOf(entry))), ...added]),
})

/** `--env` and `--env-file`. A variable on the command line overrides one from a file. */
export const envFlags: FlagSpec = {
  options: (verb) => [
    ...variables.options(verb),
    ...(verb === 'create'
      ? [repeatedOption('--env-file <file>', 'Load environment variables from a file')]
      : []),
  ],
  apply(spec, flags) {
    const after = variables.apply(spec, flags)
    const paths = flags.texts('env-file')
    if (paths === undefined) return after
    const fromFiles = paths.flatMap((path) => entriesOfFile(path, flags))
    const fromFlags = (valueAt(after, envPath) ?? []) as readonly string[]
    return withValue(after, envPath, uniqueByName([...fromFiles, ...fromFlags]))
  },
}

/**
 * Checks an environment entry, and completes it to `NAME=value`. A bare name takes its value from
 * meshctl's environment. If it has none, the engine unsets it.
 */
export function resolveEntry(flag: string, entry: string, env: FlagValues['env']): string {
  if (entry.startsWith('=') || entry === '') {
    throw invalidValue(flag, entry, 'write it as NAME=value or NAME')
  }
  if (entry.includes('=')) return entry
  const value = env[entry]
  return value === undefined ? entry : `${entry}=${value}`
}

/**
 * Returns the `NAME=value` entries of an `--env-file`. A bare name that has no value in meshctl's
 * environment is skipped.
 */
const entriesOfFile = (path: string, { env }: FlagValues): readonly string[] =>
  readEnvFile(path)
    .map((entry) => resolveEntry('--env-file', entry, env))
    .filter((entry) => entry.includes('='))

/** Keeps the last entry of each name, at the position of that entry. */
function uniqueByName(entries: readonly string[]): readonly string[] {
  const byName = new Map<string, string>()
  for (const entry of entries) {
    byName.delete(nameOf(entry))
    byName.set(nameOf(entry), entry)
  }
  return [...byName.values()]
}

const nameOf = (entry: string): string => entry.split('=', 1)[0] ?? entry

/** Reads a Docker env file: one entry per line, `#` comments, and no quoting or expansion. */
function readEnvFile(path: string): string[] {
  try {
    return textOfFile(path, readFileSync(path))
      .split('\n')
      .map((line) => line.trimStart())
      .filter((line) => line !== '' && !line.startsWith('#'))
  } catch (error) {
    throw fileError(`cannot read --env-file ${path}`, error)
  }
}
