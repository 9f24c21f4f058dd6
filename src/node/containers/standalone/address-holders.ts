// Finds the process and the veth device behind each container's address, for the ingress to check.
import type { ContainerInspectInfo } from 'dockerode'
import pMap from 'p-map'
import { orNull } from '#mesh/base/mesh-error.ts'
import {
  maxHolderLinks,
  type AddressHolder,
  type EdgeContainerRecord,
} from '#model/edge/container-record.ts'
import { currentBootId, isHolderPresent } from '#platform/kernel/address-holder.ts'
import { listVethsOf } from '#platform/kernel/interfaces.ts'
import type { DockerCalls } from '../docker/calls.ts'
import { networkAliasesOf, type NetworkAliases } from './container-listing.ts'

export interface AddressHoldersDeps {
  /** Whether the pid that the engine reports for a container means the same to this daemon. */
  readonly isOwnPid: (pid: number, containerId: string) => Promise<boolean>
  readonly listVeths?: typeof listVethsOf
}

type Records = ReadonlyMap<string, EdgeContainerRecord>

/**
 * What was found behind an address. `gone`: the container no longer has the address. `hidden`: this
 * daemon cannot see the engine's processes.
 */
type HolderLookup = AddressHolder | 'gone' | 'hidden'

const maxConcurrentLookups = 16
/** Timeout of an inspection. Short, because a container that hangs delays the records of all others. */
const inspectTimeoutMs = 5000

/** Adds an `AddressHolder` to records. A container is inspected again only when its holder has ended. */
export class AddressHolders {
  /** The aliases that the last inspection of each container has shown, by short id. */
  readonly aliases: Map<string, NetworkAliases> = new Map()
  readonly #calls: DockerCalls
  readonly #deps: AddressHoldersDeps
  #last: Records = new Map()
  #seesProcesses = false

  constructor(calls: DockerCalls, deps: AddressHoldersDeps) {
    this.#calls = calls
    this.#deps = deps
  }

  /**
   * Returns the records with their holders. A container loses its address if it no longer has it,
   * or if it cannot be inspected. In the second case `isComplete` is false.
   *
   * @throws MeshError if the engine has stopped responding.
   */
  async addTo(listed: Records): Promise<{ records: Records; isComplete: boolean }> {
    const records = new Map(listed)
    let isComplete = true
    const lookUp = async ([id, { address, ...rest }]: [
      string,
      EdgeContainerRecord,
    ]): Promise<void> => {
      if (address === undefined) return
      const holder =
        this.#known(id, address) ??
        (await this.#find(id, address, rest.isOnHostNetwork).catch(() => null))
      if (holder === null || holder === 'gone') records.set(id, { ...rest, isReady: false })
      else if (holder !== 'hidden') records.set(id, { ...rest, address, holder })
      if (holder !== null) return

      // Only an engine that responds shows that the fault is this container's.
      isComplete = false
      await this.#calls.listNetworks()
    }
    await pMap(listed, lookUp, { concurrency: maxConcurrentLookups })

    this.#last = records
    for (const id of this.aliases.keys()) if (!records.has(id)) this.aliases.delete(id)
    return { records, isComplete }
  }

  #known(id: string, address: string): AddressHolder | undefined {
    const last = this.#last.get(id)
    const holder = last?.address === address ? last.holder : undefined
    return holder && isHolderPresent(holder) ? holder : undefined
  }

  async #find(id: string, address: string, isOnHostNetwork = false): Promise<HolderLookup> {
    const { isOwnPid, listVeths = listVethsOf } = this.#deps
    const info = await this.#inspect(id)
    if (!info?.State.Pid) return 'gone'
    this.aliases.set(id, networkAliasesOf(info))
    const pid = info.State.Pid
    if (!this.#seesProcesses && (await isOwnPid(pid, info.Id))) this.#seesProcesses = true
    if (!this.#seesProcesses || currentBootId === null) return 'hidden'

    const holder = { bootId: currentBootId, pid, links: [] }
    if (isOnHostNetwork) return holder
    const veths = orNull(() => listVeths(pid))
    const veth = veths?.find(({ addresses }) => addresses.includes(address))
    if (veth !== undefined) return { ...holder, links: [veth.hostName] }

    // A container that shares the network of another is left without links when the other restarts.
    const [, owner] = /^container:(.+)$/.exec(info.HostConfig.NetworkMode ?? '') ?? []
    if (owner !== undefined && veths?.length === 0) return 'gone'

    // Either the listing is out of date, or the container has taken the address off its link, as
    // gVisor does. If the engine confirms the address now, one of the links that were read leads to it.
    const networks = (await this.#inspect(owner ?? id))?.NetworkSettings.Networks ?? {}
    if (!Object.values(networks).some(({ IPAddress }) => IPAddress === address)) return 'gone'
    const links = (veths ?? []).slice(0, maxHolderLinks).map(({ hostName }) => hostName)
    return { ...holder, links }
  }

  #inspect(id: string): Promise<ContainerInspectInfo | null> {
    return this.#calls.inspectContainer(id, inspectTimeoutMs)
  }
}
