// Limits the files that the calling thread can use, as described in landlock(7).

import { closeSync, fstatSync, openSync } from 'node:fs'
import { orNull } from '#mesh/base/mesh-error.ts'
import { keepAcrossExec, rawSyscall, unlessRefused } from './raw-syscall.ts'

const O_PATH = 0o10_000_000
const LANDLOCK_CREATE_RULESET_VERSION = 1
const LANDLOCK_RULE_PATH_BENEATH = 1
/**
 * The scopes that keep abstract unix sockets and signals inside the sandbox:
 * `LANDLOCK_SCOPE_ABSTRACT_UNIX_SOCKET | LANDLOCK_SCOPE_SIGNAL`, since ABI 6.
 */
const scopes = 3n

/** The bits of Landlock's file access rights, `LANDLOCK_ACCESS_FS_*`. */
const rights = {
  execute: 1n,
  writeFile: 1n << 1n,
  readFile: 1n << 2n,
  readDir: 1n << 3n,
  removeFile: 1n << 5n,
  makeDir: 1n << 7n,
  makeRegular: 1n << 8n,
  truncate: 1n << 14n,
  ioctlDevice: 1n << 15n,
} as const

/** The rights that a rule for a single file may have. The other rights apply only to folders. */
const fileRights =
  rights.execute | rights.writeFile | rights.readFile | rights.truncate | rights.ioctlDevice
const read = rights.readFile | rights.readDir

const rightsByUse = {
  read,
  execute: read | rights.execute,
  device: read | rights.writeFile | rights.ioctlDevice,
  /** The rights for files without a name. In an empty folder, they allow only `O_TMPFILE`. */
  unnamed: rights.readFile | rights.writeFile,
  write: read | rights.writeFile | rights.removeFile | rights.makeDir | rights.makeRegular,
  /** Every right up to `TRUNCATE` but `EXECUTE`: each type of file, and `REFER` for links and renames. */
  tree: 2n * rights.truncate - 1n - rights.execute,
} as const

/** The files and folders that stay usable. Paths that do not exist are left out. */
export type AllowedPaths = Readonly<Partial<Record<keyof typeof rightsByUse, readonly string[]>>>

/**
 * Limits the calling thread to the `allowed` paths. Where the kernel can, it also denies signals
 * and unix sockets. It needs `no_new_privs`.
 *
 * @returns The version of Landlock's ABI, or 0 if the kernel has none or refuses the rules.
 */
export function restrictPaths(allowed: AllowedPaths): number {
  return unlessRefused(() => enforce(allowed)) ?? 0
}

/** Returns the version of Landlock's ABI, or 0 if the kernel has none. */
export const landlockAbi = (): number =>
  unlessRefused(() =>
    rawSyscall('landlock_create_ruleset', 0, 0, LANDLOCK_CREATE_RULESET_VERSION),
  ) ?? 0

function enforce(allowed: AllowedPaths): number {
  const abi = landlockAbi()
  const handled = (1n << BigInt(countRights(abi))) - 1n
  const attributes = BigUint64Array.of(handled, 0n, abi >= 6 ? scopes : 0n)
  const ruleset = rawSyscall('landlock_create_ruleset', attributes, attributes.byteLength, 0)
  for (const use of ['read', 'execute', 'device', 'unnamed', 'write', 'tree'] as const) {
    for (const path of allowed[use] ?? []) addRule(ruleset, path, rightsByUse[use] & handled)
  }
  rawSyscall('landlock_restrict_self', ruleset, 0)
  closeSync(ruleset)
  return abi
}

/**
 * Returns how many file access rights a version of Landlock's ABI has. ABI 2 added `REFER`, 3
 * `TRUNCATE`, 5 `IOCTL_DEV` and 9 `RESOLVE_UNIX`.
 */
const countRights = (abi: number): number => 13 + [2, 3, 5, 9].filter((it) => abi >= it).length

function addRule(ruleset: number, path: string, access: bigint): void {
  const fd = orNull(() => openSync(path, O_PATH))
  if (fd === null) return
  const rule = BigUint64Array.of(
    fstatSync(fd).isDirectory() ? access : access & fileRights,
    BigInt(fd),
  )
  rawSyscall('landlock_add_rule', ruleset, LANDLOCK_RULE_PATH_BENEATH, rule, 0)
  // A rule refers to an inode, and procfs replaces those that are not in use when memory is short.
  if (path.startsWith('/proc/')) keepAcrossExec(fd)
  else closeSync(fd)
}
