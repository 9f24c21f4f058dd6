// Writes the settings of a Compose service that a ServiceSpec has no field for as `mesh.` labels.
import type { Privileges } from '../container-spec.ts'
import type { PortConfig } from '../docker.ts'
import { containerLabelPrefix, type DeviceRequest } from './container-options.ts'

type Labels = Record<string, string>

/** The values of Compose's `shm_size`, `security_opt`, `devices`, `gpus`, `privileged` and `pid`. */
export interface ContainerLabelInput {
  readonly shmSizeBytes?: number | undefined
  /**
   * The security options that `Privileges` cannot express: the `rest` of `splitSecurityOptions`.
   */
  readonly securityOptions?: readonly string[] | undefined
  /**
   * The devices to pass in, each as `HOST[:CONTAINER][:PERMISSIONS]` or as the name of a CDI
   * device.
   */
  readonly devices?: readonly string[] | undefined
  readonly gpus?: 'all' | readonly DeviceRequest[] | undefined
  readonly isPrivileged?: boolean | undefined
  readonly hasHostPids?: boolean
}

/** Returns the service labels for these settings. `parseMeshLabels` validates them. */
export function containerLabels(input: ContainerLabelInput): Labels {
  const { shmSizeBytes, securityOptions = [], devices = [], gpus = [], isPrivileged } = input
  const values = {
    'shm-size': shmSizeBytes ? String(shmSizeBytes) : '',
    'security-opt': securityOptions.join(' '),
    devices: devices.join(','),
    gpus: gpus === 'all' ? gpus : gpus.length > 0 ? JSON.stringify(gpus) : '',
    privileged: isPrivileged === true ? 'true' : '',
    pid: input.hasHostPids === true ? 'host' : '',
  }
  const entries = Object.entries(values).filter(([, value]) => value !== '')
  return Object.fromEntries(entries.map(([name, value]) => [containerLabelPrefix + name, value]))
}

/**
 * Divides `security_opt` into what `Privileges` can express, and the rest.
 *
 * @param options - A seccomp profile must be given by its content: `seccomp={…}`.
 */
export function splitSecurityOptions(options: readonly string[]): {
  readonly privileges: Privileges | undefined
  readonly rest: readonly string[]
} {
  let privileges: Privileges | undefined
  const rest: string[] = []
  for (const option of options) {
    const [, name = option, value = ''] = /^([^=:]+)[=:]([^]*)$/.exec(option) ?? []
    const added = toPrivileges(name, value.trim(), privileges ?? {})
    if (added === null) rest.push(option)
    else privileges = { ...privileges, ...added }
  }
  return { privileges, rest }
}

const selinuxFields = ['User', 'Role', 'Type', 'Level'] as const

function toPrivileges(name: string, value: string, earlier: Privileges): Privileges | null {
  if (name === 'no-new-privileges' && ['', 'true'].includes(value)) return { NoNewPrivileges: true }
  if (name === 'apparmor' && value === 'unconfined') return { AppArmor: { Mode: 'disabled' } }
  if (name === 'seccomp' && value === 'unconfined') return { Seccomp: { Mode: 'unconfined' } }
  if (name === 'seccomp' && value.startsWith('{')) {
    const bytes = Array.from(new TextEncoder().encode(value), (byte) => String.fromCharCode(byte))
    return { Seccomp: { Mode: 'custom', Profile: btoa(bytes.join('')) } }
  }
  if (name !== 'label') return null
  if (value === 'disable') return { SELinuxContext: { ...earlier.SELinuxContext, Disable: true } }
  const field = selinuxFields.find((known) => value.startsWith(`${known.toLowerCase()}:`))
  if (field === undefined) return null
  return { SELinuxContext: { ...earlier.SELinuxContext, [field]: value.slice(field.length + 1) } }
}

/** A published port with Compose's `host_ip`. Absent or empty means every address, and `0.0.0.0` those of IPv4. */
export interface AddressedPort {
  readonly port: PortConfig
  readonly address?: string | undefined
}

/** The labels that bind ports to their addresses, or why one port would be open more widely. */
export type AddressLabelsResult =
  | { readonly kind: 'labels'; readonly labels: Labels }
  | { readonly kind: 'refused'; readonly port: AddressedPort; readonly problem: string }

/**
 * Returns the labels for the addresses of a service's ports.
 *
 * @param ports - All ports of the service. A port with several addresses is listed once for each,
 *   but must be in the `EndpointSpec` only once.
 */
export function addressLabels(ports: readonly AddressedPort[]): AddressLabelsResult {
  const labels: Labels = {}
  const bindings: string[] = []
  for (const entry of ports) {
    const { port, address = '' } = entry
    if (address === '') continue
    const { PublishedPort: published, TargetPort, Protocol } = port
    if (port.PublishMode === 'host') {
      const host = address.includes(':') ? `[${address}]` : address
      bindings.push(`${host}:${published || ''}:${TargetPort}/${Protocol || 'tcp'}`)
      continue
    }

    if (!published) {
      const problem = `a port on ${address} needs a published port, or mode: host`
      return { kind: 'refused', port: entry, problem }
    }
    const lists = addressesByProtocol(ports, published)
    if (lists.size > 1) {
      const problem = `port ${published} must have the same addresses for TCP and UDP, or mode: host`
      return { kind: 'refused', port: entry, problem }
    }
    const [list = ''] = lists
    if (list.split(',').includes('::')) {
      const problem = `port ${published} cannot listen on all IPv6 addresses without IPv4; name an address, leave the address out, or use mode: host`
      return { kind: 'refused', port: entry, problem }
    }
    if (list !== '') labels[`mesh.ingress.${published}.listen`] = list
  }

  if (bindings.length > 0) labels[`${containerLabelPrefix}publish`] = bindings.join(',')
  return { kind: 'labels', labels }
}

const isEveryAddress = (addresses: readonly string[]): boolean =>
  addresses.includes('') || (addresses.includes('0.0.0.0') && addresses.includes('::'))

/** The distinct address lists of an ingress port's protocols. An empty list means every address. */
function addressesByProtocol(ports: readonly AddressedPort[], published: number): Set<string> {
  const same = ports.filter(
    ({ port }) => port.PublishMode !== 'host' && port.PublishedPort === published,
  )
  const groups = [...Map.groupBy(same, ({ port }) => port.Protocol || 'tcp').values()]
  return new Set(
    groups.map((group) => {
      const addresses = group.map(({ address = '' }) => address)
      return isEveryAddress(addresses) ? '' : [...new Set(addresses)].sort().join(',')
    }),
  )
}
