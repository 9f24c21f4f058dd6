import type { NetworkInspectInfo } from 'dockerode'
import { besideSwarmSuffix, bridgeDevice, isSwarmNetwork, overlayLabel } from '#model/network.ts'
import type {
  BridgeMember,
  BridgeNetwork,
  EngineNetwork,
  EngineNetworks,
} from '../engine-networks.ts'
import { isSwarmMember } from '../swarm-mode.ts'
import type { DockerCalls } from './calls.ts'
import { isOwnedBy, type ContainerOwner } from './container-state.ts'

/** The option of a bridge network that names its Linux bridge. */
export const deviceOption = 'com.docker.network.bridge.name'
const hostBindingOption = 'com.docker.network.bridge.host_binding_ipv4'
/** Timeout of an inspection. Short, because a container that hangs delays the rules of all others. */
const inspectTimeoutMs = 5000

/** The `EngineNetworks` of a Docker engine. */
export class DockerNetworks implements EngineNetworks {
  readonly #owner: ContainerOwner
  readonly #calls: DockerCalls
  readonly #listeners = new Set<(isUrgent: boolean) => void>()
  /**
   * The default host address of published ports, from the engine's `--ip`. The engine applies it
   * only to its default bridge, so it is copied to the bridges of tasks.
   */
  #hostBinding: string | undefined

  constructor(owner: ContainerOwner, calls: DockerCalls) {
    this.#owner = owner
    this.#calls = calls
  }

  async list(): Promise<readonly EngineNetwork[]> {
    const found = await this.#calls.listNetworks()
    this.#hostBinding = found.find(({ Name }) => Name === 'bridge')?.Options?.[hostBindingOption]
    return found.map(networkOf).sort((left, right) => (left.id < right.id ? -1 : 1))
  }

  async create(network: BridgeNetwork): Promise<EngineNetwork> {
    const { overlayId, subnet, gateway, range, isInternal } = network
    const info: unknown = await this.#calls.run(() => this.#calls.docker.info())
    const name = isSwarmMember(info) ? network.name + besideSwarmSuffix : network.name
    const { cluster, node } = this.#owner
    const device = bridgeDevice(overlayId)
    const { id } = await this.#calls.run(() =>
      this.#calls.docker.createNetwork({
        Name: name,
        Driver: 'bridge',
        CheckDuplicate: true,
        EnableIPv6: false,
        Internal: isInternal,
        IPAM: { Driver: 'default', Config: [{ Subnet: subnet, IPRange: range, Gateway: gateway }] },
        Options: {
          [deviceOption]: device,
          'com.docker.network.driver.mtu': '1500',
          'com.docker.network.bridge.enable_icc': 'true',
          // The daemon adds the address. With it, the engine would add a route to the main table.
          'com.docker.network.bridge.inhibit_ipv4': 'true',
          ...(this.#hostBinding !== undefined && { [hostBindingOption]: this.#hostBinding }),
        },
        Labels: { 'mesh.cluster': cluster, 'mesh.node': node, [overlayLabel]: overlayId },
      }),
    )
    return { id, name, subnets: [subnet], device, overlay: { ...network, name, node } }
  }

  async isInUse(id: string): Promise<boolean> {
    return (await this.#containersOn(id)).length > 0
  }

  async remove(id: string, { shouldDisconnect }: { shouldDisconnect: boolean }): Promise<boolean> {
    const network = this.#calls.docker.getNetwork(id)
    const containers = await this.#containersOn(id)
    if (containers.length > 0 && !shouldDisconnect) return false
    for (const Container of containers) {
      await this.#calls.find(() => network.disconnect({ Container, Force: true }))
    }
    await this.#calls.find(() => network.remove())
    return true
  }

  async members(networks: readonly EngineNetwork[]): Promise<readonly BridgeMember[]> {
    const overlays = new Map(
      networks.flatMap(({ id, overlay }) => (overlay ? [[id, overlay]] : [])),
    )
    if (overlays.size === 0) return []
    const filters = { network: [...overlays.keys()] }
    const found = await this.#calls.listContainers({ filters })
    return found.flatMap((info) => {
      const { Id: containerId, NetworkSettings, Ports, Labels } = info
      const taskId = isOwnedBy(info, this.#owner) ? Labels['mesh.task'] : undefined
      // The engine lists ports in random order, and null for none.
      const ports = (Ports ?? [])
        .filter(({ PublicPort }) => PublicPort > 0)
        .map(({ Type, PrivatePort }) => ({ protocol: Type, port: PrivatePort }))
        .sort((left, right) => left.port - right.port || (left.protocol < right.protocol ? -1 : 1))
      return Object.values(NetworkSettings.Networks).flatMap(
        ({ NetworkID, EndpointID: endpointId, IPAddress, MacAddress }) => {
          const overlayId = overlays.get(NetworkID)?.overlayId
          if (overlayId === undefined || !IPAddress || !MacAddress) return []
          return {
            overlayId,
            address: IPAddress,
            mac: MacAddress,
            containerId,
            endpointId,
            ports,
            ...(taskId !== undefined && { taskId }),
          }
        },
      )
    })
  }

  async pidOf(containerId: string): Promise<number | null> {
    return (await this.#calls.inspectContainer(containerId, inspectTimeoutMs))?.State.Pid || null
  }

  watch(onChange: (isUrgent: boolean) => void): () => void {
    this.#listeners.add(onChange)
    return () => void this.#listeners.delete(onChange)
  }

  /** Calls the listeners of `watch`. */
  notify(isUrgent: boolean): void {
    for (const listener of this.#listeners) listener(isUrgent)
  }

  async #containersOn(id: string): Promise<string[]> {
    const info = await this.#calls.find(() => this.#calls.docker.getNetwork(id).inspect())
    return Object.keys(info?.Containers ?? {})
  }
}

/** Converts an item of the engine's list of networks. */
export function networkOf(info: NetworkInspectInfo): EngineNetwork {
  const { Id: id, Name: name, Labels: labels, Options: options } = info
  const configs = info.IPAM?.Config ?? []
  const device =
    info.Driver === 'bridge' ? options?.[deviceOption] || `br-${id.slice(0, 12)}` : null
  const network = { id, name, subnets: configs.flatMap(({ Subnet }) => Subnet ?? []), device }
  if (isSwarmNetwork(info)) return { ...network, isOfSwarm: true }
  const overlayId = labels?.[overlayLabel]
  if (overlayId === undefined || device !== bridgeDevice(overlayId)) return network
  const { Subnet: subnet = '', Gateway: gateway = '', IPRange: range = '' } = configs[0] ?? {}
  const node = labels?.['mesh.node'] ?? ''
  const isInternal = info.Internal
  return { ...network, overlay: { overlayId, name, subnet, gateway, range, isInternal, node } }
}
