// The flags of `edge update` and `edge enable`.
import type { Option } from 'commander'
import type { EdgeChange } from '#model/responses/endpoints/requests.ts'
import type { ContainerProvider } from '#model/edge/container-record.ts'
import {
  canonicalEntryPoint,
  defaultEdgeSettings,
  type EntryPointDefaults,
  type EntryPointSettings,
} from '#model/edge/settings.ts'
import { splitKeyValue } from '#model/formats/key-value.ts'
import { limitRows } from '#model/labels/ingress-options.ts'
import { defaultLimit } from '#model/labels/limits.ts'
import { plainSettingsOf } from '#model/edge/setting-rows.ts'
import { acmeChangeOf, acmeDnsKeys, acmeOptions } from '../flags/acme-flags.ts'
import { booleanOptions, FlagValues, repeatedOption, valueOption } from '../flags/flag-values.ts'
import { isUnset } from '../flags/value-parsers.ts'
import { invalidValue, usageError } from '../session/command-error.ts'
import type { CliIo } from '../session/session.ts'
import { aliasChangeOf, aliasKeysHelp } from './alias-flags.ts'

/** Creates the flags of `edge update`. */
export const updateOptions = (): Option[] => [
  ...acmeOptions(),
  ...booleanOptions('--insecure-skip-verify', 'Do not verify the certificates of HTTPS tasks'),

  repeatedOption(
    '--constraint <constraint>',
    'Serve the edge only on nodes that meet this placement constraint (none: on all nodes)',
  ),
  repeatedOption(
    '--entrypoint-add <name=[address:]port[/udp]>',
    'Add an entry point, or change its port (default: web=80,websecure=443); with an address, a subnet or an interface, or several joined by +, it listens only there; append /internal to open it only to containers, through --alias-add',
  ),
  repeatedOption('--entrypoint-rm <name>', 'Remove an entry point'),
  repeatedOption(
    '--entrypoint-opt <name.key=value>',
    'Set an option for all routers of an entry point; see below',
  ),

  valueOption(
    '--default-rule <template>',
    "Rule for routers that have no rule of their own, like Traefik's defaultRule",
  ),
  repeatedOption(
    '--services-opt <key=value>',
    'Set an option for the traefik.* labels of services; see below',
  ),

  repeatedOption(
    '--trust <cidr>',
    'Trust the X-Forwarded-* headers of proxies at these addresses, or none; to trust containers, name their exact subnet',
  ),
  repeatedOption(
    '--trust-proxy-protocol <cidr>',
    'Accept the PROXY protocol from proxies at these addresses, or none',
  ),

  valueOption(
    '--access-log <format>',
    "Log requests to a file on each node, in Traefik's format: common, json or none",
  ),
  ...booleanOptions(
    '--forget-requests',
    'Delete the requests that nodes keep for `meshctl tap`, and keep none until `--forget-requests=false`',
  ),
  valueOption(
    '--ping <entrypoint>',
    'Answer /ping on this entry point even if a route matches the request; none turns that off',
  ),

  repeatedOption(
    '--reach-add <destination>',
    'After an import, let routes reach more than your Traefik could: a network by name, localhost[:PORT], or unlimited',
  ),
  repeatedOption('--reach-rm <destination>', 'Remove a destination of --reach-add'),

  repeatedOption(
    '--alias-add <key=value,...>',
    'Let containers on a network reach the edge by a name or an address; replaces the earlier alias there; see below',
  ),
  repeatedOption('--alias-rm <key=value,...>', 'Remove the alias with this network and node'),

  repeatedOption(
    '--containers-add <node>',
    "Serve the routes in the labels of a node's stand-alone containers, such as those of docker compose",
  ),
  repeatedOption('--containers-opt <key=value>', 'Set an option of --containers-add; see below'),
  repeatedOption('--containers-rm <node>', "Stop routing to a node's stand-alone containers"),

  ...booleanOptions(
    '--fallback-rm',
    "Stop forwarding requests to the Swarm's Traefik, as `swarm import` has set up; use this if the Swarm is gone",
  ),
  repeatedOption('--limit <name=value>', 'Set a timeout or a limit; see below'),
]

