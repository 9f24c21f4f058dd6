// Converts a project to the objects of a stack.
import type { ServiceDependency } from '#model/dependencies.ts'
import type { FileTarget } from '#model/container-spec.ts'
import type { IpamConfig, NetworkSpec, ServiceSpec } from '#model/docker.ts'
import {
  dataKinds,
  maxDataBytes,
  validateDataName,
  type DataKind,
  type DataSpec,
} from '#model/secrets/data-object.ts'
import { validateServiceName } from '#model/service.ts'
import { predefinedNetworks } from '#model/network.ts'
import { withVolumePeers } from '#model/volumes/writers.ts'
import { usedKeys, type ComposeProject } from '../project.ts'
import type { ComposeService } from '../schema/compose-file.ts'
import { entryOf, positionOf } from '../schema/shape.ts'
import { Diagnostics, reject, type SourcePosition } from '../syntax/diagnostics.ts'
import { withStopOrder } from './dependencies.ts'
import { buildSecretsOf } from './builds.ts'
import { compact, plainMap, withNamespace } from './container-spec.ts'
import { checkBridgeOptions, withIsolation } from './isolation.ts'
import { toServiceSpec, type ConversionContext } from './service-spec.ts'
import { checkNames, clusterName, serviceName } from './swarm-limits.ts'

/** The objects that a project defines or needs. */
export interface Stack {
  readonly name: string
  readonly isSwarmCompatible: boolean
  readonly networks: readonly StackNetwork[]
  readonly data: readonly StackData[]
  /** The services, each after its dependencies. */
  readonly services: readonly StackService[]
  /** The names of the services that only inactive profiles have. A deploy leaves them as they are. */
  readonly inactiveNames: readonly string[]
}

/** A network that a service of the stack uses. */
export interface StackNetwork {
  readonly name: string
  /** The spec to create the network from. Null for an external network. */
  readonly spec: NetworkSpec | null
  /** Present if it has `enable_ipv6`, with which Compose shows a service its IPv6 clients. */
  readonly wantsIpv6?: true
  readonly at: SourcePosition
}

/** A file's owner and mode, as a spec has them. */
export type FileAttributes = Pick<FileTarget, 'UID' | 'GID' | 'Mode'>

/** A secret or config. */
export interface StackData {
  readonly kind: DataKind
  readonly name: string
  /** The spec to create the object from, with its content. Null for an external object. */
  readonly spec: DataSpec | null
  /** Those of its file. A private file of a machine that is no node is `foreign`: its owner means nothing to a task. */
  readonly attributes?: FileAttributes | 'foreign'
  readonly at: SourcePosition
}

/** A service. Its spec refers to networks, secrets and configs by name only. */
export interface StackService {
  readonly spec: ServiceSpec
  readonly dependencies: readonly ServiceDependency[]
  /** Whether a service of any profile waits for this one to complete, which makes it a job. */
  readonly isAwaited: boolean
  /** The keys as the files have them, for the position of an error. */
  readonly written: ComposeService
  readonly at: SourcePosition
}

