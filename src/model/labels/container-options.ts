// The `mesh.container.*` labels: options of `docker run` and Compose that a ServiceSpec lacks.
import { canonicalIp, isBindableIp } from '#mesh/base/ip-address.ts'
import { isJsonObject, tryParseJson } from '#mesh/base/json.ts'
import { parseByteSize } from '../formats/units.ts'
import type { HostModePort } from '../docker.ts'
import { oneOf, readerOf, trueOrFalse, type LabelRows, type LabelValues } from './label-row.ts'

/** A device of the node in a container, as in the engine's `HostConfig.Devices`. */
export interface DeviceMapping {
  readonly PathOnHost: string
  readonly PathInContainer: string
  /** The container's access to the device: some of `r` (read), `w` (write) and `m` (mknod). */
  readonly CgroupPermissions: string
}

/** A request to a device driver, as in the engine's `HostConfig.DeviceRequests`. */
export interface DeviceRequest {
  readonly Driver?: string
  /** The number of devices. -1 means all. */
  readonly Count?: number
  readonly DeviceIDs?: readonly string[]
  /** Alternatives, each a list of capabilities that are all required. */
  readonly Capabilities?: readonly (readonly string[])[]
  readonly Options?: Readonly<Record<string, string>>
}

/** A host-mode port with one node address that it is bound to. */
export interface HostPortBinding extends HostModePort {
  readonly address: string
}

/** What the `mesh.container.*` labels select. An absent field keeps the engine's default. */
export interface ContainerOptions {
  readonly shmSizeBytes?: number
  /** Security options, as `docker run --security-opt` takes them. */
  readonly securityOptions?: readonly string[]
  readonly bindings?: readonly HostPortBinding[]
  readonly devices?: readonly DeviceMapping[]
  /** Devices of the Container Device Interface, such as `vendor.com/class=name`. */
  readonly cdiDevices?: readonly string[]
  readonly gpus?: readonly DeviceRequest[]
  readonly isPrivileged?: boolean
  /** `host`: the container shares the PID namespace of its node. */
  readonly pidMode?: 'host'
  /** A mount of the Docker socket is left as it is, and does not lead to meshd. */
  readonly keepsEngineSocket?: boolean
}

/** The prefix of the labels for the container options that a service spec lacks. */
export const containerLabelPrefix = 'mesh.container.'

const privilegedLabels = ['devices', 'gpus', 'pid', 'privileged'].map(
  (name) => containerLabelPrefix + name,
)

/** Returns the labels of a service that act only if the cluster allows them. */
export const privilegedLabelsIn = (labels: LabelValues): string[] =>
  privilegedLabels.filter((label) => (labels[label] ?? 'false') !== 'false')

/** The label of the cluster's spec that allows the privileged labels, with the value `true`. */
export const allowPrivilegedLabel = 'mesh.allow-privileged'

const section = 'Containers'

/**
 * The label that says whether a mounted Docker socket leads to meshd or to the engine. It is the
 * only `mesh.container.*` label that a stand-alone container takes too.
 */
export const socketLabel = 'mesh.container.docker-socket'

/** The label that lets a container share its node's PID namespace, as Compose's `pid`. */
export const pidLabel = 'mesh.container.pid'

const rows = {
  'mesh.container.shm-size': {
    section,
    description: 'The size of /dev/shm.',
    values: 'a size such as 256m',
    parse: (text) => parseByteSize(text) || null,
  },
  'mesh.container.security-opt': {
    section,
    description: 'As docker run --security-opt.',
    values: 'options such as apparmor=PROFILE, separated by spaces',
    parse(text) {
      const options = text.trim().split(/\s+/)
      return options.every((option) => securityOptionPattern.test(option)) ? options : null
    },
  },
  'mesh.container.publish': {
    section,
    description: 'Binds host-mode ports to these addresses.',
    values: 'host-mode ports with addresses, such as 127.0.0.1:8080:80,[::1]::53/udp',
    parse(text) {
      const bindings = text.split(',').map(parseBinding)
      return bindings.every((binding) => binding !== null) ? bindings : null
    },
  },
  'mesh.container.devices': {
    section,
    description: 'As docker run --device. The cluster must allow privileged services.',
    values: 'devices such as /dev/fuse,/dev/sda:/dev/xvda:r',
    parse(text) {
      const items = text.split(',').map((item) => item.trim())
      const cdiDevices = items.filter((item) => cdiPattern.test(item))
      const devices = items.filter((item) => !cdiPattern.test(item)).map(parseDevice)
      return devices.every((device) => device !== null) ? { devices, cdiDevices } : null
    },
  },
  'mesh.container.gpus': {
    section,
    description: 'As docker run --gpus. The cluster must allow privileged services.',
    values: "all, a number, or a JSON list of the engine's DeviceRequests",
    parse: parseGpus,
  },
  [socketLabel]: {
    section,
    description:
      "Whether a Docker socket that the container mounts talks to meshd or to the node's own engine. You can also set this label with docker run. Default: meshd.",
    ...oneOf('meshd', 'engine'),
  },
  [pidLabel]: {
    section,
    description: 'As docker run --pid. The cluster must allow privileged services.',
    ...oneOf('host'),
  },
  'mesh.container.privileged': {
    section,
    description: 'As docker run --privileged. The cluster must allow it.',
    ...trueOrFalse,
  },
} satisfies LabelRows

