// Adds options to a static file of Traefik that is a config of the Swarm. A config cannot change, so
// Traefik gets a copy for its time behind the edge.
import { hash } from 'node:crypto'
import { resolve } from 'node:path/posix'
import { isJsonObject, type Json, type JsonObject } from '#mesh/base/json.ts'
import type { ServiceSpec } from '#model/docker.ts'
import type { ApiData } from '#model/responses/objects.ts'
import { parseConfig } from '../edge/dynamic-files.ts'
import { textOfFile } from '../session/read-text.ts'
import { configCopyPrefix, type ConfigSwap } from '../swarm/import-mark.ts'
import type { SwarmClient } from './swarm.ts'

/** Returns the config that a service has at `path`, unless it is a template. */
export function staticConfigOf(
  spec: ServiceSpec,
  path: string,
  configs: readonly ApiData[],
): ApiData | undefined {
  const reference = spec.TaskTemplate.ContainerSpec.Configs?.find(
    ({ File, ConfigName }) => resolve('/', File?.Name ?? ConfigName) === path,
  )
  return configs.find(({ ID, Spec }) => ID === reference?.ConfigID && !Spec.Templating)
}

/** Sets an option in a document. Traefik ignores the case of keys, so a key keeps its spelling. */
function withOption(
  section: JsonObject,
  [name = '', ...rest]: readonly string[],
  value: Json,
): JsonObject {
  const key = Object.keys(section).find((it) => it.toLowerCase() === name.toLowerCase()) ?? name
  if (rest.length === 0) return { ...section, [key]: value }
  const child = section[key]
  return { ...section, [key]: withOption(isJsonObject(child) ? child : {}, rest, value) }
}

/** Creates a copy of the config with these options, unless the Swarm has that copy already. */
export async function copyConfig(
  swarm: SwarmClient,
  { config, path }: { readonly config: ApiData; readonly path: string },
  options: ReadonlyMap<string, Json>,
): Promise<ConfigSwap> {
  let document = await parseConfig(
    path,
    textOfFile(path, Buffer.from(config.Spec.Data ?? '', 'base64')),
  )
  for (const [option, value] of options) document = withOption(document, option.split('.'), value)
  // JSON is valid YAML.
  const content = /\.toml$/i.test(path)
    ? (await import('smol-toml')).stringify(document)
    : JSON.stringify(document, null, 2)

  const Name = configCopyPrefix + hash('sha256', content).slice(0, 12)
  const Data = Buffer.from(content).toString('base64')
  const existing = (await swarm.get<ApiData[]>('/configs')).find(({ Spec }) => Spec.Name === Name)
  const { ID } = existing ?? (await swarm.post<{ ID: string }>('/configs/create', { Name, Data }))
  return {
    from: { ConfigID: config.ID, ConfigName: config.Spec.Name },
    to: { ConfigID: ID, ConfigName: Name },
  }
}

/** Removes the copies. The Swarm refuses that for a copy that a service still uses. */
export async function removeConfigCopies(swarm: SwarmClient): Promise<void> {
  for (const { ID, Spec } of await swarm.get<ApiData[]>('/configs')) {
    if (!Spec.Name.startsWith(configCopyPrefix)) continue
    await swarm.engine
      .call({ method: 'DELETE', path: `/configs/${ID}`, isUnversioned: true })
      .catch(() => null)
  }
}
