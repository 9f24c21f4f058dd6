// Changes to the calling thread's own view of the file system, as described in mount_namespaces(7).

import {
  chmodSync,
  closeSync,
  existsSync,
  fstatSync,
  mkdirSync,
  openSync,
  writeFileSync,
} from 'node:fs'
import { dirname } from 'node:path'
import { rawSyscall } from './raw-syscall.ts'

const CLONE_NEWNS = 0x2_0000
const MS_NOSUID = 0x2
const MS_BIND = 0x1000
const MS_REC = 0x4000
const MS_SLAVE = 0x8_0000
const O_PATH = 0o10_000_000
const AT_FDCWD = -100
const S_IFCHR = 0o2_0000

/**
 * Gives the thread a mount namespace from which no change reaches the machine.
 *
 * @throws KernelError without CAP_SYS_ADMIN.
 */
export function enterMountNamespace(): void {
  rawSyscall('unshare', CLONE_NEWNS)
  rawSyscall('mount', 0, '/', 0, MS_REC | MS_SLAVE, 0)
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
  cover(dirname(path))
  rawSyscall('mknodat', AT_FDCWD, path, S_IFCHR, deviceNumber)
  chmodSync(path, 0o666)
}
