// Finds the settings that give a service its whole node. It knows the usual ways, and not all ways.
import type { Mount } from './container-spec.ts'
import type { ServiceSpec } from './docker.ts'
import { cleanPath } from './formats/posix-path.ts'
import { containerLabelPrefix } from './labels/container-options.ts'

/** Folders and sockets that hold keys or give control, also if they are mounted read-only. */
const secretPaths = [
  '/run/docker.sock',
  '/run/meshd.sock',
  '/run/containerd',
  '/run/systemd/private',
  '/run/dbus',
  '/var/lib/meshd',
  '/var/lib/docker/containers',
  '/var/lib/docker/volumes',
  '/etc/meshd',
  '/etc/shadow',
  '/etc/ssh',
  '/root/.ssh',
  '/proc/1',
  '/dev/mem',
]

/** Folders whose files the node runs or obeys as root. */
const systemPaths = [
  ...['bin', 'boot', 'etc', 'lib', 'lib64', 'proc', 'root', 'sbin', 'sys', 'usr'].map(
    (name) => `/${name}`,
  ),
  '/run/systemd',
  '/run/udev',
  '/var/lib/containerd',
  '/var/lib/docker',
  '/var/lib/dpkg',
  '/var/spool/cron',
]

/**
 * Host paths whose mounts get no warning. So many stacks mount them that a warning would hide the
 * other warnings.
 */
const commonPaths = new Set(['/run/docker.sock', '/etc/localtime', '/etc/timezone'])

/** Matches the device paths of disks and memory, and `/dev` as a whole. */
const rawDevice =
  /^\/dev$|^\/dev\/(?:k?mem|port|disk\/|block\/|mapper\/|dm-|md|(?:[shv]|xv)d[a-z]|nvme|mmcblk)/

/** The capabilities that lead out of a container, or change the whole node. */
const hostCapabilities =
  /^(?:ALL|SYS_(?:ADMIN|MODULE|RAWIO|BOOT|TIME)|DAC_READ_SEARCH|BPF|PERFMON|MAC_\w+)$/

function isSensitive(source: string, isReadOnly: boolean): boolean {
  const path = cleanPath(source).replace(/^\/var\/run(?=\/|$)/, '/run')
  if (commonPaths.has(path)) return false
  // A template in the first segment, or a link below /proc, can lead anywhere.
  if (/^\/?[^/]*\{\{|^\/proc\/[^/]+\/(?:root|cwd)/.test(path)) return true
  const folder = path === '/' ? path : `${path}/`
  const overlaps = (other: string): boolean =>
    `${other}/`.startsWith(folder) || folder.startsWith(`${other}/`)
  return (
    rawDevice.test(path) ||
    secretPaths.some(overlaps) ||
    (!isReadOnly && systemPaths.some(overlaps))
  )
}

/** Returns the paths of the node behind a mount. The options of a volume are those of mount(8). */
function hostPathsOf({ Type, Source = '', VolumeOptions }: Mount): string[] {
  if ((Type || 'bind') === 'bind') return [Source]
  const { type = '', device = '', o = '' } = VolumeOptions?.DriverConfig?.Options ?? {}
  const layers = [...o.matchAll(/(?:lower|upper)dir=([^,]*)/g)].flatMap(([, list = '']) =>
    list.split(':'),
  )
  if (/(?:^|,)r?bind(?:,|$)/.test(o)) return [cleanPath(`/${device}`)]
  if (type === 'proc') return ['/proc']
  if (/^(?:sysfs|cgroup2?|debugfs|tracefs|securityfs|bpf)$/.test(type)) return ['/sys']
  return device.startsWith('/dev/') ? [device] : layers
}

/** Lists the system folders of the node that a mount exposes, without the `commonPaths`. */
export const sensitivePathsOf = (mount: Mount): string[] =>
  hostPathsOf(mount).filter((path) => isSensitive(path, mount.ReadOnly === true))

/** Describes each privilege that a service has over its node, such as `the capability SYS_ADMIN`. */
export function hostPrivilegesOf(spec: ServiceSpec): string[] {
  const { CapabilityAdd = [] } = spec.TaskTemplate.ContainerSpec
  const label = (name: string): string => spec.Labels?.[containerLabelPrefix + name] ?? ''
  return [
    ...CapabilityAdd.map((name) => name.toUpperCase().replace(/^CAP_/, ''))
      .filter((name) => hostCapabilities.test(name))
      .map((name) => `the capability ${name}`),
    ...label('devices')
      .split(',')
      .filter((device) => rawDevice.test(cleanPath(device.trim().split(':')[0] ?? '')))
      .map((device) => `the device ${device}`),
    ...(label('security-opt').includes('systempaths') ? ['unmasked system paths'] : []),
    ...(label('pid') === 'host' ? ['access to all its processes'] : []),
    ...(label('privileged') === 'true' ? ['privileged mode'] : []),
  ]
}

/** Matches the socket of Docker or meshd in any folder, because flags can move both sockets. */
const apiSocket = /\/(?:docker|meshd)\.sock$/

/** Describes a setting with which a service controls its node, such as `the network host`, or returns null. */
export function findNodeControl(spec: ServiceSpec): string | null {
  const { ContainerSpec, Networks = [] } = spec.TaskTemplate
  const [path] = (ContainerSpec.Mounts ?? []).flatMap((mount) => [
    ...hostPathsOf(mount).filter((it) => apiSocket.test(cleanPath(it))),
    ...sensitivePathsOf(mount),
  ])
  if (path !== undefined) return `its mount of ${path}`
  if (Networks.some(({ Target }) => Target === 'host')) return 'the network host'
  return hostPrivilegesOf(spec)[0] ?? null
}
