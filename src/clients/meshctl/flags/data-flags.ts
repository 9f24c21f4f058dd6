// `--secret` and `--config`, with their `-add` and `-rm` forms.
import { mapReferences, referencesOf } from '#model/secrets/data-reference.ts'
import type { MeshClient } from '../../api-client/mesh-client.ts'
import type { FileTarget } from '#model/container-spec.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { dataKinds } from '#model/secrets/data-object.ts'
import { capitalize } from '../output/format.ts'
import { CommandError, exitCodes, invalidValue } from '../session/command-error.ts'
import { containerPath, listFlag, type FlagSpec } from './flag-specs.ts'
import { splitCsv } from './value-parsers.ts'

const syntax = 'NAME, or source=NAME,target=PATH,uid=0,gid=0,mode=0444'

/**
 * The flags `--secret` and `--config`. They leave the ids of new references empty, and
 * `resolveData` fills them in.
 */
export const dataFlags: readonly FlagSpec[] = dataKinds.map((kind) => {
  const prefix = capitalize(kind)
  return listFlag<Record<string, unknown>>(`--${kind} <${kind}>`, `a ${kind}: ${syntax}`, {
    path: containerPath(`${prefix}s`),
    removeArgument: '<name>',
    parse(flag, text) {
      const { source, File } = parseReference(flag, text)
      return [{ File, [`${prefix}ID`]: '', [`${prefix}Name`]: source }]
    },
    merge: ({ before, added, removed }) => [
      ...before.filter((one) => !removed.some((name) => name === one[`${prefix}Name`])),
      ...added,
    ],
  })
})

/**
 * Points each new reference to a secret or config at the current version of its name. The other
 * references keep their version.
 *
 * @throws CommandError (not found) for an unknown name.
 */
export async function resolveData(
  client: Pick<MeshClient, 'call'>,
  spec: ServiceSpec,
): Promise<ServiceSpec> {
  const added = referencesOf(spec.TaskTemplate.ContainerSpec).filter(({ id }) => id === '')
  const lookups = added.map(async ({ kind, name }) => {
    // By name only: a mistyped name must not select another secret as a prefix of its id.
    const [found] = await client.call(`GET /${kind}s`, { query: { filters: { names: [name] } } })
    if (found) return [`${kind} ${name}`, { id: found.ID, name: found.Spec.Name }] as const
    const hint = `list the names with \`meshctl ${kind} ls\``
    throw new CommandError(exitCodes.notFound, { what: `${kind} not found: ${name}`, hint })
  })
  const current = new Map(await Promise.all(lookups))
  return mapReferences(spec, (kind, name, id) => (!id && current.get(`${kind} ${name}`)) || { id })
}

const fieldNames = ['source', 'src', 'target', 'uid', 'gid', 'mode']

function parseReference(flag: string, text: string): { source: string; File: FileTarget } {
  const parts = text.includes('=') ? splitCsv(flag, text) : [`source=${text}`]
  const fields = new Map(
    parts.map((part) => {
      const [, key = '', value = ''] = /^([^=]*)=(.*)$/s.exec(part) ?? []
      const name = key.toLowerCase()
      if (!fieldNames.includes(name)) throw invalidValue(flag, text, `write it as ${syntax}`)
      return [name === 'src' ? 'source' : name, value]
    }),
  )
  const source = fields.get('source')
  if (!source) throw invalidValue(flag, text, 'add source=NAME')

  // As in Go, a leading 0 makes a number octal.
  const mode = fields.get('mode') ?? '0444'
  const Mode = /^(?:0[box]?)?[\da-f]{1,12}$/i.test(mode)
    ? Number(mode.replace(/^0(?=\d)/, '0o'))
    : NaN
  if (!Number.isInteger(Mode)) throw invalidValue(flag, text, 'write the mode as 0440')
  const UID = fields.get('uid') ?? '0'
  const GID = fields.get('gid') ?? '0'
  return { source, File: { Name: fields.get('target') || source, UID, GID, Mode } }
}
