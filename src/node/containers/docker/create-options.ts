import type { ContainerCreateOptions, HostConfig } from 'dockerode'
import type { ContainerSettings, Healthcheck, Privileges } from '#model/container-spec.ts'
import type { HostModePort } from '#model/docker.ts'
import { isSameHostPort, type ContainerOptions } from '#model/labels/container-options.ts'
import type { ResourceLimits } from '#model/task-spec.ts'
import { identityEnv, type ContainerRequest } from '../container-engine.ts'
import { endpointOf, type NetworkAttachment } from './attachments.ts'
import { mountSettings } from './min-api-version.ts'

/** What `DockerEngine` adds to a container request. */
export interface CreateContext {
  /** The ownership labels. They override labels of the request. */
  readonly labels: Readonly<Record<string, string>>
  /** Where host-mode ports are bound; empty or `0.0.0.0` for all addresses, IPv6 included. */
  readonly hostAddress: string
  /** The first network. Before API 1.44, the engine takes no more in this request. */
  readonly attachment: NetworkAttachment
  /** The engine's API version is `1.<apiMinor>`. The default is the latest. */
  readonly apiMinor?: number
  /** The engine confines containers with SELinux, so a task's own files need its label. */
  readonly hasSelinux?: boolean
}

/** Translates a container request into the body of Docker's `POST /containers/create`. */
export function createOptions(
  request: ContainerRequest,
  { labels, hostAddress, attachment, apiMinor = Infinity, hasSelinux }: CreateContext,
): ContainerCreateOptions {
  const { settings } = request
  const identity = Object.entries(identityEnv(request)).map(([name, value]) => `${name}=${value}`)
  const relabelled = hasSelinux ? request.ownFiles : []
  const ports = request.hostPorts.map(portKey)

  return {
    name: request.name,
    Image: request.image,
    ...(request.command.length > 0 && { Entrypoint: [...request.command] }),
    ...(request.args.length > 0 && { Cmd: [...request.args] }),
    Env: [...request.env, ...identity],
    Labels: { ...request.labels, ...labels },
    ...(request.stopSignal !== null && { StopSignal: request.stopSignal }),
    ...(request.stopGraceMs !== undefined && {
      StopTimeout: Math.ceil(request.stopGraceMs / 1000),
    }),
    ...(settings.Hostname && { Hostname: settings.Hostname }),
    ...(settings.Dir && { WorkingDir: settings.Dir }),
    ...(settings.User && { User: settings.User }),
    Tty: settings.TTY ?? false,
    OpenStdin: settings.OpenStdin ?? false,
    ...(request.isOneOff && { StdinOnce: true }),
    ...(settings.Healthcheck !== undefined && { Healthcheck: toHealthcheck(settings.Healthcheck) }),
    ...(ports.length > 0 && { ExposedPorts: Object.fromEntries(ports.map((port) => [port, {}])) }),
    HostConfig: {
      ...hostConfig(request, hostAddress),
      ...(settings.Mounts !== undefined && mountSettings(settings.Mounts, apiMinor, relabelled)),
      NetworkMode: attachment.network,
    },
    NetworkingConfig: {
      EndpointsConfig: {
        [attachment.network]: endpointOf(attachment),
      },
    },
  }
}

function hostConfig(request: ContainerRequest, hostAddress: string): HostConfig {
  const { settings, logDriver, hostPorts, options = {} } = request
  const config = {
    ...limitsConfig({ ...request, pids: request.pidsLimit }, settings, options.securityOptions),
    ...labelSettings(options),
    ...(logDriver !== null && {
      LogConfig: { Type: logDriver.Name ?? '', Config: { ...logDriver.Options } },
    }),
    ...(hostPorts.length > 0 && { PortBindings: portBindings(hostPorts, hostAddress, options) }),
    // The engine must not restart a task: the orchestrator replaces it with a new one.
    RestartPolicy: { Name: 'no' },
  }
  return config
}

/** Returns the part of a `HostConfig` with a container's resources, settings and security options. */
export function limitsConfig(
  { nanoCpus, memoryBytes, pids, swapBytes, swappiness }: ResourceLimits,
  settings: ContainerSettings,
  addedOptions?: readonly string[],
): HostConfig {
  return {
    ...hostSettings(settings),
    ...security(settings.Privileges, addedOptions),
    NanoCpus: nanoCpus,
    Memory: memoryBytes,
    ...(swapBytes !== null && { MemorySwap: swapBytes < 0 ? -1 : memoryBytes + swapBytes }),
    ...(swappiness !== null && { MemorySwappiness: swappiness }),
    ...(pids !== 0 && { PidsLimit: pids }),
  }
}

