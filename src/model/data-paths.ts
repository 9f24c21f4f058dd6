// Says which paths hold no data. Everything else that a single replica writes to is kept.
import { cleanPath, containsPath, pathsDownTo } from './formats/posix-path.ts'

/** The paths of a node that belong to its system, each with all that is below it. */
export const systemPaths: readonly string[] = [
  '/bin',
  '/boot',
  '/dev',
  '/lib',
  '/proc',
  '/run',
  '/sys',
  '/usr',
  '/var/lib/docker',
  '/var/log',
  '/var/run',
  '/etc/pki',
  '/etc/ssl',
  // Many files mount these without `:ro`, and a restore must not overwrite them.
  '/etc/group',
  '/etc/hostname',
  '/etc/hosts',
  '/etc/localtime',
  '/etc/machine-id',
  '/etc/os-release',
  '/etc/passwd',
  '/etc/resolv.conf',
  '/etc/shadow',
  '/etc/timezone',
]

/** The folders of the system below which people put their projects. */
export const projectParents: readonly string[] = ['/etc', '/run/media', '/usr/local']

/** The folders of a container at or below which an image's `VOLUME` is a cache. */
export const cacheFolders: readonly string[] = [
  '/run',
  '/tmp',
  '/var/cache',
  '/var/log',
  '/var/run',
  '/var/tmp',
]

/**
 * Whether a mount's source looks like the path of a socket. A socket, such as Docker's, is usually
 * mounted writable, but holds no data.
 */
export const isSocket = (source: string): boolean => /^\/.*\.sock(?:et)?$/.test(source)

/** Whether a volume's name or a path of a node can hold a service's data: it is no socket, and no part of the system. */
export function isDataPath(source: string): boolean {
  if (!source.startsWith('/')) return true
  const path = cleanPath(source)
  if (path === '/' || isSocket(path)) return false

  const innermost = pathsDownTo(path).findLast(
    (it) => systemPaths.includes(it) || projectParents.includes(it),
  )
  return innermost === undefined || (innermost !== path && projectParents.includes(innermost))
}

/** Whether an image's `VOLUME` at this path is a cache without any label. */
export const isInCacheFolder = (path: string): boolean =>
  cacheFolders.some((folder) => containsPath(folder, path))
