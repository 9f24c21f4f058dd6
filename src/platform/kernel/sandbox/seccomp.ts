// The seccomp filters of the ingress and of the programs that handle files, as described in seccomp(2).

import { addressOf, rawSyscall, syscallNumber, unlessRefused } from './raw-syscall.ts'
import type { SyscallName } from './raw-syscall.ts'

/**
 * One BPF instruction (`struct sock_filter`). A jump skips as many instructions as `ifTrue` or
 * `ifFalse` says.
 */
type Instruction = readonly [code: number, ifTrue: number, ifFalse: number, value: number]

const SECCOMP_SET_MODE_FILTER = 1
/**
 * Keeps a seccomp filter from changing the mitigation of speculative store bypass. Before Linux
 * 5.16, a filter otherwise turns on mitigations that slow down the whole process.
 */
const SECCOMP_FILTER_FLAG_SPEC_ALLOW = 4
/** The `AUDIT_ARCH_*` value by which seccomp names each of Node's architectures. */
const auditArchitectures: Readonly<Record<string, number>> = {
  x64: 0xc000_003e,
  arm64: 0xc000_00b7,
}
const X32_SYSCALL_BIT = 0x4000_0000
const EPERM = 1
const SIGHUP = 1
const ENOTTY = 25
const ENOSYS = 38
const AF_UNIX = 1
const AF_INET = 2
const AF_INET6 = 10
const AF_NETLINK = 16
const SOCK_STREAM = 1
const SOCK_DGRAM = 2
const SOCK_TYPE_MASK = 0xf
const IPPROTO_TCP = 6
const IPPROTO_UDP = 17
const NETLINK_ROUTE = 0
const CLONE_THREAD = 0x1_0000
/** The flags of clone(2) that create a namespace: every `CLONE_NEW*`. */
const namespaceFlags = 0x7e02_0000
const TIOCSTI = 0x5412
const TIOCLINUX = 0x541c

/**
 * The system calls that every filter denies. They reach into other processes, or open large parts
 * of the kernel without a capability.
 */
const deniedCalls: readonly SyscallName[] = [
  'add_key',
  'bpf',
  'keyctl',
  'mount',
  'perf_event_open',
  'personality',
  'pidfd_getfd',
  'process_vm_readv',
  'process_vm_writev',
  'ptrace',
  'request_key',
  'setns',
  'unshare',
  'userfaultfd',
]

/**
 * Further system calls that are denied to programs that handle files. With them, root could act on
 * the whole machine, given the capabilities for files and CAP_SYS_ADMIN.
 */
const administrativeCalls: readonly SyscallName[] = [
  ...(['fsconfig', 'fsmount', 'fsopen', 'fspick', 'mount_setattr', 'move_mount'] as const),
  ...(['open_tree', 'pivot_root', 'umount2', 'open_by_handle_at', 'fanotify_init'] as const),
  ...(['quotactl', 'quotactl_fd', 'swapoff', 'swapon', 'setdomainname', 'sethostname'] as const),
  ...(['mq_open', 'mq_unlink', 'msgctl', 'msgrcv', 'msgsnd', 'semctl', 'semop'] as const),
  ...(['semtimedop', 'shmat', 'shmctl', 'syslog', 'io_uring_setup'] as const),
]
/**
 * The lowest system call number that the filter for programs does not know, which is that of
 * `open_tree_attr`. Calls from here on fail with `ENOSYS`, and a program must do without them.
 */
const firstUnknownCall = 467
/**
 * The ioctls that a confined program may use: `TCGETS`, `TIOCGPGRP`, `TIOCGWINSZ`, `FIONREAD`,
 * `FIONBIO`, `FIONCLEX` and `FIOCLEX`.
 */
const harmlessIoctls = [0x5401, 0x540f, 0x5413, 0x541b, 0x5421, 0x5450, 0x5451]

/** Loads a word of `struct seccomp_data`. */
const load = (offset: number): Instruction => [0x20, 0, 0, offset]
const loadArgument = (index: number): Instruction => load(16 + 8 * index)
const and = (mask: number): Instruction => [0x54, 0, 0, mask]
const allow: Instruction = [0x06, 0, 0, 0x7fff_0000]
const fail = (errno: number): Instruction => [0x06, 0, 0, 0x5_0000 | errno]
const deny = fail(EPERM)

