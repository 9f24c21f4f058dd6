import { descriptorLimit } from '../../io/descriptor-limit.ts'

const most = 8192

/**
 * How many flows to its node's tasks a worker may have at once. Each takes a descriptor, and anybody
 * begins one with a datagram: half of the descriptors are left to connections.
 */
export function flowLimit(workers: number, descriptors = descriptorLimit()): number {
  return Math.min(most, Math.floor(descriptors / 2 / workers))
}
