// Decides which connections belong to an entry point with an address. The address that a client has dialled is not
// enough: Linux accepts a packet for any of its addresses on any interface (RFC 1122 §3.3.4.2), so a
// neighbour on the public network can send one for the address of a VPN.
import type { Clock } from '#mesh/base/clock.ts'
import { isInRanges, type IpRange } from '#mesh/base/ip-address.ts'
import { orNull } from '#mesh/base/mesh-error.ts'
import { isAliasTarget, selectAddresses } from '#model/edge/listen.ts'
import { admittedRangesOf } from '#model/edge/private-entry-points.ts'
import {
  linkIndexOf,
  linkNameOf,
  listAddresses,
  type LinkAddress,
} from '#platform/kernel/interfaces.ts'

/** Returns the addresses that an address, a subnet or an interface selects on this machine. */
export type AddressSelector = (item: string) => readonly LinkAddress[]

/** Returns a selector that reads the machine's addresses once, at its first use. It selects none if that fails. */
export function currentAddresses(): AddressSelector {
  let all: readonly LinkAddress[] | undefined
  const selected = new Map<string, readonly LinkAddress[]>()
  const select: AddressSelector = (item) => {
    all ??= orNull(listAddresses) ?? []
    return selectAddresses(item, all, (name) => orNull(() => linkIndexOf(name)))
  }
  return (item) => selected.getOrInsertComputed(item, select)
}

/** The interfaces over which the node's own programs and containers connect. */
const ownInterface = /^(?:lo|docker0|docker_gwbridge|br-[\da-f]{12}|mb-.+)$/

/** Whether a connection that has arrived on this interface comes from the node itself. */
export const isOwnLink = (link: number): boolean =>
  ownInterface.test(orNull(() => linkNameOf(link)) ?? '')

/** How long a worker relies on the addresses that it has read. A VPN gets a new interface at each start. */
const maxAgeMs = 250

/** A worker's view of the addresses of the entry points, and of the clients that private ones admit. It reads nothing unless it is asked. */
export class PrivateAddresses {
  readonly #clock: Clock
  #select = currentAddresses()
  #readAtMs = -Infinity
  /** The ranges that each `listen` admits, as of `#readAtMs`. */
  readonly #ranges = new Map<readonly string[], readonly IpRange[]>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Makes the next question read the addresses again. */
  expire(): void {
    this.#readAtMs = -Infinity
  }

  /** Whether `host` is among the addresses that `listen` selects. */
  has(listen: readonly string[], host: string): boolean {
    return this.#addressesOf(listen).some(({ address }) => address === host)
  }

  /**
   * Whether a connection to `host` has arrived on an interface that has one of the selected addresses, or
   * from the node itself. The rules of the aliases guard their own addresses.
   *
   * @param link - The index of the interface on which it has arrived. Null if that is not known.
   */
  admitsLink(listen: readonly string[], host: string, link: number | null): boolean {
    if (isAliasTarget(host)) return true
    if (link === null) return false
    if (this.#addressesOf(listen).some((it) => it.link === link)) return true
    return isOwnLink(link)
  }

  /** Whether a private entry point admits a client with this address. */
  admitsClient(listen: readonly string[], client: string): boolean {
    this.#refresh()
    return isInRanges(client, this.#ranges.getOrInsertComputed(listen, this.#readRanges))
  }

  readonly #readRanges = (listen: readonly string[]): IpRange[] => {
    const links = new Set(listen.flatMap((item) => this.#select(item)).map(({ link }) => link))
    const ofInterfaces = this.#select('::/0').filter(({ link }) => links.has(link))
    return admittedRangesOf(listen, ofInterfaces)
  }

  #addressesOf(listen: readonly string[]): LinkAddress[] {
    this.#refresh()
    return listen.flatMap((item) => this.#select(item))
  }

  #refresh(): void {
    const nowMs = this.#clock.monotonicMs()
    if (nowMs - this.#readAtMs <= maxAgeMs) return
    this.#select = currentAddresses()
    this.#ranges.clear()
    this.#readAtMs = nowMs
  }
}