/** Runs `body`, which must end in a verdict, if the loaded word is one of `values`. */
const when = (values: readonly number[], ...body: readonly Instruction[]): Instruction[] => [
  ...values.map((value, at): Instruction => {
    const later = values.length - 1 - at
    return [0x15, later, later === 0 ? body.length : 0, value]
  }),
  ...body,
]

/**
 * The rules for socket(2), which allow only TCP, UDP, and netlink for the list of addresses.
 * Without them, CAP_NET_RAW would open packet sockets too.
 */
const socketRules: readonly Instruction[] = [
  loadArgument(0),
  ...when([AF_NETLINK], loadArgument(2), ...when([NETLINK_ROUTE], allow), deny),
  ...when(
    [AF_INET, AF_INET6],
    loadArgument(1),
    and(SOCK_TYPE_MASK),
    ...when(
      [SOCK_STREAM, SOCK_DGRAM],
      loadArgument(2),
      ...when([0, IPPROTO_TCP, IPPROTO_UDP], allow),
      deny,
    ),
    deny,
  ),
  deny,
]

const calls = (...names: readonly SyscallName[]): number[] =>
  names.flatMap((name) => syscallNumber(name) ?? [])

/**
 * Installs the filter of a network server that starts no programs, for the calling thread and the
 * programs that it executes. It needs `no_new_privs`.
 *
 * @param alsoDenied - Further calls that fail with `EPERM`.
 * @returns False if the kernel has no seccomp filters.
 */
export function filterSyscalls(alsoDenied: readonly SyscallName[]): boolean {
  return installFilter(X32_SYSCALL_BIT, [
    ...when(calls('socket'), ...socketRules),
    ...when(
      calls('clone'),
      loadArgument(0),
      and(CLONE_THREAD),
      ...when([CLONE_THREAD], allow),
      deny,
    ),
    // Standard error may be an operator's terminal.
    ...when(calls('ioctl'), loadArgument(1), ...when([TIOCSTI, TIOCLINUX], deny), allow),
    ...when(calls('fork', 'vfork', 'socketpair', ...alsoDenied), deny),
  ])
}

/**
 * Installs the seccomp filter of a program that handles files as root and may start other programs.
 * Otherwise like `filterSyscalls`.
 */
export function filterProgramSyscalls(hasNetwork: boolean): boolean {
  // A pair of datagram sockets could send to any path.
  const isStream = [loadArgument(1), and(SOCK_TYPE_MASK), ...when([SOCK_STREAM], allow), deny]
  return installFilter(firstUnknownCall, [
    ...when(calls('socket'), ...(hasNetwork ? socketRules : [deny])),
    ...when(calls('socketpair'), loadArgument(0), ...when([AF_UNIX], ...isStream), deny),
    ...when(calls('clone'), loadArgument(0), and(namespaceFlags), ...when([0], allow), deny),
    ...when(calls('ioctl'), loadArgument(1), ...when(harmlessIoctls, allow), fail(ENOTTY)),
    // restic tests with this signal whether the owner of a lock still runs.
    ...when(calls('kill', 'pidfd_send_signal'), loadArgument(1), ...when([SIGHUP], deny), allow),
    ...when(calls(...administrativeCalls), deny),
  ])
}

/**
 * Installs a seccomp filter with `rules` and the rules that all filters share. Returns false if the
 * kernel refuses it.
 *
 * @param firstMissing - Calls from this number on fail with `ENOSYS`.
 */
function installFilter(firstMissing: number, rules: readonly Instruction[]): boolean {
  const instructions: Instruction[] = [
    load(4),
    [0x15, 1, 0, auditArchitectures[process.arch] ?? 0],
    fail(ENOSYS),
    load(0),
    [0x35, 0, 1, firstMissing],
    fail(ENOSYS),
    ...rules,
    // Its flags are in memory, where a filter cannot see them. glibc then uses `clone`.
    ...when(calls('clone3'), fail(ENOSYS)),
    ...when(calls(...deniedCalls), deny),
    allow,
  ]

  const bytes = Buffer.alloc(8 * instructions.length)
  for (const [at, [code, ifTrue, ifFalse, value]] of instructions.entries()) {
    bytes.writeUInt16LE(code, 8 * at)
    bytes.set([ifTrue, ifFalse], 8 * at + 2)
    bytes.writeUInt32LE(value, 8 * at + 4)
  }

  const install = (): number => {
    const program = BigUint64Array.of(BigInt(instructions.length), addressOf(bytes))
    return rawSyscall('seccomp', SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_SPEC_ALLOW, program)
  }
  return unlessRefused(install) !== null
}
