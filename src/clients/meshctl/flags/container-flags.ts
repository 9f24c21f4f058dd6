// The flags that describe a service's container.
import { isIP } from 'node:net'
import type { Ulimit } from '#model/container-spec.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { withDefaultTag } from '#model/task-spec.ts'
import { invalidValue } from '../session/command-error.ts'
import { capitalize } from '../output/format.ts'
import { envFlags } from './env-flags.ts'
import {
  asText,
  booleanFlag,
  containerPath,
  listFlag,
  mapFlag,
  onlyFor,
  textListFlag,
  valueAt,
  valueFlags,
  withValue,
  type FlagParser,
  type FlagSpec,
  type ListChange,
} from './flag-specs.ts'
import { repeatedOption, type FlagValues } from './flag-values.ts'
import { healthFlags } from './health-flags.ts'
import { mergeMounts, parseMount } from './mount-flag.ts'
import { parseDurationNs, parseWords, without } from './value-parsers.ts'

const addPath = containerPath('CapabilityAdd')
const dropPath = containerPath('CapabilityDrop')

/**
 * The flags `--cap-add` and `--cap-drop`. They cancel each other: adding a dropped capability only
 * removes it from the drop list, and vice versa. `RESET` clears a list.
 */
const capabilityFlags: FlagSpec = {
  options: () => [
    repeatedOption('--cap-add <capability>', 'Grant a Linux capability'),
    repeatedOption('--cap-drop <capability>', 'Take away a Linux capability'),
  ],
  apply(spec, flags) {
    if (!flags.has('cap-add', 'cap-drop')) return spec
    const toAdd = requestedCapabilities(flags, 'cap-add')
    const toDrop = requestedCapabilities(flags, 'cap-drop')
    const adds = toAdd.delete('RESET') ? new Set<string>() : currentCapabilities(spec, addPath)
    const drops = toDrop.delete('RESET') ? new Set<string>() : currentCapabilities(spec, dropPath)
    for (const name of toDrop) if (!toAdd.has(name) && !adds.delete(name)) drops.add(name)
    for (const name of toAdd) if (!drops.delete(name)) adds.add(name)
    for (const name of adds) drops.delete(name)
    const withAdds = withValue(spec, addPath, sortCapabilities(adds))
    return withValue(withAdds, dropPath, sortCapabilities(drops))
  },
}

const requestedCapabilities = (flags: FlagValues, flag: string): Set<string> =>
  new Set((flags.texts(flag) ?? []).map(normalizeCapability))

const currentCapabilities = (spec: ServiceSpec, path: readonly string[]): Set<string> =>
  new Set(((valueAt(spec, path) ?? []) as readonly string[]).map(normalizeCapability))

/** Returns capabilities as a sorted list. `ALL` replaces every other entry. */
const sortCapabilities = (names: ReadonlySet<string>): readonly string[] =>
  names.has('ALL') ? ['ALL'] : [...names].toSorted()

/** Returns a capability's name in Docker's canonical form: upper case, with the `CAP_` prefix. */
function normalizeCapability(text: string): string {
  const name = text.trim().toUpperCase()
  return ['ALL', 'RESET'].includes(name) || name.startsWith('CAP_') ? name : `CAP_${name}`
}

/**
 * The flag `--host`, with its `-add` and `-rm` forms. The spec stores lines of /etc/hosts, in which
 * one address can have several names.
 */
const hostFlag: FlagSpec = listFlag<string>('--host <name:ip>', 'an /etc/hosts entry', {
  path: containerPath('Hosts'),
  removeArgument: '<name[:ip]>',
  parse: (flag, text) => {
    const { name, address } = parseHost(text)
    if (name !== '' && (isIP(address) !== 0 || address === 'host-gateway')) {
      return [`${address} ${name}`]
    }
    throw invalidValue(flag, text, 'write it as db:10.0.0.5')
  },
  merge: mergeHosts,
})

/**
 * Parses `name:address` or `name=address`. It splits at the first separator, since an IPv6 address
 * contains colons. The address may be in brackets.
 */
function parseHost(text: string): { readonly name: string; readonly address: string } {
  const [, name = text, address = ''] = /^([^:=\s]*)[:=](.*)$/.exec(text) ?? []
  return { name, address: address.replace(/^\[(.+)\]$/, '$1') }
}

/**
 * Applies `--host-add` and `--host-rm` to the lines of /etc/hosts. A name without an address is
 * removed from every line.
 */
function mergeHosts({ before, added, removed }: ListChange<string>): readonly string[] {
  const removals = removed.map(parseHost)
  const remaining = before.map((line) => {
    const [address = '', ...names] = line.trim().split(/\s+/)
    const isRemoved = (name: string): boolean =>
      removals.some(
        (removal) =>
          removal.name === name && (removal.address === '' || removal.address === address),
      )
    return [address, ...names.filter((name) => !isRemoved(name))].join(' ')
  })
  return [...new Set([...remaining.filter((line) => line.includes(' ')), ...added])]
}

/**
 * Splits the value of `--entrypoint` or `--args` into words. An empty value clears the field, which
 * restores the image's default.
 */
const parseCommand = (flag: string, text: string): readonly string[] | undefined => {
  const words = parseWords(flag, text)
  return words.length === 0 ? undefined : words
}

