// Warns of the settings that give a service its whole node, so that a stack file cannot hide them.
import type { Mount } from '#model/container-spec.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { cleanPath } from '#model/formats/posix-path.ts'
import { containerLabelPrefix } from '#model/labels/container-options.ts'
import type { ComposeService } from '../schema/compose-file.ts'
import { positionOf } from '../schema/shape.ts'
import type { Diagnostics } from '../syntax/diagnostics.ts'

/** Folders and sockets that hold keys or give control, also if they are mounted read-only. */
const secretPaths = [
  '/run/docker.sock',
  '/run/meshd.sock',
  '/run/containerd',
  '/run/systemd/private',
  '/run/dbus',
  '/var/lib/meshd',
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
  /^(?:ALL|CAP_(?:SYS_(?:ADMIN|MODULE|RAWIO|BOOT|TIME)|DAC_READ_SEARCH|BPF|PERFMON|MAC_\w+))$/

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
  if (Type === 'bind') return [Source]
  const { type = '', device = '', o = '' } = VolumeOptions?.DriverConfig?.Options ?? {}
  const layers = [...o.matchAll(/(?:lower|upper)dir=([^,]*)/g)].flatMap(([, list = '']) =>
    list.split(':'),
  )
  if (/(?:^|,)r?bind(?:,|$)/.test(o)) return [cleanPath(`/${device}`)]
  if (type === 'proc') return ['/proc']
  if (/^(?:sysfs|cgroup2?|debugfs|tracefs|securityfs|bpf)$/.test(type)) return ['/sys']
  return device.startsWith('/dev/') ? [device] : layers
}

/** Adds a warning for each mount of a system folder, and for each privilege over the node. */
export function warnOfHostAccess(
  service: ComposeService,
  spec: ServiceSpec,
  diagnostics: Diagnostics,
): void {
  const { Mounts = [], CapabilityAdd = [] } = spec.TaskTemplate.ContainerSpec
  for (const mount of Mounts) {
    const isReadOnly = mount.ReadOnly === true
    const written = service.volumes?.find(({ target }) => target === mount.Target) ?? service
    const access = isReadOnly ? 'read' : 'read and change'
    for (const path of hostPathsOf(mount).filter((each) => isSensitive(each, isReadOnly))) {
      diagnostics.warn(positionOf(written), `the service can ${access} ${path} of its node`)
    }
  }

  const label = (name: string): string => spec.Labels?.[containerLabelPrefix + name] ?? ''
  const privileges = [
    ...CapabilityAdd.filter((name) => hostCapabilities.test(name)).map(
      (name) => `the capability ${name.replace('CAP_', '')}`,
    ),
    ...label('devices')
      .split(',')
      .filter((device) => rawDevice.test(cleanPath(device.trim().split(':')[0] ?? '')))
      .map((device) => `the device ${device}`),
    ...(label('security-opt').includes('systempaths') ? ['unmasked system paths'] : []),
    ...(label('pid') === 'host' ? ['access to all its processes'] : []),
    ...(label('privileged') === 'true' ? ['privileged mode'] : []),
  ]

  if (privileges.length > 0) {
    diagnostics.warn(
      positionOf(service),
      `the service can control its node with ${privileges.join(' and ')}`,
    )
  }
}
