// Finds the veth behind each container on a network with checked sources, and behind each orphan.
import pMap from 'p-map'
import { orNull } from '#mesh/base/mesh-error.ts'
import { bridgeDevice } from '#model/network.ts'
import { hostRemedies } from '#model/remedies.ts'
import type { NodeError } from '#model/node-errors.ts'
import { listBridgePortsOf } from '#platform/kernel/interfaces.ts'
import { inNetworkNamespace } from '#platform/kernel/network-namespace.ts'
import { readProcFile } from '#platform/kernel/syscalls.ts'
import type { NetworkTable } from '#wire/tables/network-table.ts'
import type { BridgeMember, EngineNetworks } from '../containers/engine-networks.ts'
import { orphansOf } from './orphan-rules.ts'
import { hasCheckedSources } from './source-rules.ts'

export interface VethBindingsDeps {
  readonly engine: EngineNetworks
  /** Whether the pid that the engine reports for a container means the same to this daemon. */
  readonly isOwnPid: (pid: number, containerId: string) => Promise<boolean>
}

const maxConcurrentLookups = 16

/**
 * Adds their veths to the members of bridges. It follows the peer index of a container's interface,
 * because a container can influence the bridge's own table. Each attachment is looked up once.
 */
export class VethBindings {
  /** Whether a lookup has failed, and should be repeated. */
  isPending = false
  readonly #deps: VethBindingsDeps
  /** The veths that were found, by the engine's id of the attachment. */
  #known = new Map<string, readonly string[]>()
  #canEnter = false
  /** Undefined before the first lookup. */
  #seesProcesses: boolean | undefined

  constructor(deps: VethBindingsDeps) {
    this.#deps = deps
  }

  /** Returns why allowed calls to guarded tasks would not pass on this node, with a remedy, or null. */
  findFault(canRewrite: boolean): NodeError | null {
    this.#canEnter ||= orNull(() => inNetworkNamespace(process.pid, () => true)) === true
    if (!this.#canEnter || this.#seesProcesses === false) {
      return {
        text: 'meshd cannot see the interfaces of containers',
        remedy: hostRemedies.seeContainers,
      }
    }
    if (canRewrite || Number(readProcFile('/proc/sys/net/bridge/bridge-nf-call-iptables')) === 1) {
      return null
    }
    return {
      text: 'bridged packets pass no filter in this user namespace',
      remedy: hostRemedies.filterBridges,
    }
  }

  /** Returns the members, with the veths of those whose rules need them. */
  async addTo(members: readonly BridgeMember[], table: NetworkTable): Promise<BridgeMember[]> {
    const checked = new Set(table.networks.filter(hasCheckedSources).map(({ id }) => id))
    const orphans = new Set(orphansOf(members, table))
    const wanted = members.filter((member) => checked.has(member.overlayId) || orphans.has(member))

    const found = new Map<string, readonly string[]>()
    const lookUp = async (member: BridgeMember): Promise<void> => {
      const veths = this.#known.get(member.endpointId) ?? (await this.#find(member).catch(() => []))
      if (veths.length > 0) found.set(member.endpointId, veths)
    }
    await pMap(wanted, lookUp, { concurrency: maxConcurrentLookups })
    this.#known = found
    this.isPending = found.size < wanted.length && this.#canEnter && this.#seesProcesses !== false

    return members.map((member) => ({ ...member, veths: found.get(member.endpointId) ?? [] }))
  }

  async #find({ containerId, overlayId }: BridgeMember): Promise<string[]> {
    const { engine, isOwnPid } = this.#deps
    const pid = await engine.pidOf(containerId)
    if (pid === null) return []
    if (this.#seesProcesses !== true && !(await isOwnPid(pid, containerId))) {
      // A container that has just ended shows nothing about this daemon.
      if ((await engine.pidOf(containerId)) === pid) this.#seesProcesses ??= false
      return []
    }
    this.#seesProcesses = true
    return listBridgePortsOf(pid, bridgeDevice(overlayId))
  }
}
