// Which faults keep new tasks with overlay networks off this node. Pure.
import { dnsPort } from '#model/network.ts'
import type { NetworkStatus } from '#model/observed.ts'
import { hostRemedies, namedRemedy } from '#model/remedies.ts'
import type { NodeError } from '#model/node-errors.ts'
import type { OverlayNetwork } from '#wire/tables/network-table.ts'

/**
 * How long the setup of rules and devices must keep failing before the node reports a fault. The
 * kernel may reject a change once, for example while a bridge is being removed.
 */
const minKernelFaultMs = 7000
/** The longest error text, and the most usable networks, in the node's record. */
const maxErrorLength = 600
const maxUsableNetworks = 64

/** The error of a node on which another program has the DNS server's port. */
export const dnsPortTaken: NodeError = {
  text: `another program has port ${dnsPort}, which the DNS server needs`,
  remedy: namedRemedy('freePort', String(dnsPort)),
}

/** The fields of a node's record that say why it takes no tasks with overlay networks. */
type NetworkFault = Pick<NetworkStatus, 'networkError' | 'networkRemedy' | 'usableNetworks'>

/** Returns an error as fields of the node's record. */
export const networkErrorOf = ({ text, remedy }: NodeError): NetworkFault => ({
  networkError: text.slice(0, maxErrorLength),
  ...(remedy && { networkRemedy: remedy }),
})

/**
 * Tracks the faults that keep tasks with overlay networks off a node that otherwise supports them.
 *
 * A node that reports a fault gets no tasks, and so soon needs no network. That must not count as
 * a repair, so each fault ends only when the step that failed has succeeded.
 */
export class HostFaults {
  isDnsPortTaken = false
  #kernel: { readonly reason: string; readonly sinceMs: number } | null = null
  #isKernelFaultLasting = false
  #refused: { readonly network: OverlayNetwork; readonly error: NodeError } | null = null

  /** The network whose bridge to create again, to find out whether the engine is repaired. */
  get refusedNetwork(): OverlayNetwork | null {
    return this.#refused?.network ?? null
  }

  /**
   * Whether the setup of rules and devices has failed for a while. A bridge must then stay, so that
   * the failed step is tried again.
   */
  get hasKernelFault(): boolean {
    return this.#isKernelFaultLasting
  }

  /** Records an attempt to set up rules and devices. `reason` is null if it succeeded. */
  recordKernel(reason: string | null, nowMs: number): void {
    this.#kernel = reason === null ? null : (this.#kernel ?? { reason, sinceMs: nowMs })
    this.#isKernelFaultLasting = nowMs - (this.#kernel?.sinceMs ?? nowMs) >= minKernelFaultMs
  }

  /**
   * Records an attempt to create a bridge. `error` is null if it succeeded. Only a fault of the
   * engine's firewall concerns other networks too.
   */
  recordBridge(network: OverlayNetwork, error: NodeError | null): void {
    if (error !== null && /iptables/i.test(error.text)) this.#refused ??= { network, error }
    else if (error === null || network.id === this.#refused?.network.id) this.#refused = null
  }

  /**
   * Returns the current fault as fields of the node's record.
   *
   * @param bridged - The ids of the overlay networks that have a bridge.
   */
  status(bridged: readonly string[]): NetworkFault {
    if (this.isDnsPortTaken) return networkErrorOf(dnsPortTaken)
    if (this.#kernel !== null && this.#isKernelFaultLasting) {
      const text = `cannot set up rules and devices: ${this.#kernel.reason}`
      return networkErrorOf({ text, remedy: hostRemedies.checkKernel })
    }
    if (this.#refused === null) return {}
    const { text, remedy } = this.#refused.error
    return {
      ...networkErrorOf({ text: `the engine creates no bridge: ${text}`, remedy }),
      usableNetworks: bridged.toSorted().slice(0, maxUsableNetworks),
    }
  }
}
