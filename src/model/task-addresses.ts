// Address management for the node-local task bridge: the choice of its subnet, and task addresses.
import {
  isDefaultRoute,
  blockContains,
  blocksOverlap,
  formatIpv4,
  formatIpv4Block,
  parseIpv4Blocks,
  type Ipv4Block,
} from '#mesh/base/ipv4.ts'

/** Docker's default pools for bridge networks, without the 172.17.0.0/16 of `docker0`. */
const defaultPools = ['172.18.0.0/15', '172.20.0.0/14', '172.24.0.0/13', '192.168.0.0/16']
/**
 * The address pool for the task bridge when the other pools are full. It is reserved for
 * benchmarks, so it is not routed (RFC 2544).
 */
const fallbackPool = '198.18.0.0/15'
const maxSubnetSize = 4096
const minSubnetSize = 64
/** The engine assigns addresses only from the first of this many parts of the subnet. */
const subnetParts = 16

/**
 * How long a free address stays unused. It covers the time until the task's record and the route
 * table have dropped the address, which is a few seconds.
 */
export const quarantineMs = 120_000

/** What limits the choice of the bridge's subnet. */
export interface SubnetConstraints {
  /** The engine's `default-address-pools` as CIDR; empty if it has Docker's defaults. */
  readonly pools: readonly string[]
  /** Networks and addresses in use. Entries that are not IPv4 are ignored. */
  readonly taken: readonly string[]
  /** The bridge's subnet before it was removed. */
  readonly previous: string | null
}

/**
 * Chooses the subnet of the bridge: the previous one if it is free and still in a pool, or else the
 * lowest free /20 of the pools. In a small pool it takes a quarter at most.
 *
 * @returns The subnet as CIDR, or null if everything is taken.
 */
export function chooseSubnet({ pools, taken, previous }: SubnetConstraints): string | null {
  const used = parseIpv4Blocks(taken).filter((block) => !isDefaultRoute(block))
  const isFree = (block: Ipv4Block): boolean => !used.some((other) => blocksOverlap(block, other))
  const configured = parseIpv4Blocks(pools.length > 0 ? pools : defaultPools)
  const isInPool = ({ first, size }: Ipv4Block): boolean =>
    configured.some((pool) => size <= pool.size && blockContains(pool, first))

  const [former] = parseIpv4Blocks([previous ?? ''])
  if (former !== undefined && isInPool(former) && isFree(former)) return previous

  for (const pool of [...configured, ...parseIpv4Blocks([fallbackPool])]) {
    for (let size = Math.min(maxSubnetSize, pool.size / 4); size >= minSubnetSize; size /= 2) {
      for (let first = pool.first; first < pool.first + pool.size; first += size) {
        if (isFree({ first, size })) return formatIpv4Block({ first, size })
      }
    }
  }
  return null
}

/**
 * Returns the part of a subnet that is left to the engine: the gateway, and containers that an
 * operator attaches. These can therefore never get the address of a task.
 */
export function engineRange(subnet: string): { gateway: string; range: string } {
  const [{ first, size } = { first: 0, size: 0 }] = parseIpv4Blocks([subnet])
  const range = formatIpv4Block({ first, size: size / subnetParts })
  return { gateway: formatIpv4(first + 1), range }
}

/**
 * Returns the gateway of an entry in a bridge network's `IPAM.Config`, or '' if it is not known. The engine may
 * omit a gateway that it has chosen itself: the first address of the range that is not the subnet's own address.
 * See `test/findings/docker-subnet-lists-no-gateway.sh`.
 */
export function bridgeGatewayOf(
  config: Readonly<Partial<Record<'Subnet' | 'IPRange' | 'Gateway', string | undefined>>>,
): string {
  if (config.Gateway) return config.Gateway
  const [subnet, range] = parseIpv4Blocks([config.Subnet ?? '', config.IPRange ?? ''])
  return subnet === undefined ? '' : formatIpv4(Math.max(subnet.first + 1, range?.first ?? 0))
}

/** What an `AddressAllocator` must remember across a restart of the daemon. */
export interface SavedAddresses {
  /** The address that was allocated last. */
  readonly last: string | null
  /** Addresses in use or in quarantine. */
  readonly held: readonly string[]
}

/**
 * Allocates task addresses in rotation, and quarantines each after use.
 *
 * The ingress dials a task by address and keeps its route table while the daemon is down. If the
 * address went to another container meanwhile, a published port would expose that container.
 */
export class AddressAllocator {
  /** Address → the time since which no container has it, or null while one may have it. */
  readonly #held = new Map<string, number | null>()
  /** Addresses whose container is still being created, and so is missing from listings. */
  readonly #pending = new Set<string>()
  #last: string | null

  constructor({ last, held }: SavedAddresses = { last: null, held: [] }) {
    this.#last = last
    for (const address of held) this.#held.set(address, null)
  }

  get saved(): SavedAddresses {
    return { last: this.#last, held: [...this.#held.keys()] }
  }

  /**
   * Allocates the next free address after the last one. Call `markCreated` when the request to
   * create the container has finished.
   *
   * @returns The address, or null if all are in use or in quarantine.
   */
  allocate(subnet: string): string | null {
    const [block] = parseIpv4Blocks([subnet])
    if (block === undefined) return null
    const first = block.first + block.size / subnetParts
    const count = block.first + block.size - 1 - first
    const lastOffset = (parseIpv4Blocks([this.#last ?? ''])[0]?.first ?? -1) - first
    const start = lastOffset >= 0 && lastOffset < count ? lastOffset + 1 : 0
    for (let step = 0; step < count; step++) {
      const address = formatIpv4(first + ((start + step) % count))
      if (this.#held.has(address)) continue
      this.#held.set(address, null)
      this.#pending.add(address)
      this.#last = address
      return address
    }
    return null
  }

  /** Records that the create request succeeded or failed. From now on, listings decide. */
  markCreated(address: string): void {
    this.#pending.delete(address)
  }

  /**
   * Takes in a listing of the engine's containers: it starts the quarantine of the addresses that
   * are no longer in use, and frees the addresses whose quarantine is over.
   *
   * @param inUse - Addresses of the containers that run or have yet to start.
   * @param nowMs - Monotonic time.
   */
  observe(inUse: readonly string[], nowMs: number): void {
    const used = new Set([...inUse, ...this.#pending])
    for (const address of used) this.#held.set(address, null)
    for (const [address, freeSinceMs] of this.#held) {
      if (used.has(address)) continue
      if (freeSinceMs === null) this.#held.set(address, nowMs)
      else if (nowMs - freeSinceMs >= quarantineMs) this.#held.delete(address)
    }
  }
}
