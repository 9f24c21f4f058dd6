import { isInRanges, parseIpRange, type IpRange } from '../../../mesh/base/ip-address.ts'
import { MeshError } from '../../../mesh/base/mesh-error.ts'

/** The proxies of a `trust` label: addresses and networks (`10.0.0.7`, `10.0.0.0/8`, `fd00::/8`). */
export class TrustedProxies {
  readonly #ranges: readonly IpRange[]

  /** @throws MeshError `ingress/invalid-trust` if an entry is neither an address nor a network. */
  constructor(networks: readonly string[]) {
    this.#ranges = networks.map((network) => {
      const range = parseIpRange(network)
      if (range === null) throw new MeshError({ code: 'ingress/invalid-trust', network })
      return range
    })
  }

  has(address: string): boolean {
    return this.#ranges.length > 0 && isInRanges(address, this.#ranges)
  }
}
