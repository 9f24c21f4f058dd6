// The values of `edge update --alias-add` and `--alias-rm`.
import type { EdgeAlias } from '#model/edge/aliases/alias.ts'
import { splitKeyValue } from '#model/formats/key-value.ts'
import type { EdgeChange } from '#model/responses/endpoints/requests.ts'
import type { FlagValues } from '../flags/flag-values.ts'
import { invalidValue } from '../session/command-error.ts'

/** The help for the keys of both flags. */
export const aliasKeysHelp = `  network=NAME
      An overlay network, or a bridge network of the node
  node=NODE
      The node that has the bridge network
  name=NAME
      A name that leads to the edge; repeat it for more names
  address=IP
      A fixed address on a bridge network; the edge also connects from it
  port=ENTRYPOINT:PORT
      The port of an entry point at the alias (default: its own port)`

/** Reads both flags. */
export function aliasChangeOf(flags: FlagValues): EdgeChange {
  const Aliases = flags.texts('alias-add')?.map((text) => parseAlias('--alias-add', text))
  const RemovedAliases = flags.texts('alias-rm')?.map((text) => parseAlias('--alias-rm', text))
  return { ...(Aliases && { Aliases }), ...(RemovedAliases && { RemovedAliases }) }
}

/**
 * Parses a list such as `network=proxy,node=n1,name=traefik`.
 *
 * @throws CommandError (usage) for an unknown key, or without a network.
 */
function parseAlias(flag: '--alias-add' | '--alias-rm', text: string): EdgeAlias {
  const isRemoval = flag === '--alias-rm'
  const keys = ['network', 'node', ...(isRemoval ? [] : ['name', 'address', 'port'])]
  const example = `network=proxy,node=NODE${isRemoval ? '' : ',name=traefik,port=web:80'}`
  const malformed = () => invalidValue(flag, text, `write it as ${example}`)

  const pairs = text.split(',').map((pair) => splitKeyValue(pair))
  if (pairs.some(([key, value]) => !keys.includes(key) || !value)) throw malformed()
  const valuesOf = (name: string): string[] =>
    pairs.flatMap(([key, value = '']) => (key === name ? value : []))

  const [Network, otherNetwork] = valuesOf('network')
  const [Node, otherNode] = valuesOf('node')
  if (Network === undefined || otherNetwork || otherNode) throw malformed()
  const Addresses = valuesOf('address')
  const ports = valuesOf('port').map((value) => {
    const [, entryPoint, port] = /^(.+):(\d{1,5})$/.exec(value) ?? []
    if (entryPoint === undefined) throw malformed()
    return [entryPoint, Number(port)] as const
  })

  return {
    Network,
    ...(Node && { Node }),
    Names: valuesOf('name'),
    ...(Addresses.length > 0 && { Addresses }),
    ...(ports.length > 0 && { Ports: Object.fromEntries(ports) }),
  }
}
