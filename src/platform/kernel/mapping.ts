import { KernelError, type Syscalls } from './syscalls.ts'

const PROT_READ_WRITE = 3
const MAP_PRIVATE_ANONYMOUS = 0x22
const MAP_FIXED = 0x10
/** `MAP_SHARED | MAP_POPULATE`, the flags for a ring's queues. */
export const MAP_SHARED_POPULATE = 0x8001

/** Memory from mmap(2). It never moves, and the garbage collector does not manage it. */
export interface Mapping {
  readonly address: bigint
  readonly buffer: ArrayBuffer
}

/**
 * Maps `length` zeroed bytes.
 *
 * @throws KernelError if `mmap` fails.
 */
export function mapAnonymous(calls: Syscalls, length: number): Mapping {
  return mapMemory(calls, { length, flags: MAP_PRIVATE_ANONYMOUS, fd: -1, offset: 0n })
}

/**
 * Creates a read-write mapping and records it with the thread's resource tracker.
 *
 * @throws KernelError if `mmap` fails.
 */
export function mapMemory(
  calls: Syscalls,
  options: {
    readonly length: number
    readonly flags: number
    readonly fd: number
    readonly offset: bigint
  },
): Mapping {
  const { length, flags, fd, offset } = options
  const address = calls.mmap(0n, BigInt(length), PROT_READ_WRITE, flags, fd, offset)
  if (BigInt.asIntN(64, address) === -1n) throw new KernelError('mmap', calls.errno())
  calls.tracker?.trackMapping(address, length)
  return { address, buffer: calls.view(address, length) }
}

/** Stores a 64-bit pointer in two 32-bit words, little-endian. */
export function writePointer(words: Int32Array, at: number, address: number): void {
  words[at] = address | 0
  words[at + 1] = Math.floor(address / 2 ** 32)
}

/**
 * Replaces a mapping by zeroed anonymous memory, which releases what it referred to. The range
 * stays mapped, so remaining views are safe to read.
 */
export function replaceWithAnonymous(calls: Syscalls, { address, buffer }: Mapping): void {
  const flags = MAP_PRIVATE_ANONYMOUS | MAP_FIXED
  calls.mmap(address, BigInt(buffer.byteLength), PROT_READ_WRITE, flags, -1, 0n)
}