/** Creates the flags of `edge enable`, with which HTTPS takes one command. */
export const enableOptions = (): Option[] =>
  acmeOptions().filter(({ long }) => long?.startsWith('--acme-'))

const limitsHelp = [...limitRows].map(
  ([name, { defaultValue, note, description }]) =>
    `  ${name}=${defaultValue}${note === undefined ? '' : ` (${note})`}\n      ${description}`,
)

const dnsKeysHelp = Object.entries(acmeDnsKeys).map(
  ([key, [value, help]]) => `  ${key}=${value}\n      ${help}`,
)

/** The text after the flags of `edge enable`. */
export const enableHelp: string = `
Keys of --acme-dns-opt:
${dnsKeysHelp.join('\n')}

Examples:
  meshctl edge enable --acme-email ops@example.com
  meshctl edge enable --acme-dns route53 --acme-dns-opt secret=aws`

/** The keys of `--entrypoint-opt`, each with its field, the form of its value, and its help. */
const entryPointKeys = {
  middlewares: [
    'Middlewares',
    'LIST',
    'Run these before the middlewares of each router, such as login@file',
  ],
  tls: ['Tls', 'BOOLEAN', 'Use TLS for routers without a tls label'],
  'tls-options': [
    'TlsOptions',
    'NAME',
    'Use these TLS options of the dynamic file for routers without a tls label',
  ],
  domains: [
    'Domains',
    'LIST',
    'Certificate names for routers without a tls label, such as *.example.com',
  ],
  'redirect-to': [
    'RedirectTo',
    'NAME|:PORT',
    'Redirect all plain HTTP requests to HTTPS on this entry point or port',
  ],
  'as-default': [
    'AsDefault',
    'BOOLEAN',
    'Routers that name no entry point use only those where this is true',
  ],
  'other-name': ['OtherName', 'NAME', 'A second name that routers can use for this entry point'],
  'ambiguous-headers': [
    'AmbiguousHeaders',
    'delete|reject|none',
    'What to do with request headers such as X_User, which PHP reads as X-User',
  ],
} as const

const entryPointKeysHelp = Object.entries(entryPointKeys).map(
  ([key, [, value, help]]) => `  ${key}=${value}\n      ${help}`,
)

/** The text after the flags of `edge update`. */
export const updateHelp: string = `
Only the settings that you name are changed. An empty value resets a setting to
its default. --constraint and --trust replace the whole earlier list.

Names for --limit, with their defaults. For a published HTTP port, set the same
limits with the label mesh.ingress.PORT.NAME:
${limitsHelp.join('\n')}

Keys of --entrypoint-opt:
${entryPointKeysHelp.join('\n')}

Keys of --alias-add:
${aliasKeysHelp}

Keys of --services-opt and --containers-opt, as in Traefik's providers:
  exposed-by-default=true|false
      Also expose what is on the network but lacks traefik.enable=true (default: false)
  network=NAME
      Connect over this network, unless a Traefik label names another network
  constraints=EXPRESSION
      Expose only what meets the expression, such as Label(\`zone\`,\`public\`)

Keys of --acme-dns-opt:
${dnsKeysHelp.join('\n')}

Examples:
  meshctl edge update --constraint node.labels.edge==true
  meshctl edge update --entrypoint-add web=8080,websecure=8443
  meshctl edge update --entrypoint-add vpn=wg0:443
  meshctl edge update --entrypoint-opt web.redirect-to=websecure
  meshctl edge update --entrypoint-opt websecure.middlewares=login@file
  meshctl edge update --alias-add network=proxy,node=web1,name=traefik
  meshctl edge update --limit body-timeout=2h --limit max-body-size=
  meshctl edge update --acme-dns cloudflare --acme-dns-opt secret=dns-token`

