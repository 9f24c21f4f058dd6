// The ports that a deploy opens to other machines, and those of them that Compose would keep closed.
import { isLoopbackIp } from '#mesh/base/ip-address.ts'
import type { PortConfig, ServiceSpec } from '#model/docker.ts'
import { parseMeshLabels } from '#model/labels/mesh-labels.ts'
import { listenAddressesOf, portView } from '#model/service.ts'
import { withNetworkNames, type DeployedState, type StackPlan } from './plan.ts'
import type { Stack } from './stack.ts'

/** A published port of a service. */
export interface OpenedPort {
  readonly service: string
  readonly port: PortConfig
  /** Such as `5432/tcp`. A port whose number the cluster chooses has that of its target. */
  readonly name: string
  readonly hasAddress: boolean
}

/** Lists the ports that the plan opens. */
export const openedPortsOf = (plan: StackPlan, state: DeployedState): OpenedPort[] =>
  addedBy(plan, state, outsidePortsOf)

/**
 * Lists the ports that the plan opens on services with only internal networks, and those of
 * services that lose their last other network. Docker publishes no port of such a container.
 */
export function internalPortsOf(plan: StackPlan, state: DeployedState): OpenedPort[] {
  const internal = new Set([
    ...state.networks.filter(({ Internal }) => Internal).map(({ Name }) => Name),
    ...plan.networks.filter(({ spec }) => spec?.Internal).map(({ name }) => name),
  ])
  return addedBy(plan, state, (spec) => {
    const { Networks = [] } = withNetworkNames(spec, state.networks).TaskTemplate
    const isInternal = Networks.length > 0 && Networks.every(({ Target }) => internal.has(Target))
    return isInternal ? outsidePortsOf(spec) : []
  })
}

/**
 * Lists the ports whose tasks would see IPv6 clients under an IPv4 address, although their network has
 * `enable_ipv6`. Deployed ports count too, because the cluster does not store that key.
 */
export function disguisingPortsOf({ networks, services }: Stack): OpenedPort[] {
  const withIpv6 = new Set(networks.filter(({ wantsIpv6 }) => wantsIpv6).map(({ name }) => name))
  return services.flatMap(({ spec }) => {
    if (!spec.TaskTemplate.Networks?.some(({ Target }) => withIpv6.has(Target))) return []

    const mesh = parseMeshLabels(spec.Labels ?? {})
    return outsidePortsOf(spec).filter(({ port }) => {
      const addresses = listenAddressesOf(mesh, portView(port))
      const takesIpv6 =
        addresses.length === 0 || addresses.some((it) => it.includes(':') && !isLoopbackIp(it))
      const { protocol, proxyProtocol = 'none' } = mesh.ingress.get(port.PublishedPort ?? 0) ?? {}
      const sendsAddress =
        port.Protocol !== 'udp' && (protocol === 'http' || proxyProtocol !== 'none')
      return takesIpv6 && !sendsAddress
    })
  })
}

/** Lists the ports that the plan puts on every address, also if they are open on some already. */
export const unaddressedPortsOf = (plan: StackPlan, state: DeployedState): OpenedPort[] =>
  addedBy(plan, state, withoutAddress)

/** Like `unaddressedPortsOf`, for one service. `before` is its deployed spec, if it has one. */
export const unaddressedPortsOfService = (spec: ServiceSpec, before?: ServiceSpec): OpenedPort[] =>
  addedTo(before, spec, withoutAddress)

const withoutAddress = (spec: ServiceSpec): OpenedPort[] =>
  outsidePortsOf(spec).filter((it) => !it.hasAddress)

/** Returns the ports that `portsOf` finds in the planned specs, but not in the deployed specs. */
function addedBy(
  { services }: StackPlan,
  state: DeployedState,
  portsOf: (spec: ServiceSpec) => OpenedPort[],
): OpenedPort[] {
  const deployed = new Map(state.services.map(({ ID, Spec }) => [ID, Spec]))
  return services.flatMap(({ id, spec }) => addedTo(deployed.get(id), spec, portsOf))
}

function addedTo(
  before: ServiceSpec | undefined,
  spec: ServiceSpec,
  portsOf: (spec: ServiceSpec) => OpenedPort[],
): OpenedPort[] {
  const keyOf = ({ name, port }: OpenedPort): string => `${name} ${port.PublishMode === 'host'}`
  const known = new Set(before && portsOf(before).map(keyOf))
  return portsOf(spec).filter((it) => !known.has(keyOf(it)))
}

/** Lists the ports of a spec that are not only on loopback addresses. */
function outsidePortsOf({ Name, Labels = {}, EndpointSpec }: ServiceSpec): OpenedPort[] {
  const mesh = parseMeshLabels(Labels)
  return (EndpointSpec?.Ports ?? []).flatMap((port) => {
    const addresses = listenAddressesOf(mesh, portView(port))
    if (addresses.length > 0 && addresses.every(isLoopbackIp)) return []
    const name = `${port.PublishedPort || port.TargetPort}/${port.Protocol || 'tcp'}`
    return { service: Name, port, name, hasAddress: addresses.length > 0 }
  })
}
