import { nativeSockets } from '#platform/io/node/node-socket.ts'
import type { InheritedAddress } from '#wire/ingress-handover.ts'
import { bindKey, type BindAddress } from '../listener/bind-address.ts'

/**
 * The sockets of the ingress that this process replaces. It copies their descriptors, so both
 * processes accept from the same queues until the old one stops. A new socket beside the old one
 * would not do: closing a listener resets the clients in its queue, also with SO_REUSEPORT.
 */
export class InheritedSockets {
  readonly #addresses = new Map<string, InheritedAddress>()
  readonly #unclaimed = new Set<string>()

  /** Replaces the addresses. Of several entries for one, the first with descriptors counts. */
  set(addresses: readonly InheritedAddress[]): void {
    this.#addresses.clear()
    this.#unclaimed.clear()
    for (const address of addresses) {
      const key = bindKey(address)
      if (!this.#addresses.get(key)?.fds.length) this.#addresses.set(key, address)
      this.#unclaimed.add(key)
    }
  }

  /** Whether the predecessor holds `address`, so that a probe would fail. It is true only once. */
  claim(address: BindAddress): boolean {
    return this.#unclaimed.delete(bindKey(address))
  }

  /**
   * Returns a new descriptor for the socket that the predecessor's worker `index` has at `address`.
   * Null if there is none, or if the kernel does not allow the copy.
   */
  take(address: BindAddress, index = 0): number | null {
    const inherited = this.#addresses.get(bindKey(address))
    const fd = inherited?.fds[index]
    if (inherited === undefined || fd === undefined) return null
    return nativeSockets()?.duplicateFromProcess(inherited.pid, fd, address) ?? null
  }
}
