import { getServers } from 'node:dns'
import { networkInterfaces } from 'node:os'
import type { NetworkInspectInfo } from 'dockerode'
import * as z from 'zod'
import type { Disk } from '#mesh/base/disk.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import { describeFault, MeshError } from '#mesh/base/mesh-error.ts'
import { AddressAllocator, chooseSubnet, engineRange } from '#model/task-addresses.ts'
import { readHostRoutes, readPolicyRoutes } from '#platform/runtime/host-routes.ts'
import { SerialLoop } from '#platform/runtime/serial-loop.ts'
import { type DockerCalls, httpStatusOf } from './calls.ts'
import { bridgeNameOf, replyBridgeNameOf, type ContainerOwner } from './container-state.ts'
import { deviceOption } from './docker-networks.ts'
import { engineFault, isUnreachable } from '../engine-fault.ts'
import { defaultMtu, findSmallUplink, readLinkMtus } from '../link-mtu.ts'

/** What a `TaskBridge` needs: the engine, and a disk for the allocated addresses. */
export interface TaskBridgeDeps extends DriverDeps {
  readonly calls: DockerCalls
  readonly disk: Pick<Disk, 'read' | 'replace' | 'remove'>
  /** The addresses of the nodes and the subnets of overlay networks, which the bridge must not cover. */
  readonly clusterAddresses: () => readonly string[]
}

/** The bridge's name on the engine, and a container's IPv4 address on it. */
interface BridgeAddress {
  readonly network: string
  readonly address: string
}

const stateSchema = z.object({
  subnet: z.string().nullable(),
  last: z.string().nullable(),
  held: z.array(z.string()),
})
/**
 * Maximum number of attempts to create the bridge network. Other daemons on the same engine may
 * take the chosen subnet first.
 */
const maxCreateAttempts = 8
const mtuOption = 'com.docker.network.driver.mtu'
/**
 * The options that the task bridge copies from the default bridge. The engine applies `--mtu`,
 * `--ip` and `--ip-masq` only there.
 */
const inheritedOptions = new Set([
  mtuOption,
  'com.docker.network.bridge.host_binding_ipv4',
  'com.docker.network.bridge.enable_ip_masquerade',
])

/**
 * The Docker bridge network of one node's tasks, and their addresses on it.
 *
 * Traffic between its containers is forbidden. An operator can remove the network whenever no
 * container runs on it (`docker network prune`), so it is looked up before every use.
 */
export class TaskBridge {
  /** The network's name on the engine. */
  readonly name: string
  readonly #owner: ContainerOwner
  readonly #statePath: string
  readonly #ownOptions: Readonly<Record<string, string>>
  readonly #deps: TaskBridgeDeps
  readonly #loaded: Promise<void>
  #allocator = new AddressAllocator()
  #subnet: string | null = null
  #ensuring: Promise<string> | null = null
  /**
   * Writes the allocated addresses to disk. Allocations that arrive during a write share the next
   * write.
   */
  readonly #saves: SerialLoop

  /** @param isReplyOnly - Whether it is the bridge of the tasks that have only internal networks. */
  constructor(owner: ContainerOwner, deps: TaskBridgeDeps, isReplyOnly = false) {
    this.#owner = owner
    this.name = isReplyOnly ? replyBridgeNameOf(owner) : bridgeNameOf(owner)
    this.#statePath = isReplyOnly ? 'internal-task-addresses.json' : 'task-addresses.json'
    // The firewall recognises the bridge by this prefix, also before it exists.
    this.#ownOptions = isReplyOnly ? { [deviceOption]: `mr-${owner.node.slice(0, 12)}` } : {}
    this.#deps = deps
    this.#saves = new SerialLoop(deps.clock, 0, () => this.#save())
    this.#loaded = this.#load()
  }

  /** Tells the allocator the addresses of the containers that run or have yet to start. */
  async observe(inUse: readonly string[]): Promise<void> {
    await this.#loaded
    this.#allocator.observe(inUse, this.#deps.clock.monotonicMs())
  }

  /**
   * Allocates an address, and calls `create` to create the container that gets it.
   *
   * @throws MeshError `engine/refused` if there is no network or no free address.
   */
  async withAddress<T>(create: (attachment: BridgeAddress) => Promise<T>): Promise<T> {
    const subnet = await this.ensure()
    const address = this.#allocator.allocate(subnet)
    if (address === null) {
      const reason = `network ${this.name} (${subnet}) has no free address`
      const hint = 'addresses of ended tasks are released after 2 minutes'
      throw engineFault('engine/refused', `${reason}: ${hint}`)
    }
    try {
      await this.#saves.run()
      return await create({ network: this.name, address })
    } finally {
      this.#allocator.markCreated(address)
    }
  }

  /**
   * Creates the network unless it exists.
   *
   * @returns Its subnet as CIDR.
   * @throws MeshError `engine/refused` if it cannot be created.
   */
  ensure(): Promise<string> {
    this.#ensuring ??= this.#findOrCreate().finally(() => (this.#ensuring = null))
    return this.#ensuring
  }

