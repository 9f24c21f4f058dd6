// How much a node can hold, and which sources are refused as it fills. All functions are pure.
import { loopLimits } from '#platform/io/loop.ts'
import type { CapacityBound } from '#wire/ingress-series.ts'

/** What the clients of all ports may take. A unit is a socket, or a request in progress. */
export interface IngressCapacity {
  /** The units that the whole process may hold. */
  readonly units: number
  /** The units that each worker thread may hold. */
  readonly threadUnits: number
  readonly bound: CapacityBound
  /** The memory for the large request heads of the process, unless `max-header-memory` is set. */
  readonly headBytes: number
  /** The bytes by which all HTTP/2 receive windows may grow, and that waiting clients may have sent. */
  readonly windowBytes: number
}

/**
 * The memory that is budgeted for one unit of capacity. A connection with TLS, or a request with
 * its buffers, takes about half of this.
 */
const bytesPerUnit = 32 * 1024
const maxHeadBytes = 128 * 1024 * 1024
const maxWindowBytes = 128 * 1024 * 1024
/** The part of a thread's connection table that stays free for tunnels and overlay lanes. */
const threadReserve = 4096

/**
 * Derives the capacity from the limits of the process. The descriptors that it leaves are the
 * reserve for listeners, tunnels, DNS and the control socket.
 */
export function capacityOf(machine: {
  readonly descriptors: number
  readonly memoryBytes: number
  readonly threads: number
}): IngressCapacity {
  const { memoryBytes, threads } = machine
  const descriptors = Math.min(machine.descriptors, 2 ** 30)
  const reserve = Math.min(Math.max(128 + 16 * threads, descriptors / 32), descriptors / 2)
  const threadUnits = loopLimits.maxConnections - threadReserve
  const byDescriptors = Math.floor(descriptors - reserve)
  const byMemory = Math.floor(memoryBytes / bytesPerUnit)
  const units = Math.min(byDescriptors, byMemory, threads * threadUnits)

  let bound: CapacityBound = 'threads'
  if (units === byDescriptors) bound = 'descriptors'
  else if (units === byMemory) bound = 'memory'

  return {
    units,
    threadUnits,
    bound,
    headBytes: Math.min(maxHeadBytes, Math.floor(memoryBytes / 16)),
    windowBytes: Math.min(maxWindowBytes, Math.floor(memoryBytes / 32)),
  }
}

/** Returns the number of units at the end of a capacity within which the node is near its limit. */
export const marginOf = (units: number): number =>
  Math.ceil(Math.min(0.3 * units, Math.max(2048, units / 16)))

/**
 * Returns how many clients may wait for a task of one service. Each has a connection and a request, so
 * together they take at most a quarter of the capacity.
 */
export const maxPendingOf = ({ units }: IngressCapacity): number =>
  Math.min(4096, Math.ceil(units / 8))

/** The part of the margin that is still free when each measure begins. */
export const onsets = {
  /** Heavy sources get no new connection. */
  connections: 1,
  /**
   * Heavy sources get no new request either. This begins later, so that their connections stay
   * usable.
   */
  requests: 2 / 3,
  /** The idle connections of heavy sources are closed, and so are idle connections to tasks. */
  shedding: 1 / 2,
  /** The node that has opened the most streams to this one gets no more. */
  heavyPeers: 1 / 3,
  /** An IPv6 /48 that holds half of all units gets no more. */
  prefixes: 1 / 6,
  /** An upstream that holds a quarter of all units gets no more. */
  upstreams: 1 / 12,
  /** Nodes with few streams are refused last, when they have used a part of the reserve. */
  peers: -1 / 4,
  /** So are calls between services, while they hold at most half of the capacity. */
  internal: -1 / 4,
} as const

/**
 * Whether a holder has more than its share of a resource. The share falls with the square of the
 * headroom, so the heaviest holder is refused first, and what it leaves serves many light ones.
 *
 * @param used - By all holders together.
 * @param headroom - 1 where refusals begin, and 0 when nothing is left.
 */
export const exceedsShare = (held: number, used: number, headroom: number): boolean =>
  headroom < 0 || (headroom < 1 && held > used * headroom * headroom)

/** The part of the memory for heads that is still free when refusals begin. */
export const headOnsets = {
  heads: 1 / 4,
  /**
   * The onset for incomplete HTTP/2 header blocks. It is later, because refusing a block ends its
   * whole connection.
   */
  blocks: 1 / 8,
} as const

/** A head of up to this size fits the pooled buffers, so its request's unit covers it. */
const smallHeadBytes = 4096

/** Returns the KiB that a head counts as. It is held twice: as it arrived, and as it is sent. */
export const headCostKib = (headBytes: number): number =>
  headBytes <= smallHeadBytes ? 0 : Math.ceil((headBytes - smallHeadBytes) / 512)