/**
 * Converts the flags of `edge update` or `edge enable` to a change of the edge's settings. Settings
 * without a flag are absent.
 *
 * @throws CommandError (usage) for a malformed value.
 */
export async function edgeChangeOf(options: object, io: CliIo): Promise<EdgeChange> {
  const flags = new FlagValues(options, io.env)
  const listOf = (flag: string) => flags.texts(flag)?.flatMap((list) => list.split(','))

  const [Trust, ProxyProtocolTrust] = ['trust', 'trust-proxy-protocol'].map((flag) =>
    listOf(flag)?.filter((range) => !isUnset(range)),
  )
  const Constraints = flags.texts('constraint')?.filter((text) => !isUnset(text))
  const [Reach, RemovedReach] = ['reach-add', 'reach-rm'].map(listOf)
  const accessLog = flags.text('access-log')
  const limits = flags.texts('limit')?.map(parseLimit)
  const defaults = flags.texts('entrypoint-opt')
  const texts = plainSettingsOf('text').map(({ key, flag }) => [
    key,
    flags.text(flag)?.replace(/^none$/, ''),
  ])
  const switches = plainSettingsOf('switch').map(({ key, flag }) => [key, flags.isOn(flag)])

  return {
    ...(limits && { Limits: Object.fromEntries(limits) }),
    ...(defaults && { EntryPointDefaults: parseDefaults(defaults) }),
    ...Object.fromEntries(texts),
    ...Object.fromEntries(switches),
    EntryPoints: listOf('entrypoint-add')?.map(parseEntryPoint) ?? [],
    RemovedEntryPoints: listOf('entrypoint-rm') ?? [],
    ...(flags.isOn('fallback-rm') && { RemovesFallback: true }),
    ...serviceChangeOf(flags),
    ...containerChangeOf(flags),
    ...aliasChangeOf(flags),
    ...(Constraints && { Constraints }),
    ...(Reach && { Reach }),
    ...(RemovedReach && { RemovedReach }),
    ...(Trust && { Trust }),
    ...(ProxyProtocolTrust && { ProxyProtocolTrust }),
    ...(accessLog !== undefined && parseAccessLog(accessLog)),
    ...(await acmeChangeOf(flags)),
  }
}

/** Reads `--services-opt`. */
function serviceChangeOf(flags: FlagValues): EdgeChange {
  const { Constraints, ...others } = providerOptionsOf(flags, 'services-opt')
  return { ...others, ...(Constraints !== undefined && { ServiceConstraints: Constraints }) }
}

/** Reads `--containers-add`, `--containers-opt` and `--containers-rm`. */
function containerChangeOf(flags: FlagValues): EdgeChange {
  const [nodes, texts = [], RemovedContainers] = ['add', 'opt', 'rm'].map((verb) =>
    flags.texts(`containers-${verb}`),
  )
  if (nodes === undefined && texts.length > 0) {
    throw usageError('--containers-opt needs --containers-add', 'name the node that gets it')
  }
  const given = Object.entries(providerOptionsOf(flags, 'containers-opt'))
  const options = Object.fromEntries(given.filter(([, value]) => value !== ''))
  return {
    ...(nodes && { Containers: nodes.map((Node) => ({ Node, ...options })) }),
    ...(RemovedContainers && { RemovedContainers }),
  }
}

/** Whether a boolean option has a valid value. The empty value selects the default, which is false. */
const isBooleanOption = (value: string | undefined): boolean =>
  value === 'true' || value === 'false' || value === ''

type ProviderOptions = Pick<ContainerProvider, 'Network' | 'Constraints' | 'ExposedByDefault'>

