// The service keys that have a short and a long syntax. Each is read into the long one.
import type { Json } from '#mesh/base/json.ts'
import { canonicalIp } from '#mesh/base/ip-address.ts'
import { cleanPath, resolvePath } from '#model/formats/posix-path.ts'
import { splitShellWords } from '#model/formats/shell-words.ts'
import { reject, type SourcePosition } from '../syntax/diagnostics.ts'
import type { YamlValue } from '#model/formats/yaml-tree.ts'
import {
  anything,
  byteSize,
  choice,
  count,
  fileMode,
  flag,
  integer,
  pairs,
  pairsAsMapping,
  path,
  scalarOf,
  scalarText,
  text,
  texts,
} from './scalars.ts'
import {
  dictionary,
  ignored,
  keepingZero,
  listOf,
  located,
  struct,
  type FileScope,
  type FullShape,
  type Shape,
  type ShapeValue,
} from './shape.ts'

/** A struct that may also be written as a scalar, which `expand` turns into its keys. */
export function withShortForm<T extends object>(
  long: FullShape<T>,
  expand: (short: string, at: SourcePosition, scope: FileScope) => NoInfer<T>,
): FullShape<T> {
  return {
    ...long,
    read: (value, scope) =>
      value.kind === 'mapping'
        ? long.read(value, scope)
        : located(expand(scalarOf(value, 'a string or a mapping').text, value.at, scope), value.at),
  }
}

/** Makes a shape reject a mapping that lacks a key. */
function requiring<T extends object>(key: keyof T & string, shape: FullShape<T>): FullShape<T> {
  return {
    ...shape,
    read(value, scope) {
      if (value.kind === 'mapping' && !value.entries.has(key)) reject(value.at, `needs ${key}`)
      return shape.read(value, scope)
    },
  }
}

/** A list of arguments, or a string that is split into words as `docker stack` does. */
export const command: Shape<readonly string[]> = keepingZero<readonly string[]>({
  read(value, scope) {
    if (value.kind === 'list') return value.items.map((item) => text.read(item, scope))
    const { words, hasShellSyntax } =
      splitShellWords(text.read(value, scope)) ?? reject(value.at, 'a quote is not closed')
    if (hasShellSyntax && !scope.isSwarmCompatible) {
      scope.diagnostics.warn(
        value.at,
        'no shell interprets this; it is split into words as docker stack does, and Compose splits it differently. Write a list',
      )
    }
    return words
  },
})

/** `healthcheck.test`. A string is a shell command. */
export const healthTest: Shape<readonly string[]> = {
  read(value, scope) {
    if (value.kind !== 'list') return ['CMD-SHELL', text.read(value, scope)]
    return value.items.map((item) => text.read(item, scope))
  },
}

const longPort = requiring(
  'target',
  struct({
    name: text,
    mode: choice('ingress', 'host'),
    host_ip: text,
    target: count,
    published: { ...scalarText, print: (range: string) => range || undefined },
    protocol: choice('tcp', 'udp', 'sctp'),
    app_protocol: text,
  }),
)

/** An entry of `ports`. `published` is a port or a range such as `8000-8002`. */
export type ComposePort = ShapeValue<typeof longPort>

const portSyntax = 'expected [ADDRESS:][PUBLISHED:]TARGET[/PROTOCOL] with ports from 1 to 65535'

/**
 * Lists the ports of `80` or `8000-8002`.
 *
 * @throws InvalidValueError if the text is neither.
 */
export function portsInRange(range: string, at: SourcePosition): number[] {
  const [, first, last = first] = /^(\d{1,5})(?:-(\d{1,5}))?$/.exec(range) ?? []
  if (!(Number(first) <= Number(last) && Number(last) <= 65_535)) reject(at, portSyntax)
  return Array.from({ length: Number(last) - Number(first) + 1 }, (_, i) => Number(first) + i)
}

function readShortPort(short: string, at: SourcePosition): ComposePort[] {
  const pattern = /^(?:(?:\[?(.*?)\]?:)?([^:]*):)?([^:/]+)(?:\/(tcp|udp|sctp)?)?$/
  const [, address, published = '', targetRange = '', protocol = 'tcp'] =
    pattern.exec(short.toLowerCase()) ?? []
  const targets = portsInRange(targetRange, at)
  const sources = published === '' ? [] : portsInRange(published, at)
  if (targets.length > 1 && sources.length > 0 && sources.length !== targets.length) {
    reject(at, 'the two port ranges differ in length')
  }
  return targets.map((target, index) => ({
    target,
    protocol: protocol as 'tcp',
    ...(address && { host_ip: address }),
    ...(published && { published: targets.length > 1 ? String(sources[index]) : published }),
  }))
}

