// Chooses the source address of a connection to a local task. Where it can, the ingress dials from
// the client's own address, which HAProxy calls transparent proxying and Envoy `original_src`.
import { blockContains, ipv4ToNumber, parseIpv4Blocks, type Ipv4Block } from '#mesh/base/ipv4.ts'
import type { TransparentSource } from '#platform/io/loop.ts'
import { transparentMark, type TransparentTargets } from '#wire/tables/route-table.ts'

/**
 * Addresses that a task never sends to its gateway: "this network", loopback, multicast, and the
 * reserved range with broadcast (RFC 6890).
 */
const unroutable = parseIpv4Blocks(['0.0.0.0/8', '127.0.0.0/8', '224.0.0.0/3'])

/**
 * The lowest port that a UDP flow shares with its client. While it is bound, no program of this host
 * can listen on that port, so a client may choose only among the ports that the kernel hands out anyway.
 */
const minSharedPort = 32_768

/** Adds a UDP client's own port to its address, so that a later flow looks the same to the task. */
export const withClientPort = (source: TransparentSource, port: number): TransparentSource =>
  port < minSharedPort ? source : { ...source, port }

/** Decides for one task which clients keep their address. */
export class SourcePolicy {
  readonly #ports: ReadonlySet<number>
  readonly #excluded: readonly Ipv4Block[]

  constructor({ ports, subnets }: TransparentTargets) {
    this.#ports = new Set(ports)
    // A task replies directly to an address in one of its subnets, so the ingress would not see it.
    this.#excluded = [...unroutable, ...parseIpv4Blocks(subnets)]
  }

  /**
   * Returns the client's address as the source to dial from, or undefined if the task must be
   * dialled from the address of its gateway.
   */
  sourceFor(targetPort: number, clientHost: string): TransparentSource | undefined {
    const address = this.#ports.has(targetPort) ? ipv4ToNumber(clientHost) : null
    if (address === null) return undefined
    for (const block of this.#excluded) if (blockContains(block, address)) return undefined
    return { address, mark: transparentMark }
  }
}