/** Converts a project. Returns null if it has errors, which are then in the diagnostics. */
export function toStack(context: ConversionContext): Stack | null {
  const { project, diagnostics } = context
  const services = Object.entries(project.services).map(
    ([key, service]) => [key, withIsolation(key, service, context)] as const,
  )
  const byKey = new Map(services)

  const dependencies = orderServices(project, diagnostics)
  const awaited = awaitedKeysOf(project)

  const attached = services.filter(([, service]) => !service.network_mode)
  const usedNetworks = [...usedKeys(attached, 'networks')]
    .sort()
    .flatMap((key) => entryOf(project.networks, key) ?? [])
  const networks = usedNetworks.flatMap(
    (network) =>
      diagnostics.attempt(() => ({
        ...toNetwork(network, context),
        ...(network.enable_ipv6 && { wantsIpv6: true as const }),
      })) ?? [],
  )

  checkNames(
    'network',
    usedNetworks.map((network) => ({ name: network.name, at: positionOf(network) })),
    diagnostics,
  )
  checkNames(
    'service',
    services.map(([key, each]) => ({ name: `${project.name}_${key}`, at: positionOf(each) })),
    diagnostics,
  )

  const stack: Stack = {
    name: project.name,
    isSwarmCompatible: project.isSwarmCompatible,
    networks: [...new Map(networks.map((network) => [network.name, network])).values()],
    inactiveNames: Object.keys(project.inactiveServices).map((key) => serviceName(project, key)),
    data: dataKinds.flatMap((kind) => toDataObjects(kind, context)),
    services: [...dependencies].flatMap(([key, own]) => {
      const service = byKey.get(key) ?? {}
      const isAwaited = awaited.has(key)
      const spec = diagnostics.attempt(() => toServiceSpec(key, service, isAwaited, context))
      return spec === undefined
        ? []
        : [{ spec, dependencies: own, isAwaited, written: service, at: positionOf(service) }]
    }),
  }
  if (diagnostics.hasErrors) return null

  const specs = stack.services.map(({ spec }) => spec)
  const labelled = stack.services.map((it) => ({ ...it, spec: withVolumePeers(it.spec, specs) }))
  return { ...stack, services: project.isSwarmCompatible ? labelled : withStopOrder(labelled) }
}

/** Returns the keys of the services for whose completion a service of any profile waits. */
function awaitedKeysOf({ services, inactiveServices }: ComposeProject): Set<string> {
  const entries = Object.values({ ...inactiveServices, ...services }).flatMap(({ depends_on }) =>
    Object.entries(depends_on ?? {}),
  )
  const awaited = entries.filter(([, it]) => it.condition === 'service_completed_successfully')
  return new Set(awaited.map(([key]) => key))
}

/**
 * Returns the dependencies of each service by its key, dependencies first. `docker stack` accepts a
 * cycle, so the dependency that closes one is dropped with a warning.
 */
function orderServices(
  project: ComposeProject,
  diagnostics: Diagnostics,
): ReadonlyMap<string, readonly ServiceDependency[]> {
  const ordered = new Map<string, readonly ServiceDependency[]>()
  const visit = (key: string, path: readonly string[]): void => {
    if (ordered.has(key)) return
    const written = entryOf(project.services, key)?.depends_on ?? {}
    const dependencies = Object.entries(written).flatMap(([other, entry]): ServiceDependency[] => {
      const condition = entry.condition || 'service_started'
      if (!Object.hasOwn(project.services, other)) return []
      if (project.isSwarmCompatible && condition === 'service_started') return []
      if (path.includes(other)) {
        const cycle = [...path.slice(path.indexOf(other)), other].join(' → ')
        diagnostics.warn(positionOf(written, other), `ignored: it closes the cycle ${cycle}`)
        return []
      }
      if (condition === 'service_healthy' && !entryOf(project.services, other)?.healthcheck) {
        diagnostics.warn(
          positionOf(written, other),
          `${other} has no healthcheck; unless its image has a check, it counts as healthy once it runs`,
        )
      }
      visit(other, [...path, other])
      return [
        { service: serviceName(project, other), condition, isRequired: entry.required ?? true },
      ]
    })
    ordered.set(key, dependencies)
  }
  for (const key of Object.keys(project.services).sort()) visit(key, [key])
  return ordered
}