/** The definitions of the `mesh.container.*` labels. */
export const containerLabelRows: LabelRows = rows
const read = readerOf(rows)

/**
 * Reads the `mesh.container.*` labels of a service. A malformed label, which the API rejects,
 * counts as absent.
 */
export function containerOptionsOf(labels: LabelValues): ContainerOptions {
  const socket = read(labels, socketLabel)
  const options = {
    shmSizeBytes: read(labels, 'mesh.container.shm-size'),
    securityOptions: read(labels, 'mesh.container.security-opt'),
    bindings: read(labels, 'mesh.container.publish'),
    ...read(labels, 'mesh.container.devices'),
    gpus: read(labels, 'mesh.container.gpus'),
    keepsEngineSocket: socket && socket === 'engine',
    isPrivileged: read(labels, 'mesh.container.privileged'),
    pidMode: read(labels, pidLabel),
  } satisfies { [Field in keyof ContainerOptions]: ContainerOptions[Field] | null }
  return Object.fromEntries(Object.entries(options).filter(([, value]) => value !== null))
}

const securityOptionPattern =
  /^(?:no-new-privileges$|(?:no-new-privileges|apparmor|seccomp|label|systempaths|writable-cgroups)[=:].)/
const cdiPattern = /^[a-zA-Z][\w.-]*\/[\w.-]+=[\w.:-]+$/

/** Returns the options without devices, GPUs, the node's processes and privileged mode. */
export function withoutPrivileges(options: ContainerOptions): ContainerOptions {
  const { devices: _devices, cdiDevices: _cdi, gpus: _gpus, ...others } = options
  const { isPrivileged: _flag, pidMode: _pid, ...rest } = others
  return rest
}

/** Whether two sets of labels have the same `mesh.container.*` labels. */
export function hasSameContainerLabels(left: LabelValues | undefined, right: LabelValues): boolean {
  return Object.keys(containerLabelRows).every((label) => left?.[label] === right[label])
}

/** Whether two host-mode ports are the same, regardless of addresses. */
export const isSameHostPort = (left: HostModePort, right: HostModePort): boolean =>
  left.protocol === right.protocol &&
  left.targetPort === right.targetPort &&
  left.publishedPort === right.publishedPort

function parseBinding(text: string): HostPortBinding | null {
  const match = /^(?:\[(.+)\]|([\d.]+)):(\d{0,5}):(\d{1,5})(?:\/(\w+))?$/.exec(text.trim())
  const [, ipv6, ipv4, published, target, name = 'tcp'] = match ?? []
  const address = ipv6 ?? ipv4 ?? ''
  const protocol = (['tcp', 'udp', 'sctp'] as const).find((known) => known === name)
  if (protocol === undefined || !isBindableIp(address)) return null
  const ports = { publishedPort: Number(published), targetPort: Number(target) }
  return { address: canonicalIp(address) ?? address, protocol, ...ports }
}

/** Parses `HOST[:CONTAINER][:PERMISSIONS]`, as `docker run --device` takes it. */
function parseDevice(text: string): DeviceMapping | null {
  const match = /^(\/[^:]+)(?::(\/[^:]+))?(?::([rwm]{1,3}))?$/.exec(text)
  if (match === null) return null
  const [, PathOnHost = '', PathInContainer = PathOnHost, CgroupPermissions = 'rwm'] = match
  return { PathOnHost, PathInContainer, CgroupPermissions }
}

function parseGpus(value: string): readonly DeviceRequest[] | null {
  if (/^(?:all|[1-9]\d{0,3})$/.test(value)) {
    return [{ Count: value === 'all' ? -1 : Number(value), Capabilities: [['gpu']] }]
  }
  const gpus = tryParseJson(value)
  return Array.isArray(gpus) && gpus.every(isDeviceRequest) ? gpus : null
}

const isTextList = (value: unknown): boolean =>
  Array.isArray(value) && value.every((item) => typeof item === 'string')

const requestFields = new Map<string, (value: unknown) => boolean>([
  ['Driver', (value) => typeof value === 'string'],
  ['Count', Number.isSafeInteger],
  ['DeviceIDs', isTextList],
  ['Capabilities', (value) => Array.isArray(value) && value.every(isTextList)],
  ['Options', (value) => isJsonObject(value) && isTextList(Object.values(value))],
])

const isDeviceRequest = (value: unknown): value is DeviceRequest =>
  isJsonObject(value) &&
  Object.entries(value).every(([name, inner]) => requestFields.get(name)?.(inner))
