// Changes to the calling thread's own view of the file system, as described in mount_namespaces(7).

import {
  chmodSync,
  closeSync,
  existsSync,
  fstatSync,
  mkdirSync,
  openSync,
  readFileSync,
  realpathSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { dirname } from 'node:path'
import { orNull } from '#mesh/base/mesh-error.ts'
import { parseMountInfo } from '../mount-info.ts'
import { rawSyscall, unlessRefused } from './raw-syscall.ts'

const CLONE_NEWNS = 0x2_0000
const MS_NOSUID = 0x2
const MS_BIND = 0x1000
const MS_REC = 0x4000
const MS_SLAVE = 0x8_0000
const MNT_DETACH = 2
const O_PATH = 0o10_000_000
const AT_FDCWD = -100
const AT_EMPTY_PATH = 0x1000
const AT_RECURSIVE = 0x8000
const O_CLOEXEC = 0o2_000_000
const OPEN_TREE_CLONE = 1
const MOVE_MOUNT_F_EMPTY_PATH = 4
const MOUNT_ATTR_RDONLY = 1n
const MOUNT_ATTR_NODEV = 4n
const S_IFCHR = 0o2_0000

/**
 * Gives the thread a mount namespace from which no change reaches the machine.
 *
 * @throws KernelError without CAP_SYS_ADMIN.
 */
export function enterMountNamespace(): void {
  rawSyscall('unshare', CLONE_NEWNS)
  rawSyscall('mount', 0, '/', 0, MS_REC | MS_SLAVE, 0)
  releaseNamespaces()
}

/**
 * Unmounts the copies of the containers' network namespaces that the engine's unmount would not reach,
 * as on a machine without systemd. Such a copy keeps a dead container's address on its bridge, where it
 * refuses the connections of the next container; see `test/findings/docker-crash-leaves-veth.sh`.
 */
function releaseNamespaces(): void {
  const mountInfo = orNull(() => readFileSync('/proc/thread-self/mountinfo', 'utf8')) ?? ''
  for (const { point, type, isSlave } of parseMountInfo(mountInfo)) {
    if (type === 'nsfs' && !isSlave) unlessRefused(() => rawSyscall('umount2', point, MNT_DETACH))
  }
}

/** Sets `MOUNT_ATTR_*` on a mount and on those below it. */
const restrict = (fd: number, path: string, attributes: bigint): void => {
  const change = BigUint64Array.of(attributes, 0n, 0n, 0n)
  rawSyscall('mount_setattr', fd, path, AT_EMPTY_PATH | AT_RECURSIVE, change, change.byteLength)
}

/** Returns a detached copy of the mounts at a path, with further attributes. */
const clone = (given: string, attributes: bigint) => {
  const path = realpathSync(given)
  const fd = rawSyscall('open_tree', AT_FDCWD, path, OPEN_TREE_CLONE | AT_RECURSIVE | O_CLOEXEC)
  restrict(fd, '', attributes)
  return { path, fd }
}

/**
 * Makes every mount of the thread's namespace read-only but those of `folders`, and lets no device open
 * but `devices`. Landlock covers neither a change of a file's mode or owner, nor a device that a program
 * creates in its own folder.
 *
 * @returns False if nothing has changed, as before Linux 5.12.
 * @throws KernelError if the mounts have changed in part.
 */
export function writeOnlyTo(folders: readonly string[], devices: readonly string[]): boolean {
  const retained = unlessRefused(() => {
    const clones = [
      ...folders.map((path) => clone(path, MOUNT_ATTR_NODEV)),
      ...devices.map((path) => clone(path, MOUNT_ATTR_RDONLY)),
    ]
    restrict(AT_FDCWD, '/', MOUNT_ATTR_RDONLY | MOUNT_ATTR_NODEV)
    return clones
  })
  for (const { path, fd } of retained ?? []) {
    rawSyscall('move_mount', fd, '', AT_FDCWD, path, MOVE_MOUNT_F_EMPTY_PATH)
  }
  return retained !== null
}

/** Returns the folder on the way to `path` that cannot be entered, if there is one. */
export function closedFolderAbove(path: string): string | undefined {
  // `existsSync` checks the real user, and not the one of `withFileAccessOf`.
  if (path === '/' || orNull(() => statSync(path)) !== null) return undefined
  return closedFolderAbove(dirname(path)) ?? dirname(path)
}

const cover = (folder: string): number =>
  rawSyscall('mount', 'tmpfs', folder, 'tmpfs', MS_NOSUID, 'mode=755,size=1m')

/**
 * Replaces a folder by one that every user can enter, and that has nothing but `paths`. These keep
 * their own permissions.
 *
 * @throws KernelError
 */
export function exposeOnly(folder: string, paths: readonly string[]): void {
  const sources = paths.toSorted().map((path) => ({ path, fd: openSync(path, O_PATH) }))
  const umask = process.umask(0o022)
  cover(folder)
  for (const { path, fd } of sources) {
    // It may be within an earlier one.
    if (!existsSync(path)) {
      const isFolder = fstatSync(fd).isDirectory()
      mkdirSync(isFolder ? path : dirname(path), { recursive: true })
      if (!isFolder) writeFileSync(path, '')
      rawSyscall('mount', `/proc/self/fd/${fd}`, path, 0, MS_BIND | MS_REC, 0)
    }
    closeSync(fd)
  }
  process.umask(umask)
}

/**
 * Replaces the folder of a character device by one in which every user can open that device.
 *
 * @throws KernelError
 */
export function exposeDevice(path: string, deviceNumber: number): void {
  const fd = openSync(path, O_PATH)
  cover(dirname(path))
  try {
    rawSyscall('mknodat', AT_FDCWD, path, S_IFCHR, deviceNumber)
    chmodSync(path, 0o666)
  } catch {
    // An unprivileged container may create no device, and root still needs the original.
    writeFileSync(path, '')
    rawSyscall('mount', `/proc/self/fd/${fd}`, path, 0, MS_BIND, 0)
  }
  closeSync(fd)
}
