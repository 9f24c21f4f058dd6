import { release } from 'node:os'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import {
  hasForeignSeccompFilter,
  KernelError,
  readProcFile,
  readThreadStatus,
} from '../syscalls.ts'
import { providedLargeSlabs, providedSmallSlabs } from './provided-buffer-ring.ts'
import { Ring } from './ring.ts'
import { noopIoEvents } from '../io-engine.ts'

/** The host settings that distinguish the reasons why io_uring is unavailable. */
export interface KernelInfo {
  /** The kernel release, such as `6.18.44-generic`. */
  readonly release: string
  /** The value of `kernel.io_uring_disabled`. Null before Linux 6.6, which added it. */
  readonly disabled: string | null
  /** The content of `/proc/thread-self/status`. */
  readonly status: string
}

const sysctlName = 'kernel.io_uring_disabled'
const minMajor = 6
const minMinor = 1
/** The bit of the capability that exempts a process from `io_uring_disabled=1`. */
const CAP_SYS_ADMIN = 21n
/** The bit of the capability that exempts a process from RLIMIT_MEMLOCK. */
const CAP_IPC_LOCK = 14n

/** Tests whether io_uring works here. Returns null if it does, or else the reason, for the log. */
export function probeRing(): string | null {
  if (process.platform !== 'linux') return 'io_uring requires Linux'
  try {
    return runSelfTest() ? null : 'the kernel creates a ring but does not complete its operations'
  } catch (error) {
    if (error instanceof KernelError) return describeRingError(error)
    return errorMessage(error)
  }
}

/** Describes a failure to set up a ring, with its likely cause on this host. */
export function describeRingError({ code, message }: KernelError): string {
  return `${explainRingError(code, readKernelInfo())} (${message})`
}

/** Submits two polls that fail at once and expects both CQEs in order. One could pass by chance. */
function runSelfTest(): boolean {
  const completed: number[] = []
  const onWritable = (slot: number): number => completed.push(slot)
  const ring = new Ring(
    { small: providedSmallSlabs, large: providedLargeSlabs },
    { ...noopIoEvents, onWritable },
  )
  for (const slot of [1, 2]) ring.pollConnected({ fd: -1, slot, generation: 0 })
  ring.runOnce()
  ring.close()
  return completed.join() === '1,2'
}

/** Returns the cause and remedy for an errno name. EPERM, EINVAL and ENOSYS each have several. */
export function explainRingError(code: string, { release, disabled, status }: KernelInfo): string {
  if (code === 'ENOSPC') {
    return 'failed workers have used up the spare rings of this confined ingress; send it SIGTERM to replace it'
  }
  if (code === 'EPERM' && disabled === '2') {
    return `the sysctl ${sysctlName} is 2, which disables io_uring; set it to 0`
  }
  if (code === 'EPERM' && disabled === '1' && !hasCapability(status, CAP_SYS_ADMIN)) {
    return `the sysctl ${sysctlName} is 1, which restricts io_uring to root; set it to 0`
  }
  if (code === 'ENOMEM' && !hasCapability(status, CAP_IPC_LOCK)) {
    return 'io_uring needs more memory than this user may lock; raise `ulimit -l` (LimitMEMLOCK in systemd)'
  }
  if (code !== 'EPERM' && isTooOld(release)) {
    return `Linux ${release} is too old; ${minMajor}.${minMinor} or newer is required`
  }
  if (hasForeignSeccompFilter(status) && ['EPERM', 'EINVAL', 'ENOSYS'].includes(code)) {
    return 'a seccomp filter forbids io_uring, as is usual in containers; allow io_uring_setup, io_uring_enter and io_uring_register in its profile'
  }
  return 'the kernel rejected the call'
}

function isTooOld(release: string): boolean {
  const [major = 0, minor = 0] = release.split('.', 2).map((part) => Number.parseInt(part, 10))
  return major < minMajor || (major === minMajor && minor < minMinor)
}

function hasCapability(status: string, bit: bigint): boolean {
  const [, capabilities = '0'] = /^CapEff:\s*([0-9a-f]+)$/m.exec(status) ?? []
  return ((BigInt(`0x${capabilities}`) >> bit) & 1n) === 1n
}

function readKernelInfo(): KernelInfo {
  return {
    release: release(),
    disabled: readProcFile(`/proc/sys/${sysctlName.replace('.', '/')}`)?.trim() ?? null,
    status: readThreadStatus(),
  }
}
