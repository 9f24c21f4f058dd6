import { release } from 'node:os'
import { KernelError } from '../syscalls.ts'
import { heldLarge, heldSmall } from './provided-buffer-ring.ts'
import { isFiltered, textOf, threadStatus } from '../proc.ts'
import { Ring } from './ring.ts'
import { unheard } from './ring-events.ts'

/** What a machine says of itself that tells one refusal from another. */
export interface RingFacts {
  /** `6.18.44-…` */
  readonly release: string
  /** Of `kernel.io_uring_disabled`; null before Linux 6.6, which has no such setting. */
  readonly disabled: string | null
  /** Of this thread, as in `/proc/thread-self/status`. */
  readonly status: string
}

const switchName = 'kernel.io_uring_disabled'
const [firstMajor, firstMinor] = [6, 1] as const
/** CAP_SYS_ADMIN: to whom has it, a switch at 1 means nothing. */
const adminBit = 21n
/** CAP_IPC_LOCK: whoever has it may lock all memory there is. */
const lockBit = 14n

/** Why there is no ring here, in words for the log. */
export function ringRefusal(): string | null {
  if (process.platform !== 'linux') return 'io_uring is a thing of Linux'
  try {
    return isServed() ? null : 'the kernel makes a ring, but does not do what it is asked'
  } catch (error) {
    if (error instanceof KernelError) return whyRefused(error)
    return error instanceof Error ? error.message : String(error)
  }
}

export function whyRefused({ code, message }: KernelError): string {
  return `${explain(code, facts())} (${message})`
}

/** Of two things that fail at once it tells in order: of one it would also by chance. */
function isServed(): boolean {
  const told: number[] = []
  const onWritable = (slot: number): number => told.push(slot)
  const ring = new Ring({ small: heldSmall, large: heldLarge }, { ...unheard, onWritable })
  for (const slot of [1, 2]) ring.whenConnected({ fd: -1, slot, generation: 0 })
  ring.turn()
  ring.close()
  return told.join() === '1,2'
}

/** The kernel answers EPERM, EINVAL or ENOSYS for more than one reason each: what to try differs. */
export function explain(code: string, { release, disabled, status }: RingFacts): string {
  if (code === 'EPERM' && disabled === '2') {
    return `the sysctl ${switchName} is 2, which forbids io_uring to all; 0 allows it`
  }
  if (code === 'EPERM' && disabled === '1' && !isCapable(status, adminBit)) {
    return `the sysctl ${switchName} is 1, which leaves io_uring to root; 0 allows it`
  }
  if (code === 'ENOMEM' && !isCapable(status, lockBit)) {
    return 'rings take more memory than this user may lock; raise `ulimit -l` (LimitMEMLOCK of systemd)'
  }
  if (code !== 'EPERM' && isOld(release)) {
    return `Linux ${release} is too old; ${firstMajor}.${firstMinor} or newer has what we need`
  }
  if (isFiltered(status) && ['EPERM', 'EINVAL', 'ENOSYS'].includes(code)) {
    return 'a seccomp filter forbids io_uring, as that of containers does; allow io_uring_setup, io_uring_enter and io_uring_register in its profile'
  }
  return 'the kernel refuses'
}

function isOld(release: string): boolean {
  const [major = 0, minor = 0] = release.split('.', 2).map((each) => Number.parseInt(each, 10))
  return major < firstMajor || (major === firstMajor && minor < firstMinor)
}

function isCapable(status: string, bit: bigint): boolean {
  const [, capabilities = '0'] = /^CapEff:\s*([0-9a-f]+)$/m.exec(status) ?? []
  return ((BigInt(`0x${capabilities}`) >> bit) & 1n) === 1n
}

function facts(): RingFacts {
  return {
    release: release(),
    disabled: textOf(`/proc/sys/${switchName.replace('.', '/')}`)?.trim() ?? null,
    status: threadStatus(),
  }
}
