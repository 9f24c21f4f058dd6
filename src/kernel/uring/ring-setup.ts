import { KernelError, type Calls } from '../syscalls.ts'
import { CompletionQueue } from './completion-queue.ts'
import { empty, map, mapAnonymous, sharedPopulated, type Mapping } from '../mapping.ts'

const setupNumber = 425
export const submissions = 4096
export const completions = 16_384
/**
 * CQSIZE, SUBMIT_ALL, COOP_TASKRUN, SINGLE_ISSUER; the last, NO_SQARRAY, is of 6.6. DEFER_TASKRUN
 * would leave a thread that sleeps in Node's loop asleep: newer kernels ring its eventfd 15 ms late.
 */
const setupFlags = (1 << 3) | (1 << 7) | (1 << 8) | (1 << 12)
const noSubmissionArray = 1 << 16
const invalid = 22
const submissionRingOffset = 0n
const entriesOffset = 0x1000_0000n

/** A ring's memory, shared with the kernel, and where in it things lie, counted in words. */
export interface RingMemory {
  readonly fd: number
  readonly words: Int32Array
  readonly entries: Int32Array
  readonly tailAt: number
  readonly flagsAt: number
  readonly done: CompletionQueue
  readonly doneFlagsAt: number
  readonly mappings: readonly Mapping[]
}

export function setUpRing(calls: Calls): RingMemory {
  const { fd, params } = setUp(calls)
  calls.estate?.opened(fd)
  const at = (index: number): number => params[index] ?? 0
  const [entryCount, completionCount] = [at(0), at(1)]
  const own = 10
  const done = 20
  const hasArray = (at(2) & noSubmissionArray) === 0
  // The array lies behind the completions.
  const arrayEnd = hasArray ? at(own + 6) + entryCount * 4 : 0
  const length = Math.max(at(done + 5) + completionCount * 16, arrayEnd)
  const shared = { flags: sharedPopulated, fd }
  const ring = map(calls, { ...shared, length, offset: submissionRingOffset })
  const entries = map(calls, { ...shared, length: entryCount * 64, offset: entriesOffset })
  const words = new Int32Array(ring.buffer, 0, length >> 2)
  if (hasArray) {
    const array = at(own + 6) >> 2
    for (let each = 0; each < entryCount; each++) words[array + each] = each
  }
  const places = {
    doneHeadAt: at(done) >> 2,
    doneTailAt: at(done + 1) >> 2,
    doneMask: completionCount - 1,
    doneAt: at(done + 5) >> 2,
    headAt: at(own) >> 2,
    tailAt: at(own + 1) >> 2,
  }
  const mapped = { queues: ring.address, entries: entries.address }
  const taken = calls.estate?.ringAt(fd, mapped, places) ?? new Int32Array(1)
  return {
    fd,
    words,
    entries: new Int32Array(entries.buffer),
    tailAt: places.tailAt,
    flagsAt: at(own + 4) >> 2,
    done: new CompletionQueue(words, places, taken),
    doneFlagsAt: at(done + 6) >> 2,
    mappings: [ring, entries],
  }
}

/** The kernel keeps a closed ring, too, while somebody sees its memory. */
export function giveBack(calls: Calls, { mappings }: RingMemory): void {
  for (const each of mappings) empty(calls, each)
}

/** The kernel before 6.6 does not know the newest flag; before 6.1, not the others. */
function setUp(calls: Calls): { readonly fd: number; readonly params: Int32Array } {
  const room = mapAnonymous(calls, 4096)
  const params = new Int32Array(room.buffer, 0, 30)
  for (const flags of [setupFlags | noSubmissionArray, setupFlags]) {
    params.fill(0)
    params[1] = completions
    params[2] = flags
    const fd = calls.setup(setupNumber, submissions, room.address)
    if (fd >= 0) return { fd, params }
    if (calls.errno() !== invalid) break
  }
  throw new KernelError('io_uring_setup', calls.errno())
}
