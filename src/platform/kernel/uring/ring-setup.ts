import { ownConfinement } from '../confinement.ts'
import { KernelError, type Syscalls } from '../syscalls.ts'
import { CompletionQueue } from './completion-queue.ts'
import {
  replaceWithAnonymous,
  mapMemory,
  mapAnonymous,
  MAP_SHARED_POPULATE,
  type Mapping,
} from '../mapping.ts'
import { SYS_io_uring_register, SYS_io_uring_setup } from './opcodes.ts'

/** The size of the submission queue. */
export const sqEntries = 4096
/** The size of the completion queue. */
export const cqEntries = 16_384
/**
 * The flags with which a ring is created: `IORING_SETUP_` CQSIZE, SUBMIT_ALL, COOP_TASKRUN and
 * SINGLE_ISSUER. DEFER_TASKRUN is not used: with it, newer kernels signal the eventfd 15 ms late
 * while the thread sleeps in Node's event loop.
 */
const setupFlags = (1 << 3) | (1 << 7) | (1 << 8) | (1 << 12)
const IORING_SETUP_NO_SQARRAY = 1 << 16
const IORING_REGISTER_ENABLE_RINGS = 12
const EINVAL = 22
/**
 * The errno that is reported when the prepared rings are used up. `io_uring_setup` never returns
 * it.
 */
const ENOSPC = 28
const IORING_OFF_SQ_RING = 0n
const IORING_OFF_SQES = 0x1000_0000n

/** The memory that a ring shares with the kernel. The numbers are offsets into `words`. */
export interface RingMemory {
  readonly fd: number
  readonly words: Int32Array
  readonly sqes: Int32Array
  readonly sqTail: number
  readonly sqFlags: number
  readonly cq: CompletionQueue
  readonly cqFlags: number
  readonly mappings: readonly Mapping[]
}

/** A ring's descriptor, and the words of its `struct io_uring_params`. */
interface CreatedRing {
  readonly fd: number
  readonly params: ArrayLike<number> & Iterable<number>
}

/**
 * Obtains an io_uring instance and maps its queues. See io_uring_setup(2).
 *
 * @throws KernelError if `io_uring_setup` or `mmap` fails.
 */
export function setUpRing(calls: Syscalls): RingMemory {
  const { fd, params } = obtainRing(calls)
  calls.tracker?.trackFd(fd)
  const param = (index: number): number => params[index] ?? 0
  const entryCount = param(0)
  const completionCount = param(1)

  // Word offsets of `sq_off` and `cq_off` in `struct io_uring_params`.
  const sqOff = 10
  const cqOff = 20
  const hasArray = (param(2) & IORING_SETUP_NO_SQARRAY) === 0
  // The SQ index array follows the CQEs.
  const arrayEnd = hasArray ? param(sqOff + 6) + entryCount * 4 : 0
  const length = Math.max(param(cqOff + 5) + completionCount * 16, arrayEnd)

  const shared = { flags: MAP_SHARED_POPULATE, fd }
  const ring = mapMemory(calls, { ...shared, length, offset: IORING_OFF_SQ_RING })
  const sqes = mapMemory(calls, { ...shared, length: entryCount * 64, offset: IORING_OFF_SQES })
  const words = new Int32Array(ring.buffer, 0, length >> 2)
  if (hasArray) {
    const array = param(sqOff + 6) >> 2
    for (let index = 0; index < entryCount; index++) words[array + index] = index
  }

  const offsets = {
    cqHead: param(cqOff) >> 2,
    cqTail: param(cqOff + 1) >> 2,
    cqMask: completionCount - 1,
    cqes: param(cqOff + 5) >> 2,
    sqHead: param(sqOff) >> 2,
    sqTail: param(sqOff + 1) >> 2,
  }
  const mapped = { queues: ring.address, sqes: sqes.address }
  const cqHead = calls.tracker?.trackRing(fd, mapped, offsets) ?? new Int32Array(1)

  return {
    fd,
    words,
    sqes: new Int32Array(sqes.buffer),
    sqTail: offsets.sqTail,
    sqFlags: param(sqOff + 4) >> 2,
    cq: new CompletionQueue(words, offsets, cqHead),
    cqFlags: param(cqOff + 6) >> 2,
    mappings: [ring, sqes],
  }
}

/** Drops the ring's mappings. The kernel keeps even a closed ring alive while it is mapped. */
export function releaseRingMemory(calls: Syscalls, { mappings }: RingMemory): void {
  for (const mapping of mappings) replaceWithAnonymous(calls, mapping)
}

/** Creates a ring or, in a confined process, takes one that the launcher has prepared. */
function obtainRing(calls: Syscalls): CreatedRing {
  const prepared = ownConfinement()?.rings
  if (prepared === undefined) {
    const ring = createRing(calls)
    if (ring === null) throw new KernelError('io_uring_setup', calls.errno())
    return ring
  }
  // Enabling succeeds once for each ring, and never for a socket that has reused its number. So the
  // threads need no record of the rings that are taken.
  const fd = prepared.fds.find(
    (each) =>
      calls.register(SYS_io_uring_register, each, IORING_REGISTER_ENABLE_RINGS, 0n, 0) === 0,
  )
  if (fd === undefined) throw new KernelError('io_uring_setup', prepared.errno ?? ENOSPC)
  return { fd, params: prepared.params }
}

/**
 * Calls io_uring_setup(2), and returns null if that fails. It retries without NO_SQARRAY, which needs
 * Linux 6.6. The other flags are available in 6.1.
 */
export function createRing(calls: Syscalls, furtherFlags = 0): CreatedRing | null {
  const scratch = mapAnonymous(calls, 4096)
  const params = new Int32Array(scratch.buffer, 0, 30)
  for (const flags of [setupFlags | IORING_SETUP_NO_SQARRAY, setupFlags]) {
    params.fill(0)
    params[1] = cqEntries
    params[2] = flags | furtherFlags
    const fd = calls.setup(SYS_io_uring_setup, sqEntries, scratch.address)
    if (fd >= 0) return { fd, params }
    if (calls.errno() !== EINVAL) break
  }
  return null
}
