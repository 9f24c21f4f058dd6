// System calls by number. Unlike their wrappers in glibc they affect only the calling thread, and they
// do not depend on its version.

import { assert } from '#mesh/base/assert.ts'
import { lazyNative } from '../native.ts'
import { getSyscalls, KernelError } from '../syscalls.ts'

/**
 * The system call numbers on x86-64 and on arm64, from <asm/unistd.h>. Null: the call does not
 * exist there.
 */
const numbers = {
  add_key: [248, 217],
  bpf: [321, 280],
  capset: [126, 91],
  clone: [56, 220],
  clone3: [435, 435],
  fanotify_init: [300, 262],
  fcntl: [72, 25],
  fork: [57, null],
  fsconfig: [431, 431],
  fsmount: [432, 432],
  fsopen: [430, 430],
  fspick: [433, 433],
  io_uring_setup: [425, 425],
  ioctl: [16, 29],
  keyctl: [250, 219],
  kill: [62, 129],
  landlock_add_rule: [445, 445],
  landlock_create_ruleset: [444, 444],
  landlock_restrict_self: [446, 446],
  mknodat: [259, 33],
  mlock2: [325, 284],
  mount: [165, 40],
  mount_setattr: [442, 442],
  move_mount: [429, 429],
  mq_open: [240, 180],
  mq_unlink: [241, 181],
  msgctl: [71, 187],
  msgrcv: [70, 188],
  msgsnd: [69, 189],
  open_by_handle_at: [304, 265],
  open_tree: [428, 428],
  perf_event_open: [298, 241],
  personality: [135, 92],
  pidfd_getfd: [438, 438],
  pidfd_send_signal: [424, 424],
  pivot_root: [155, 41],
  prctl: [157, 167],
  prlimit64: [302, 261],
  process_vm_readv: [310, 270],
  process_vm_writev: [311, 271],
  ptrace: [101, 117],
  quotactl: [179, 60],
  quotactl_fd: [443, 443],
  request_key: [249, 218],
  seccomp: [317, 277],
  semctl: [66, 191],
  semop: [65, 193],
  semtimedop: [220, 192],
  setdomainname: [171, 162],
  setfsgid: [123, 152],
  setfsuid: [122, 151],
  setgroups: [116, 159],
  sethostname: [170, 161],
  setns: [308, 268],
  setresgid: [119, 149],
  setresuid: [117, 147],
  shmat: [30, 196],
  shmctl: [31, 195],
  socket: [41, 198],
  socketpair: [53, 199],
  swapoff: [168, 225],
  swapon: [167, 224],
  syslog: [103, 116],
  umount2: [166, 39],
  unshare: [272, 97],
  userfaultfd: [323, 282],
  vfork: [58, null],
} as const

export type SyscallName = keyof typeof numbers

/** The architectures whose numbers are known, as Node names them. */
export const syscallArchitectures: readonly string[] = ['x64', 'arm64']

/** Returns the number of a call, or null if the architecture does not have it. */
export const syscallNumber = (name: SyscallName, arch: string = process.arch): number | null =>
  numbers[name][syscallArchitectures.indexOf(arch)] ?? null

const getRaw = lazyNative((binder) => ({
  syscall: binder.bindFunctions('anySyscall').syscall,
  addressOf: (bytes: Uint8Array): bigint => binder.ffi.getRawPointer(bytes),
}))

/** Returns the address of bytes that the caller keeps alive, for a pointer within a struct. */
export function addressOf(bytes: Uint8Array): bigint {
  return getRaw()?.addressOf(bytes) ?? 0n
}

/**
 * Makes a system call. A string or a typed array is passed as a pointer.
 *
 * @throws KernelError if it fails.
 */
export function rawSyscall(
  name: SyscallName,
  ...args: readonly (number | bigint | string | ArrayBufferView)[]
): number {
  const raw = getRaw()
  const calls = getSyscalls()
  const number = syscallNumber(name)
  assert(raw !== null && calls !== null && number !== null, 'this machine has the system call')
  const values = args.map((arg) => (typeof arg === 'string' ? Buffer.from(`${arg}\0`) : arg))
  const [a = 0n, b = 0n, c = 0n, d = 0n, e = 0n] = values.map((value) =>
    typeof value === 'object'
      ? raw.addressOf(new Uint8Array(value.buffer, value.byteOffset, value.byteLength))
      : BigInt.asUintN(64, BigInt(value)),
  )
  const result = raw.syscall(BigInt(number), a, b, c, d, e)
  const errno = calls.errno()
  // Using `values` here keeps the memory alive during the call.
  assert(values.length <= 5, 'a call has at most five arguments')
  if (result < 0n) throw new KernelError(name, errno)
  return Number(result)
}

/** Returns the result of `action`, or null if the kernel refuses one of its calls. */
export function unlessRefused<T>(action: () => T): T | null {
  try {
    return action()
  } catch (error) {
    if (error instanceof KernelError) return null
    throw error
  }
}

const F_SETFD = 2

/**
 * Clears `FD_CLOEXEC`, which Node sets on every descriptor.
 *
 * @throws KernelError if the descriptor is not open.
 */
export function keepAcrossExec(fd: number): void {
  rawSyscall('fcntl', fd, F_SETFD, 0)
}