function toNetwork(
  network: ComposeProject['networks'][string],
  { project, diagnostics }: ConversionContext,
): StackNetwork {
  const { driver, ipam } = network
  const name = clusterName(network.name)
  const at = positionOf(network)
  if (network.external || predefinedNetworks.includes(name)) return { name, spec: null, at }

  const problem = validateServiceName(name)
  if (problem !== null) reject(at, problem)
  if (!project.isSwarmCompatible) checkBridgeOptions(network, diagnostics)
  // A bridge network becomes an overlay network, so that it spans the nodes.
  if (driver && driver !== 'overlay' && driver !== 'bridge') {
    reject(
      positionOf(network, 'driver'),
      `create the ${driver} network on each node, and declare it as external`,
    )
  }

  const blocks = ipam?.config?.map(({ subnet, gateway, ip_range }) =>
    compact<IpamConfig>({ Subnet: subnet, Gateway: gateway, IPRange: ip_range }),
  )
  const spec = compact<NetworkSpec>({
    Name: name,
    Labels: withNamespace(project, network.labels),
    Options: driver === 'bridge' ? undefined : plainMap(network.driver_opts),
    Internal: network.internal,
    Attachable: network.attachable,
    IPAM: ipam && compact({ Driver: ipam.driver, Config: blocks }),
  })
  return { name, spec, at }
}

/**
 * Converts the project's secrets or configs. As with `docker stack`, an unused object is created
 * too, or skipped if that is impossible. A secret that only builds read stays on the operator's
 * machine.
 */
function toDataObjects(kind: DataKind, context: ConversionContext): StackData[] {
  const { project, diagnostics } = context
  const used = usedKeys(Object.entries(project.services), `${kind}s`)
  const ofBuilds = kind === 'secret' ? Object.values(project.services).flatMap(buildSecretsOf) : []
  return Object.entries(project[`${kind}s`]).flatMap(([key, entry]): StackData[] => {
    if (!used.has(key) && ofBuilds.some(({ source }) => source === key)) return []
    const base = { kind, name: entry.name, at: positionOf(entry) }
    if (entry.external) return used.has(key) ? [{ ...base, spec: null }] : []
    const own = used.has(key) ? diagnostics : new Diagnostics()
    const spec = own.attempt(() => toDataSpec(kind, entry, context))
    if (spec !== undefined) return [{ ...base, spec }]
    if (own !== diagnostics) {
      for (const error of own.errors) {
        diagnostics.warn(error, `unused, and skipped: ${error.message}`)
      }
    }
    return []
  })
}

function toDataSpec(
  kind: DataKind,
  entry: ComposeProject['secrets'][string],
  context: ConversionContext,
): DataSpec {
  const at = positionOf(entry)
  const problem = validateDataName(entry.name)
  if (problem !== null) reject(at, problem)
  if (entry.driver) reject(positionOf(entry, 'driver'), `${kind} drivers are not supported`)
  if (entry.template_driver && entry.template_driver !== 'golang') {
    reject(positionOf(entry, 'template_driver'), 'must be golang')
  }
  const content = contentOf(entry, context)
  if (content.length === 0 || content.length > maxDataBytes[kind]) {
    reject(at, `has ${content.length} bytes; a ${kind} has 1 to ${maxDataBytes[kind]}`)
  }
  return compact<DataSpec>({
    Name: entry.name,
    Labels: withNamespace(context.project, entry.labels),
    Data: Buffer.from(content).toString('base64'),
    Templating: entry.template_driver ? { Name: entry.template_driver } : undefined,
  })
}

function contentOf(
  entry: ComposeProject['secrets'][string],
  { readFile }: ConversionContext,
): Uint8Array {
  const { file, environment, content } = entry
  if ([file, environment, content].filter((source) => source !== undefined).length !== 1) {
    reject(positionOf(entry), 'needs exactly one of file, environment, content and external')
  }
  if (file === undefined) {
    const text = content ?? entry.variableValue
    if (text !== undefined) return new TextEncoder().encode(text)
    reject(positionOf(entry, 'environment'), `the variable ${environment} is not set`)
  }
  const bytes = readFile(file)
  if (typeof bytes === 'string') reject(positionOf(entry, 'file'), `cannot read ${file}: ${bytes}`)
  return bytes
}