export const ports = listOf<ComposePort>(
  {
    read(value, scope) {
      const entries =
        value.kind === 'mapping'
          ? [longPort.read(value, scope)]
          : readShortPort(scalarOf(value, 'a port').text, value.at)
      return entries.map((port) => {
        if (port.target === 0 || (port.target ?? 0) > 65_535) reject(value.at, portSyntax)
        if (port.published) portsInRange(port.published, value.at)
        if (port.host_ip && canonicalIp(port.host_ip) === null) {
          reject(value.at, `${port.host_ip} is not an IP address`)
        }
        const defaults = { mode: port.mode || 'ingress', protocol: port.protocol || 'tcp' }
        return located({ ...port, ...defaults }, value.at)
      })
    },
    print: (port) => longPort.print(port),
  },
  {
    keyOf: (port) => [port.host_ip, port.published, port.target, port.protocol].join(),
    swarmKeyOf: (port) => `${port.published ?? `:${port.target}`}/${port.protocol}`,
  },
)

const propagations = ['private', 'rprivate', 'shared', 'rshared', 'slave', 'rslave'] as const

const longMount = requiring(
  'target',
  struct({
    type: choice('bind', 'volume', 'tmpfs', 'cluster', 'npipe', 'image'),
    source: text,
    target: { ...text, print: cleanPath },
    read_only: flag,
    consistency: text,
    bind: struct({
      propagation: choice(...propagations),
      create_host_path: { ...flag, print: (isCreated: boolean) => isCreated && undefined },
      recursive: choice('enabled', 'disabled', 'writable', 'readonly'),
      selinux: text,
    }),
    volume: struct({ nocopy: flag, subpath: text, labels: pairs }),
    tmpfs: struct({ size: byteSize, mode: { ...fileMode, print: (mode: number) => mode } }),
    image: anything,
  }),
)

/** An entry of a service's `volumes`. The source of a bind mount is absolute. */
export type ComposeMount = ShapeValue<typeof longMount> & {
  /** The source was written from the folder of its file, as in `./data`. It is never printed. */
  readonly isRelative?: true
}

function expandMount(short: string, at: SourcePosition): ComposeMount {
  const [source = '', target, flags = '', ...rest] = short.split(':')
  if (source === '' || target === '' || rest.length > 0) {
    reject(at, 'expected [SOURCE:]TARGET[:OPTIONS]')
  }
  if (target === undefined) return { type: 'volume', target: source, volume: {} }

  const options = flags.split(',')
  const common = { source, target, read_only: options.findLast((o) => /^r[ow]$/.test(o)) === 'ro' }
  const propagation = propagations.find((each) => options.includes(each))
  const selinux = options.find((each) => /^z$/i.test(each))

  const bind = { ...(propagation && { propagation }), ...(selinux && { selinux }) }
  if (/^[./~]/.test(source)) return { ...common, type: 'bind', bind }
  const volume = { nocopy: options.includes('nocopy') }
  return { ...common, type: 'volume', volume, ...((propagation || selinux) && { bind }) }
}

const mount = withShortForm(longMount, expandMount)

/** A service's `volumes`. */
export const mounts = listOf<ComposeMount>(
  {
    ...mount,
    read(value, scope) {
      const entry = mount.read(value, scope)
      if (entry.type !== 'bind') return { ...entry, type: entry.type || 'volume' }
      if (!entry.source) reject(value.at, 'a bind mount needs a source')
      const isRelative = !/^(?:\/|~(?:\/|$))/.test(entry.source)
      return {
        ...entry,
        source: resolvePath(entry.source, scope),
        ...(isRelative && { isRelative }),
      }
    },
  },
  { keyOf: ({ target = '' }) => cleanPath(target) },
)

const grant = withShortForm(
  requiring(
    'source',
    struct({ source: text, target: text, uid: scalarText, gid: scalarText, mode: fileMode }),
  ),
  (source) => ({ source }),
)

/** An entry of a service's `secrets` or `configs`. */
export type ComposeGrant = ShapeValue<typeof grant>

/** A service's `secrets` or `configs`, with relative targets below `directory`. */
export function grants(directory: '/run/secrets' | ''): FullShape<readonly ComposeGrant[]> {
  const targetOf = ({ source = '', target }: ComposeGrant): string =>
    target?.startsWith('/') ? target : `${directory}/${target || source}`
  const print = (entry: ComposeGrant): Json | undefined =>
    grant.print(entry.target || directory === '' ? entry : { ...entry, target: targetOf(entry) })
  return listOf({ ...grant, print }, { keyOf: targetOf, swarmKeyOf: ({ source = '' }) => source })
}