/** Reads the values of one of the two flags for providers. A value that is reset becomes empty. */
function providerOptionsOf(
  flags: FlagValues,
  flag: 'services-opt' | 'containers-opt',
): ProviderOptions {
  const parse = (text: string): ProviderOptions => {
    const [key, given] = splitKeyValue(text)
    const value = isUnset(given) ? '' : given
    if (key === 'network' && value !== undefined) return { Network: value }
    if (key === 'constraints' && value !== undefined) return { Constraints: value }
    if (key === 'exposed-by-default' && isBooleanOption(given)) {
      return { ExposedByDefault: value === 'true' }
    }
    throw invalidValue(`--${flag}`, text, '`meshctl edge update --help` lists the keys')
  }
  return (flags.texts(flag) ?? []).reduce((all, text) => ({ ...all, ...parse(text) }), {})
}

/**
 * Splits a `--limit` into its name and value; an empty value selects the default. The manager
 * checks the name and the value.
 */
function parseLimit(text: string): readonly [string, string] {
  const [name, value] = splitKeyValue(text)
  if (value === undefined) throw invalidValue('--limit', text, 'write it as body-timeout=2h')
  return [name, value || defaultLimit]
}

function parseDefaults(options: readonly string[]): Record<string, EntryPointDefaults> {
  const byName = new Map<string, EntryPointDefaults>()
  for (const option of options) {
    const [, name = '', key, text = ''] = /^([^.=]+)\.([^=]+)=(.*)$/.exec(option) ?? []
    const [field, form] = Object.entries(entryPointKeys).find(([one]) => one === key)?.[1] ?? []
    if (field === undefined || (form === 'BOOLEAN' && !isBooleanOption(text))) {
      const keys = Object.entries(entryPointKeys).map(([one, [, value]]) => `${one}=${value}`)
      throw invalidValue('--entrypoint-opt', option, `write NAME. and one of ${keys.join(', ')}`)
    }
    const given = isUnset(text) ? '' : text
    const value = form === 'LIST' ? given.split(',').filter(Boolean) : given
    byName.set(name, { ...byName.get(name), [field]: form === 'BOOLEAN' ? text === 'true' : value })
  }
  return Object.fromEntries(byName)
}

/** Formats the defaults of an entry point as the options of `--entrypoint-opt`. */
export const formatDefaults = (defaults: EntryPointDefaults): string[] =>
  Object.entries(entryPointKeys).flatMap(([key, [field]]) =>
    defaults[field] ? `${key}=${String(defaults[field])}` : [],
  )

/**
 * Parses a value of `--entrypoint-add`. `NAME=` gives a built-in entry point its default port.
 *
 * @throws CommandError (usage) unless the value is `NAME=[ADDRESS[+…]:]PORT[/udp][/internal]`.
 */
export function parseEntryPoint(value: string): EntryPointSettings {
  const name = canonicalEntryPoint(/^([^=]+)=$/.exec(value)?.[1] ?? '')
  const builtIn = defaultEdgeSettings.EntryPoints.find(({ Name }) => Name === name)
  if (builtIn !== undefined) return builtIn
  const [, Name, places, port, protocol, internal] =
    /^([^=]+)=(?:(.*):)?(\d{1,5})(?:\/(tcp|udp))?(\/internal)?$/.exec(value) ?? []
  if (Name === undefined) {
    throw invalidValue(
      '--entrypoint-add',
      value,
      'write it as postgres=5432, syslog=514/udp or vpn=wg0:443',
    )
  }
  return {
    Name,
    Protocol: protocol === 'udp' ? 'udp' : 'tcp',
    Port: Number(port),
    ...(internal && { IsInternal: true }),
    ...(places && { Listen: places.split('+').map((it) => it.replace(/^\[(.*)]$/, '$1')) }),
  }
}

function parseAccessLog(value: string): EdgeChange {
  if (value === 'common' || value === 'json') return { AccessLogFormat: value }
  if (isUnset(value)) return { AccessLogFormat: '' }
  throw invalidValue('--access-log', value, 'use common, json or none')
}