  /** Removes the network and the saved addresses. */
  async remove(): Promise<void> {
    const { calls, disk } = this.#deps
    await this.#saves.settled
    await disk.remove(this.#statePath)
    const network = await this.#find()
    if (network !== null) await calls.find(() => calls.docker.getNetwork(network.Id).remove())
  }

  async #findOrCreate(): Promise<string> {
    await this.#loaded
    const refused: string[] = []
    for (;;) {
      const existing = (await this.#find())?.IPAM?.Config?.[0]?.Subnet
      if (existing !== undefined) return (this.#subnet = existing)
      const { subnet, options } = await this.#plan(refused)
      try {
        await this.#create(subnet, options)
        return (this.#subnet = subnet)
      } catch (error) {
        if (isUnreachable(error)) throw error
        const reason = describeFault(error)
        const isRace = httpStatusOf(error) === 409 || /overlap/i.test(reason)
        if (isRace && refused.push(subnet) < maxCreateAttempts) continue
        throw engineFault('engine/refused', `cannot create network ${this.name}: ${reason}`, error)
      }
    }
  }

  async #find(): Promise<NetworkInspectInfo | null> {
    const { calls } = this.#deps
    const network = await calls.find(() => calls.docker.getNetwork(this.name).inspect())
    if (network === null || network.Labels?.['mesh.node'] === this.#owner.node) return network
    const reason = `network ${this.name} exists, but meshd did not create it`
    throw new MeshError({
      code: 'engine/refused',
      reason,
      hint: 'remove it with docker network rm',
    })
  }

  /** Chooses a free subnet, and the options to inherit from the default bridge. */
  async #plan(refused: readonly string[]): Promise<{ subnet: string; options: object }> {
    const { calls, clusterAddresses } = this.#deps
    const networks = await calls.listNetworks()
    const info = (await calls.run(() => calls.docker.info())) as {
      DefaultAddressPools?: readonly { Base: string }[]
    }

    const subnets = networks
      .flatMap(({ IPAM }) => IPAM?.Config ?? [])
      .flatMap(({ Subnet }) => Subnet ?? [])
    const subnet = chooseSubnet({
      pools: (info.DefaultAddressPools ?? []).map(({ Base }) => Base),
      taken: [...subnets, ...refused, ...(await hostNetworks()), ...clusterAddresses()],
      previous: this.#subnet,
    })
    if (subnet === null) {
      const hint = "remove unused networks, or extend the engine's default-address-pools"
      const reason = `no free subnet for network ${this.name}`
      throw new MeshError({ code: 'engine/refused', reason, hint })
    }

    const defaults = Object.entries(networks.find(({ Name }) => Name === 'bridge')?.Options ?? {})
    const options = Object.fromEntries(defaults.filter(([name]) => inheritedOptions.has(name)))
    // With a larger MTU than the node's own link, downloads hang wherever ICMP is filtered.
    const uplink = await findSmallUplink(await readLinkMtus())
    if (uplink !== null && uplink.mtu < (Number(options[mtuOption]) || defaultMtu)) {
      options[mtuOption] = String(uplink.mtu)
    }
    return { subnet, options }
  }

  async #create(subnet: string, options: object): Promise<void> {
    const { calls, log } = this.#deps
    const { gateway, range } = engineRange(subnet)
    await calls.run(() =>
      calls.docker.createNetwork({
        Name: this.name,
        Driver: 'bridge',
        CheckDuplicate: true,
        EnableIPv6: false,
        IPAM: { Driver: 'default', Config: [{ Subnet: subnet, IPRange: range, Gateway: gateway }] },
        Options: {
          ...options,
          ...this.#ownOptions,
          'com.docker.network.bridge.enable_icc': 'false',
        },
        Labels: { 'mesh.cluster': this.#owner.cluster, 'mesh.node': this.#owner.node },
      }),
    )
    log.info({ network: this.name, subnet }, 'created the task network')
  }

  async #load(): Promise<void> {
    try {
      const bytes = await this.#deps.disk.read(this.#statePath)
      if (bytes === null) return
      const state = stateSchema.parse(JSON.parse(Buffer.from(bytes).toString()))
      this.#subnet = state.subnet
      this.#allocator = new AddressAllocator(state)
    } catch (error) {
      this.#deps.log.warn({ path: this.#statePath, error }, 'cannot read the saved task addresses')
    }
  }

  /**
   * Writes the subnet and the allocated addresses to disk. A failure is only logged, so that a full
   * disk does not stop tasks.
   */
  async #save(): Promise<void> {
    const { disk, log } = this.#deps
    const state = JSON.stringify({ subnet: this.#subnet, ...this.#allocator.saved })
    await disk.replace(this.#statePath, Buffer.from(state)).catch((error: unknown) => {
      log.warn({ path: this.#statePath, error }, 'cannot save the task addresses')
    })
  }
}

/** Returns what a new bridge must not cover: the host's networks, routes and name servers. */
async function hostNetworks(): Promise<string[]> {
  const interfaces = Object.values(networkInterfaces()).flatMap((addresses) => addresses ?? [])
  const routes = (await readHostRoutes()).map(({ destination }) => destination)
  const addresses = interfaces.flatMap(({ cidr }) => cidr ?? [])
  return [...addresses, ...routes, ...(await readPolicyRoutes()), ...getServers()]
}
