// Reads the configuration file of `meshd up`: a YAML mapping from flag names to values.

import { readFile } from 'node:fs/promises'
import { errorMessage, MeshError } from '#mesh/base/mesh-error.ts'
import { closestMatch } from '#model/formats/did-you-mean.ts'
import {
  explicitSettings,
  findSettingProblem,
  flagName,
  settingNames,
  type ConfigSources,
} from './config.ts'

/** The file that the Debian package installs. */
export const defaultConfigFile = '/etc/meshd/config.yaml'

/** These would act again at every start, so they are accepted only as flags or variables. */
const flagOnlyNames: readonly string[] = ['config', 'forceNewCluster', 'resetSettings']

const namesByKey = new Map(settingNames.map((name) => [flagName(name).slice('--'.length), name]))

/**
 * Reads the file of `--config`, or else the default one if it exists. With `--data-dir` the default
 * file is not read, because it describes another node of this machine.
 *
 * @returns Valid but unparsed values by camelCase name, in the form that flags have.
 * @throws MeshError `config/invalid`
 */
export async function readConfigFile(
  sources: ConfigSources,
  defaultPath: string = defaultConfigFile,
): Promise<Record<string, unknown>> {
  const { config, dataDir } = explicitSettings(sources)
  const isNamed = typeof config === 'string'
  if (!isNamed && dataDir !== undefined) return {}
  const path = isNamed ? config : defaultPath
  try {
    return await parseConfigFile(await readFile(path, 'utf8'))
  } catch (error) {
    if (!isNamed && (error as NodeJS.ErrnoException).code === 'ENOENT') return {}
    throw new MeshError({ code: 'config/invalid', reason: `${path}: ${errorMessage(error)}` })
  }
}

/** @throws Error with a message that quotes no value, because one may be a join token. */
async function parseConfigFile(text: string): Promise<Record<string, unknown>> {
  const { parseDocument } = await import('yaml')
  // In the failsafe schema every scalar is a string, as on a command line.
  const document = parseDocument(text, { schema: 'failsafe' })
  const [error] = document.errors
  if (error !== undefined) {
    throw new Error(`line ${error.linePos?.[0].line} is not valid YAML (${error.code})`)
  }
  const content: unknown = document.toJS() || {}
  if (typeof content !== 'object' || Array.isArray(content)) {
    throw new Error('it must have lines such as "log-level: debug"')
  }
  const values: Record<string, unknown> = {}
  for (const [key, value] of Object.entries(content as Record<string, unknown>)) {
    const name = namesByKey.get(key)
    if (name === undefined) {
      const closest = closestMatch(key, [...namesByKey.keys()])
      throw new Error(`unknown setting ${key}; did you mean ${closest}?`)
    }
    if (flagOnlyNames.includes(name)) {
      throw new Error(`${key} applies to one start only; use the flag --${key}`)
    }
    if (value === '' || value === null) continue
    values[name] = name === 'label' ? [value].flat() : value
    const problem = findSettingProblem(name, values[name])
    if (problem !== null) throw new Error(`${key}: ${problem}`)
  }
  return values
}
