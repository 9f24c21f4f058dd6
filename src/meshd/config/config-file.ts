// Reads the configuration file of `meshd up`: a YAML mapping from flag names to values.

import { readFile, stat } from 'node:fs/promises'
import { errorMessage, MeshError, withRemedy } from '#mesh/base/mesh-error.ts'
import { closestMatch } from '#model/formats/did-you-mean.ts'
import type { YamlValue } from '#model/formats/yaml-tree.ts'
import {
  defaultConfigFile,
  explicitSettings,
  findSettingProblem,
  flagName,
  settingNames,
  type ConfigSources,
} from './config.ts'

/**
 * The settings that the configuration file may not have. They would act again at every start, so
 * they are accepted only as flags or variables.
 */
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
  const path = configPathOf(sources, defaultPath)
  if (path === null) return {}
  try {
    return await parseConfigFile(path, await readFile(path))
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    const isDefault = explicitSettings(sources)['config'] === undefined
    if (isDefault && code === 'ENOENT') return {}
    const problem = `${path}: ${errorMessage(error)}`
    const remedy = 'run meshd as root, or give a node of your own --data-dir'
    const reason = isDefault && code === 'EACCES' ? withRemedy(problem, remedy) : problem
    throw new MeshError({ code: 'config/invalid', reason })
  }
}

function configPathOf(sources: ConfigSources, defaultPath: string): string | null {
  const { config, dataDir } = explicitSettings(sources)
  if (typeof config === 'string') return config
  return dataDir === undefined ? defaultPath : null
}

/**
 * Adds the file's settings to the sources, and its path if other users can read a join token in it.
 *
 * @throws MeshError `config/invalid`
 */
export async function addConfigFile(sources: ConfigSources): Promise<ConfigSources> {
  const file = await readConfigFile(sources)
  const path = configPathOf(sources, defaultConfigFile)
  const stats = path !== null && 'join' in file ? await stat(path).catch(() => null) : null
  const isExposed = stats?.isFile() === true && (stats.mode & 0o044) !== 0
  return { ...sources, file, exposedTokenFile: isExposed ? path : null }
}

/**
 * Parses and validates the YAML of the configuration file, and returns its values by camelCase
 * name.
 *
 * @throws Error with a message that quotes no value, because a value may be a join token.
 */
async function parseConfigFile(path: string, bytes: Uint8Array): Promise<Record<string, unknown>> {
  const values: Record<string, unknown> = {}
  for (const [key, written] of await entriesOf(path, bytes)) {
    const name = namesByKey.get(key)
    if (name === undefined) {
      const closest = closestMatch(key, [...namesByKey.keys()])
      throw new Error(`unknown setting ${key}; did you mean ${closest}?`)
    }
    if (flagOnlyNames.includes(name)) {
      throw new Error(`${key} applies to one start only; use the flag --${key}`)
    }
    const value = asWritten(written)
    if (value === '') continue
    values[name] = name === 'label' ? [value].flat() : value
    const problem = findSettingProblem(name, values[name])
    if (problem !== null) throw new Error(`${key}: ${problem}`)
  }
  return values
}

async function entriesOf(path: string, bytes: Uint8Array): Promise<[string, YamlValue][]> {
  // The readers are loaded on demand, because most nodes have no file.
  const { decodeText, notText } = await import('#model/formats/text-file.ts')
  const { InvalidYamlError, parseYaml } = await import('#model/formats/yaml-tree.ts')
  const text = decodeText(bytes)
  if (text === null) throw new Error(notText)

  try {
    return parseYaml(path, text).flatMap((document) => {
      if (document.kind === 'mapping') return [...document.entries]
      if (document.kind === 'null') return []
      throw new Error('it must have lines such as "log-level: debug"')
    })
  } catch (error) {
    if (!(error instanceof InvalidYamlError)) throw error
    throw new Error(`line ${error.at.line}: ${error.message}`, { cause: error })
  }
}

/** Returns a value with every scalar as a string, as on a command line. */
function asWritten(value: YamlValue): unknown {
  if (value.kind === 'list') return value.items.map(asWritten)
  if (value.kind !== 'mapping') return value.source
  return Object.fromEntries([...value.entries].map(([key, it]) => [key, asWritten(it)]))
}
