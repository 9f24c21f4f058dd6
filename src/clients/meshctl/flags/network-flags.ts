// `--network`, `--network-add` and `--network-rm`.
import { nullIfNotFound } from '../../api-client/client-error.ts'
import type { MeshClient } from '../../api-client/mesh-client.ts'
import type { NetworkAttachmentConfig, ServiceSpec } from '#model/docker.ts'
import { CommandError, exitCodes, invalidValue } from '../session/command-error.ts'
import { withValue, type FlagSpec } from './flag-specs.ts'
import { repeatedOption, type FlagValues } from './flag-values.ts'
import { parsePairs, splitCsv } from './value-parsers.ts'

const path = ['TaskTemplate', 'Networks']
const syntax = 'NAME, or name=NAME,alias=ALIAS'

/**
 * The flag `--network`, with its `-add` and `-rm` forms. These two need the daemon, so
 * `changeNetworks` applies them.
 */
export const networkFlags: FlagSpec = {
  options: (verb) =>
    verb === 'create'
      ? [repeatedOption('--network <network>', `Attach the tasks to a network: ${syntax}`)]
      : [
          repeatedOption('--network-add <network>', `Attach the tasks to a network: ${syntax}`),
          repeatedOption('--network-rm <network>', 'Detach the tasks from a network'),
        ],
  apply(spec, values) {
    const networks = values.texts('network')?.map((text) => parseAttachment('--network', text))
    return networks === undefined ? spec : withValue(spec, path, networks)
  },
}

/**
 * Applies `--network-rm`, then `--network-add`, so that the two together replace the aliases. A
 * stored spec has network ids, and the flags usually have names.
 *
 * @throws CommandError (conflict) if the service is already attached to an added network.
 * @throws ClientError (not found) for an unknown network that the spec does not name either.
 */
export async function changeNetworks(
  client: Pick<MeshClient, 'call'>,
  spec: ServiceSpec,
  values: FlagValues,
): Promise<ServiceSpec> {
  if (!values.has('network-add', 'network-rm')) return spec

  let networks = spec.TaskTemplate.Networks ?? []
  for (const name of values.texts('network-rm') ?? []) {
    const isTarget = networks.some(({ Target }) => Target === name)
    const target = isTarget ? name : await targetOf(client, name)
    networks = networks.filter(({ Target }) => Target !== target)
  }

  for (const text of values.texts('network-add') ?? []) {
    const added = parseAttachment('--network-add', text)
    const name = added.Target
    // The daemon decides about an unknown name, which may be a local network of other nodes.
    const target = (await targetOf(client, name).catch(nullIfNotFound)) ?? name
    if (networks.some(({ Target }) => Target === target)) {
      throw new CommandError(exitCodes.conflict, {
        what: `service is already attached to network ${name}`,
        hint: `to change its aliases, also pass --network-rm ${name}`,
      })
    }
    networks = [...networks, { ...added, Target: target }]
  }
  return withValue(spec, path, networks.length === 0 ? undefined : networks)
}

/**
 * Returns how a spec refers to a network: by id for a network of the cluster, and by name for a
 * network of the engine.
 */
async function targetOf(client: Pick<MeshClient, 'call'>, name: string): Promise<string> {
  const { Id, Name, Scope } = await client.call('GET /networks/{}', name)
  return Scope === 'swarm' ? Id : Name
}

function parseAttachment(flag: string, text: string): NetworkAttachmentConfig {
  if (text !== '' && !text.includes('=')) return { Target: text }
  const fields = new Map(['name', 'alias', 'driver-opt'].map((key) => [key, [] as string[]]))
  for (const part of splitCsv(flag, text)) {
    const [, key = '', value = ''] = /^([^=]*)=(.*)$/s.exec(part) ?? []
    const list = fields.get(key.trim().toLowerCase())
    if (list === undefined) throw invalidValue(flag, text, 'use name=, alias= and driver-opt=')
    list.push(value.trim())
  }
  const [name = [], Aliases = [], options = []] = fields.values()
  const Target = name.at(-1)
  if (!Target) throw invalidValue(flag, text, 'add name=NETWORK')
  return {
    Target,
    ...(Aliases.length > 0 && { Aliases }),
    ...(options.length > 0 && { DriverOpts: parsePairs(flag, options) }),
  }
}
