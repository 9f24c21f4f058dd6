// The user and the capabilities of the calling thread, as described in capabilities(7).

import { readThreadStatus } from '../syscalls.ts'
import { rawSyscall, unlessRefused } from './raw-syscall.ts'

/** A user and its only group. */
export interface UserIds {
  readonly uid: number
  readonly gid: number
}

/** The bit numbers of capabilities. */
export const capabilityBits = {
  CAP_CHOWN: 0,
  CAP_DAC_OVERRIDE: 1,
  CAP_DAC_READ_SEARCH: 2,
  CAP_FOWNER: 3,
  CAP_FSETID: 4,
  CAP_KILL: 5,
  CAP_SETGID: 6,
  CAP_SETUID: 7,
  CAP_NET_BIND_SERVICE: 10,
  CAP_NET_RAW: 13,
  CAP_IPC_LOCK: 14,
  CAP_SYS_ADMIN: 21,
  CAP_MKNOD: 27,
  CAP_SETFCAP: 31,
} as const

export type CapabilityName = keyof typeof capabilityBits

const PR_SET_KEEPCAPS = 8
const PR_CAPBSET_DROP = 24
const PR_SET_NO_NEW_PRIVS = 38
const PR_CAP_AMBIENT = 47
const PR_CAP_AMBIENT_RAISE = 2
const LINUX_CAPABILITY_VERSION_3 = 0x2008_0522
const RLIMIT_MEMLOCK = 8

/** Returns the permitted capabilities in the text of proc_pid_status(5), as a bit mask. */
export const permittedCapabilities = (status: string): bigint =>
  BigInt(`0x${/^CapPrm:\s*([0-9a-f]+)$/m.exec(status)?.[1] ?? 0}`)

/** Whether a bit mask includes a capability. */
export const includesCapability = (mask: bigint, name: CapabilityName): boolean =>
  ((mask >> BigInt(capabilityBits[name])) & 1n) === 1n

/**
 * Runs an action with the file permissions of a user. It drops the supplementary groups for good.
 *
 * @throws KernelError if the groups cannot be dropped.
 */
export function withFileAccessOf<T>({ uid, gid }: UserIds, action: () => T): T {
  rawSyscall('setgroups', 0, 0)
  const ownGid = rawSyscall('setfsgid', gid)
  const ownUid = rawSyscall('setfsuid', uid)
  try {
    return action()
  } finally {
    rawSyscall('setfsuid', ownUid)
    rawSyscall('setfsgid', ownGid)
  }
}

/** Raises the limit on locked memory as far as it can. Only root is exempt from it. */
export function raiseLockedMemoryLimit(): void {
  const limits = new BigInt64Array([-1n, -1n])
  const apply = (): number => rawSyscall('prlimit64', 0, RLIMIT_MEMLOCK, limits, 0)
  if (unlessRefused(apply) !== null) return
  rawSyscall('prlimit64', 0, RLIMIT_MEMLOCK, 0, limits)
  limits.copyWithin(0, 1)
  apply()
}

/**
 * Changes the user, but keeps the permitted capabilities for `limitCapabilities`.
 *
 * @throws KernelError if the kernel refuses. The thread is then still root.
 */
export function changeUser({ uid, gid }: UserIds): void {
  rawSyscall('prctl', PR_SET_KEEPCAPS, 1)
  rawSyscall('setgroups', 0, 0)
  rawSyscall('setresgid', gid, gid, gid)
  rawSyscall('setresuid', uid, uid, uid)
}

/** Makes one capability the only effective one, if it is permitted. The others stay permitted. */
export function useOnlyCapability(name: CapabilityName): void {
  const permitted = permittedCapabilities(readThreadStatus())
  setCapabilities(permitted, 0, permitted & (1n << BigInt(capabilityBits[name])))
}

/**
 * Drops all capabilities but those of `wanted` that the thread has, keeps these across execve(2),
 * and sets `no_new_privs`.
 *
 * @throws KernelError
 */
export function limitCapabilities(wanted: readonly CapabilityName[]): void {
  const permitted = permittedCapabilities(readThreadStatus())
  const kept: number[] = wanted
    .filter((name) => includesCapability(permitted, name))
    .map((name) => capabilityBits[name])
  // The bounding set can only be changed with an effective CAP_SETPCAP, which `changeUser` cleared.
  setCapabilities(permitted, 0)
  for (let bit = 0; bit < 64; bit++) {
    if (!kept.includes(bit)) unlessRefused(() => rawSyscall('prctl', PR_CAPBSET_DROP, bit))
  }
  const mask = kept.reduce((sum, bit) => sum + 2 ** bit, 0)
  setCapabilities(BigInt(mask), mask)
  for (const bit of kept) rawSyscall('prctl', PR_CAP_AMBIENT, PR_CAP_AMBIENT_RAISE, bit)
  rawSyscall('prctl', PR_SET_NO_NEW_PRIVS, 1)
}

const low = (mask: bigint): number => Number(mask & 0xffff_ffffn)
const high = (mask: bigint): number => Number(mask >> 32n)

function setCapabilities(permitted: bigint, inheritable: number, effective = permitted): void {
  // Effective, permitted and inheritable, for each half of the mask.
  const sets = Uint32Array.of(
    low(effective),
    low(permitted),
    inheritable,
    high(effective),
    high(permitted),
    0,
  )
  rawSyscall('capset', Uint32Array.of(LINUX_CAPABILITY_VERSION_3, 0), sets)
}
