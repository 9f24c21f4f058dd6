// Gives each node a block of an attachable network, from which its engine addresses stand-alone
// containers without a request to a manager.
import { formatIpv4Block, blocksOverlap, type Ipv4Block } from '#mesh/base/ipv4.ts'
import type { Network } from '#model/docker.ts'
import type { NodeView } from '#model/node.ts'
import { addressSpaceOf } from './address-space.ts'

const minRangeSize = 4
const preferredMinRangeSize = 16
const maxRangeSize = 256
/** A range takes this fraction of the free space, so that nodes that join later get one too. */
const freeSpaceDivisor = 16

/**
 * Adds a range for each node with an engine, and drops those of removed nodes. A range never moves,
 * because containers may have addresses in it. A node gets none if no block is free.
 *
 * @param isHeld - Whether a task or a service has the address.
 * @returns The same object if nothing changes.
 */
export function withNodeRanges(
  network: Network,
  nodes: readonly NodeView[],
  isHeld: (address: number) => boolean,
): Network {
  const { shared, reserved } = addressSpaceOf(network)
  if (shared === null || network.Spec.Ingress === true) return network

  const before = Object.entries(network.NodeRanges ?? {})
  const members = new Set<string>(nodes.map(({ id }) => id))
  const ranges = new Map(before.filter(([node]) => members.has(node)))
  const waiting = nodes.filter(({ id, runtime }) => runtime === 'docker' && !ranges.has(id))

  // The space of a removed node is given away in a later pass.
  const taken = [...reserved, ...addressSpaceOf(network).nodeRanges]
  const isFree = (block: Ipv4Block): boolean =>
    !taken.some((other) => blocksOverlap(other, block)) &&
    !Array.from({ length: block.size }, (_, at) => block.first + at).some(isHeld)

  let hasChanged = ranges.size < before.length
  for (const [at, { id }] of waiting.entries()) {
    const used = taken.filter((block) => blocksOverlap(block, shared))
    const free = used.reduce((rest, { size }) => rest - size, shared.size)
    const range = highestFree(shared, rangeSize(shared, free, waiting.length - at), isFree)
    if (range === null) break
    ranges.set(id, formatIpv4Block(range))
    taken.push(range)
    hasChanged = true
  }
  return hasChanged ? { ...network, NodeRanges: Object.fromEntries(ranges) } : network
}

/**
 * Returns the number of addresses in the next node's range, a power of two. A /20 starts with
 * ranges of 128 addresses and a /24 with 16. They shrink as the space fills.
 */
function rangeSize(shared: Ipv4Block, free: number, waitingNodes: number): number {
  const preferred = Math.max(
    free > shared.size / 4 ? preferredMinRangeSize : 0,
    free / freeSpaceDivisor,
  )
  const size = Math.min(preferred, maxRangeSize, free / (waitingNodes + 1))
  return 2 ** Math.floor(Math.log2(Math.max(minRangeSize, size)))
}

function highestFree(
  shared: Ipv4Block,
  wantedSize: number,
  isFree: (block: Ipv4Block) => boolean,
): Ipv4Block | null {
  for (let size = wantedSize; size >= minRangeSize; size /= 2) {
    for (let first = shared.first + shared.size - size; first >= shared.first; first -= size) {
      if (isFree({ first, size })) return { first, size }
    }
  }
  return null
}