function hostSettings(settings: ContainerSettings): object {
  const { DNSConfig: dns } = settings
  return {
    ...(settings.Groups !== undefined && { GroupAdd: settings.Groups }),
    ...(settings.ReadOnly === true && { ReadonlyRootfs: true }),
    ...(settings.Init !== undefined && { Init: settings.Init }),
    ...(settings.Sysctls !== undefined && { Sysctls: settings.Sysctls }),
    ...(settings.CapabilityAdd !== undefined && { CapAdd: settings.CapabilityAdd }),
    ...(settings.CapabilityDrop !== undefined && { CapDrop: settings.CapabilityDrop }),
    ...(settings.Ulimits !== undefined && { Ulimits: settings.Ulimits }),
    ...(settings.OomScoreAdj !== undefined && { OomScoreAdj: settings.OomScoreAdj }),
    ...(settings.Isolation &&
      settings.Isolation !== 'default' && { Isolation: settings.Isolation }),
    ...(settings.Hosts !== undefined && { ExtraHosts: settings.Hosts.flatMap(extraHosts) }),
    ...(dns?.Nameservers !== undefined && { Dns: dns.Nameservers }),
    ...(dns?.Search !== undefined && { DnsSearch: dns.Search }),
    ...(dns?.Options !== undefined && { DnsOptions: dns.Options }),
  }
}

function labelSettings(options: ContainerOptions): object {
  const { shmSizeBytes, devices = [], cdiDevices = [], gpus = [], isPrivileged } = options
  const cdi = cdiDevices.length > 0 ? [{ Driver: 'cdi', DeviceIDs: cdiDevices }] : []
  return {
    ...(shmSizeBytes !== undefined && { ShmSize: shmSizeBytes }),
    ...(devices.length > 0 && { Devices: devices }),
    ...(cdi.length + gpus.length > 0 && { DeviceRequests: [...cdi, ...gpus] }),
    ...(isPrivileged === true && { Privileged: true }),
    ...(options.pidMode && { PidMode: options.pidMode }),
  }
}

/**
 * Returns the security part of a `HostConfig`. The engine does not know `systempaths=unconfined`,
 * so that option becomes empty path lists, as in Docker's CLI.
 */
function security(privileges: Privileges = {}, added: readonly string[] = []): object {
  const known = added.filter((option) => !/^systempaths[=:]unconfined$/.test(option))
  const SecurityOpt = [...securityOptions(privileges), ...known]
  return {
    ...(SecurityOpt.length > 0 && { SecurityOpt }),
    ...(known.length < added.length && { MaskedPaths: [], ReadonlyPaths: [] }),
  }
}

/**
 * Converts a spec's health check to the engine's form. Docker takes absent or zero values from the
 * image, and also the test if it is omitted.
 */
const toHealthcheck = ({ Test, ...timings }: Healthcheck): object => ({
  ...timings,
  ...(Test !== undefined && Test.length > 0 && { Test: [...Test] }),
})

/** Converts a line in the format of /etc/hosts to one `name:address` entry per name. */
function extraHosts(line: string): string[] {
  const [address = '', ...names] = line.trim().split(/\s+/)
  return names.map((name) => `${name}:${address}`)
}

function securityOptions(privileges: Privileges): string[] {
  const { NoNewPrivileges, Seccomp, AppArmor, SELinuxContext: selinux } = privileges
  const options: string[] = []
  if (NoNewPrivileges === true) options.push('no-new-privileges')
  if (Seccomp?.Mode === 'unconfined') options.push('seccomp=unconfined')
  if (Seccomp?.Mode === 'custom') {
    options.push(`seccomp=${Buffer.from(Seccomp.Profile ?? '', 'base64').toString('utf8')}`)
  }
  if (AppArmor?.Mode === 'disabled') options.push('apparmor=unconfined')
  if (selinux?.Disable === true) options.push('label=disable')
  for (const name of ['User', 'Role', 'Type', 'Level'] as const) {
    if (selinux?.[name]) options.push(`label=${name.toLowerCase()}:${selinux[name]}`)
  }
  return options
}

const portKey = ({ targetPort, protocol }: HostModePort): string => `${targetPort}/${protocol}`

/**
 * Returns Docker's `PortBindings` for the host-mode ports. A target port may be published more than
 * once. For published port 0, Docker picks a free one.
 */
function portBindings(
  ports: readonly HostModePort[],
  address: string,
  { bindings = [] }: ContainerOptions,
): Record<string, object[]> {
  // Docker binds IPv4 only for `0.0.0.0`, and both families for an empty address.
  const fallback = address === '0.0.0.0' ? '' : address
  const bound: Record<string, object[]> = {}
  for (const port of ports) {
    const HostPort = port.publishedPort === 0 ? '' : String(port.publishedPort)
    const own = bindings.filter((binding) => isSameHostPort(binding, port))
    // A wildcard of the service does not open more than the node's address.
    const named = own.map((it) =>
      fallback && ['0.0.0.0', '::'].includes(it.address) ? fallback : it.address,
    )
    const addresses = own.length > 0 ? [...new Set(named)] : [fallback]
    const added = addresses.map((HostIp) => ({ HostIp, HostPort }))
    bound[portKey(port)] = [...(bound[portKey(port)] ?? []), ...added]
  }
  return bound
}
