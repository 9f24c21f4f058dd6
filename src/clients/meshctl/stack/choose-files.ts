// Chooses the Compose files of a command, as Compose does.
import { existsSync } from 'node:fs'
import { dirname, resolve } from 'node:path'
import { readEnvFiles, type LoadOptions } from '../../compose/load.ts'
import type { Diagnostics } from '../../compose/syntax/diagnostics.ts'
import { usageError } from '../session/command-error.ts'

const defaultFiles = ['compose.yaml', 'compose.yml', 'docker-compose.yml', 'docker-compose.yaml']
const overrideFiles = [
  'compose.override.yml',
  'compose.override.yaml',
  'docker-compose.override.yml',
  'docker-compose.override.yaml',
]

type Search = Omit<LoadOptions, 'files'> & { readonly command: string }
type Choice = Pick<LoadOptions, 'files' | 'env'>

/**
 * Returns the files of a command without `-c`: those of `COMPOSE_FILE`, or else the default file. If
 * they are in another folder, the variables of the working directory's `.env` still count.
 *
 * @throws CommandError (usage) if there is no file, or if Compose would add an override file.
 */
export function chooseFiles(search: Search, diagnostics: Diagnostics): Choice {
  const { env, name, command, isSwarmCompatible, workingDirectory } = search
  const found = defaultFiles.find((file) => existsSync(file))

  if (isSwarmCompatible !== true) {
    const variables = { ...Object.fromEntries(readEnvFiles(search, diagnostics)), ...env }
    const files = variables['COMPOSE_FILE']?.split(variables['COMPOSE_PATH_SEPARATOR'] || ':')
    if (files?.[0]) {
      return { files, env: resolve(dirname(files[0])) === workingDirectory ? env : variables }
    }

    // An override file holds a server's own ports and volumes as often as settings for development.
    const override = overrideFiles.find((file) => existsSync(file))
    if (found !== undefined && override !== undefined) {
      const withFlags = (flags: string): string =>
        `\`${['meshctl stack', command, flags, name ?? []].flat().join(' ')}\``
      throw usageError(
        `Compose would also read ${override}, so name the files that you mean`,
        `${withFlags(`-c ${found} -c ${override}`)} includes it, and ${withFlags(`-c ${found}`)} leaves it out`,
      )
    }
  }

  if (found !== undefined) return { files: [found], env }
  throw usageError('there is no compose.yaml in this folder', 'name a file with -c')
}