/** The flags that set fields of a service's `ContainerSpec`. */
export const containerFlags: readonly FlagSpec[] = [
  ...onlyFor(
    'update',
    valueFlags(containerPath(), {
      Image: ['--image <image>', 'New image for the tasks', (_flag, text) => withDefaultTag(text)],
      Args: ['--args <words>', 'New arguments for the container command', parseCommand],
    }),
  ),
  ...valueFlags(containerPath(), {
    Command: ['--entrypoint <command>', "Replacement for the image's ENTRYPOINT", parseCommand],
    User: ['-u, --user <user>', 'User to run as, by name or ID: user[:group]'],
    Dir: ['-w, --workdir <path>', 'Working directory of the container command'],
    Hostname: ['--hostname <name>', 'Hostname inside the container'],
    OomScoreAdj: ['--oom-score-adj <score>', 'OOM killer bias, from -1000 to 1000', parseOomScore],
    StopSignal: ['--stop-signal <signal>', 'Signal that asks the container to stop'],
    StopGracePeriod: [
      '--stop-grace-period <duration>',
      'Time from the stop signal until the container is killed (default 10s)',
      parseDurationNs,
    ],
    Isolation: ['--isolation <mode>', 'Isolation technology on Windows'],
  }),
  ...valueFlags(containerPath('Privileges'), {
    CredentialSpec: [
      '--credential-spec <source>',
      'Credentials of a Windows service account',
      parseCredentialSpec,
    ],
  }),
  envFlags,
  mapFlag('--container-label <key=value>', 'a container label', containerPath('Labels')),
  textListFlag(
    '--group <group>',
    'a supplementary group of the container user',
    containerPath('Groups'),
  ),
  listFlag('--mount <mount>', 'a mount: type=bind|volume|tmpfs,source=…,target=…', {
    path: containerPath('Mounts'),
    removeArgument: '<target>',
    parse: (flag, text) => [parseMount(flag, text)],
    merge: mergeMounts,
  }),
  booleanFlag('--read-only', 'Make the root filesystem read-only', containerPath('ReadOnly')),
  booleanFlag('-t, --tty', 'Attach a pseudo-terminal to the container', containerPath('TTY')),
  booleanFlag('--init', 'Run an init that relays signals and reaps zombies', containerPath('Init')),
  capabilityFlags,
  mapFlag('--sysctl <name=value>', 'a kernel parameter', containerPath('Sysctls')),
  listFlag('--ulimit <name=soft:hard>', 'a process resource limit', {
    path: containerPath('Ulimits'),
    removeArgument: '<name>',
    parse: (flag, text) => [parseUlimit(flag, text)],
    normalize: uniqueByName,
    merge: ({ before, added, removed }) =>
      uniqueByName([...before.filter(({ Name }) => !removed.includes(Name)), ...added]),
  }),
  dnsFlag('--dns <ip>', 'a DNS server', 'Nameservers', parseIp),
  dnsFlag('--dns-search <domain>', 'a DNS search domain', 'Search', parseDomain),
  dnsFlag('--dns-option <option>', 'a DNS resolver option', 'Options', asText),
  hostFlag,
  ...healthFlags,
]

function dnsFlag(flags: string, noun: string, key: string, parse: FlagParser<string>): FlagSpec {
  return listFlag(flags, noun, {
    path: containerPath('DNSConfig', key),
    parse: (flag, text) => [parse(flag, text)],
    merge: ({ before, added, removed }) =>
      without([...new Set([...before, ...added])], removed).toSorted(),
  })
}

function parseIp(flag: string, text: string): string {
  if (isIP(text) !== 0) return text
  throw invalidValue(flag, text, 'use an IP address')
}

/** Removes a trailing dot, except from the root domain. */
function parseDomain(_flag: string, text: string): string {
  return text === '.' ? text : text.replace(/\.$/, '')
}

function parseUlimit(flag: string, text: string): Ulimit {
  const [, Name, soft, hard = soft] = /^([a-z]+)=(-?\d+)(?::(-?\d+))?$/.exec(text) ?? []
  if (Name !== undefined) return { Name, Soft: Number(soft), Hard: Number(hard) }
  throw invalidValue(flag, text, 'write it as nofile=1024:2048')
}

/** Keeps the last limit of each name, sorted by name. */
function uniqueByName(limits: readonly Ulimit[]): readonly Ulimit[] {
  const byName = new Map(limits.map((limit) => [limit.Name, limit]))
  return [...byName.values()].toSorted((left, right) => (left.Name < right.Name ? -1 : 1))
}

function parseCredentialSpec(flag: string, text: string): object | undefined {
  const [, scheme = '', value] = /^(config|file|registry):\/\/(.+)$/.exec(text) ?? []
  if (value !== undefined) return { [capitalize(scheme)]: value }
  if (text === '') return undefined
  throw invalidValue(flag, text, 'begin it with config://, file:// or registry://')
}

function parseOomScore(flag: string, text: string): number {
  if (/^-?\d{1,4}$/.test(text) && Math.abs(Number(text)) <= 1000) return Number(text)
  throw invalidValue(flag, text, 'use a whole number from -1000 to 1000')
}