export const envFiles = listOf(
  withShortForm(
    requiring('path', struct({ path, required: flag, format: choice('raw') })),
    (short, _at, scope) => ({ path: resolvePath(short, scope) }),
  ),
  { allowsSingle: true, keyOf: (file) => file.path ?? '' },
)

export const devices = listOf(
  withShortForm(
    requiring('source', struct({ source: text, target: text, permissions: text })),
    (short) => {
      const [source = '', target = source, permissions = 'rwm'] = short.split(':')
      return { source, target, permissions }
    },
  ),
  { keyOf: ({ source = '', target = source }) => target },
)

/** A request for GPUs. A count of -1 means all. */
export const deviceRequest = withShortForm(
  struct({
    capabilities: texts,
    count: {
      read: (value, scope) =>
        value.kind === 'string' && value.text === 'all' ? -1 : integer.read(value, scope),
    } satisfies Shape<number>,
    device_ids: texts,
    driver: text,
    options: pairs,
  }),
  (short, at) => (short === 'all' ? { count: -1 } : reject(at, 'must be all, or a list')),
)

const hostEntry = (name: string, address: string, at: SourcePosition): string => {
  const bare = address.replace(/^\[(.*)\]$/, '$1')
  // Swarm takes an entry without an address, as an unset variable leaves it. The API warns of it.
  const isAddress = ['', 'host-gateway'].includes(bare) || canonicalIp(bare) !== null
  if (name === '' || !isAddress) {
    reject(at, 'expected HOST=ADDRESS, with an IP address or host-gateway')
  }
  return `${name}=${bare}`
}

function readHostEntries(value: YamlValue, scope: FileScope): string[] {
  if (value.kind === 'mapping') {
    return [...value.entries]
      .sort(([left], [right]) => (`${left}:` < `${right}:` ? -1 : 1))
      .flatMap(([name, addresses]) =>
        (addresses.kind === 'list' ? addresses.items : [addresses]).map((address) =>
          hostEntry(name, text.read(address, scope), address.at),
        ),
      )
  }
  if (value.kind !== 'list') reject(value.at, 'must be a list or a mapping')
  return value.items.map((item) => {
    const [, name = '', address = ''] = /^([^=:]*)[=:](.*)$/.exec(text.read(item, scope)) ?? []
    return hostEntry(name, address.trim(), item.at)
  })
}

/** `extra_hosts`, as `name=address` in the order of `docker stack`. */
export const extraHosts: Shape<readonly string[]> = {
  ...texts,
  read: readHostEntries,
  print: (hosts) => texts.print(hosts.toSorted()),
}

const limitPair = struct({ soft: integer, hard: integer })

/** `ulimits`. One number sets both the soft and the hard limit. */
export const ulimits = dictionary<number | ShapeValue<typeof limitPair>>({
  read: (value, scope) => (value.kind === 'mapping' ? limitPair : integer).read(value, scope),
  print: (limit) => (typeof limit === 'number' ? limit : limitPair.print(limit)),
})

const dependency = struct({
  condition: choice('service_started', 'service_healthy', 'service_completed_successfully'),
  required: keepingZero(flag),
  restart: ignored('a service is updated only if its own definition changes', flag),
})

/** A dictionary that may be written as a list of its names. */
function namesOrDictionary<T>(item: Shape<T>): FullShape<Readonly<Record<string, T>>> {
  const shape = dictionary(item)
  return { ...shape, read: (value, scope) => shape.read(pairsAsMapping(value), scope) }
}

/**
 * The shape of a service's `depends_on`: a list of services, or a mapping with the condition of
 * each.
 */
export const dependencies = namesOrDictionary<ShapeValue<typeof dependency>>({
  ...dependency,
  read: (value, scope) => ({
    ...(value.kind === 'null' && { required: true }),
    condition: 'service_started',
    ...dependency.read(value, scope),
  }),
  print: (entry) => dependency.print({ required: true, ...entry }),
})

const noFixedAddress = 'the cluster chooses the address of each task'
const noInterfaceOptions = 'the cluster sets up the interfaces of a task'

const attachment = struct({
  aliases: texts,
  driver_opts: pairs,
  ipv4_address: ignored(noFixedAddress, text),
  ipv6_address: ignored(noFixedAddress, text),
  link_local_ips: ignored(noFixedAddress, texts),
  mac_address: ignored(noFixedAddress, text),
  interface_name: ignored(noInterfaceOptions, text),
  priority: ignored(noInterfaceOptions, integer),
  gw_priority: ignored(noInterfaceOptions, integer),
})

/** A service's `networks`. */
export const attachments = namesOrDictionary<ShapeValue<typeof attachment>>({
  ...attachment,
  print: (entry) => (Object.keys(entry).length === 0 ? null : attachment.print(entry)),
})
