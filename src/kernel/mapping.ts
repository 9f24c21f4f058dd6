import { KernelError, type Calls } from './syscalls.ts'

const readWrite = 3
const privateAnonymous = 0x22
const fixed = 0x10
export const sharedPopulated = 0x8001

/** Memory of the kernel's making: it never moves, and no garbage collection knows of it. */
export interface Mapping {
  readonly address: bigint
  readonly buffer: ArrayBuffer
}

export function mapAnonymous(calls: Calls, length: number): Mapping {
  return map(calls, { length, flags: privateAnonymous, fd: -1, offset: 0n })
}

export function map(
  calls: Calls,
  of: {
    readonly length: number
    readonly flags: number
    readonly fd: number
    readonly offset: bigint
  },
): Mapping {
  const { length, flags, fd, offset } = of
  const address = calls.mmap(0n, BigInt(length), readWrite, flags, fd, offset)
  if (BigInt.asIntN(64, address) === -1n) throw new KernelError('mmap', calls.errno())
  calls.estate?.mapped(address, length)
  return { address, buffer: calls.view(address, length) }
}

/** As the kernel and C read it: two words, the lower one first. */
export function writePointer(words: Int32Array, at: number, address: number): void {
  words[at] = address | 0
  words[at + 1] = Math.floor(address / 2 ** 32)
}

/** What lies there is let go of; the addresses stay, for whoever still looks at them. */
export function empty(calls: Calls, { address, buffer }: Mapping): void {
  const flags = privateAnonymous | fixed
  calls.mmap(address, BigInt(buffer.byteLength), readWrite, flags, -1, 0n)
}
