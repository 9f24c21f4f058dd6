// Finds the file system of a path in `/proc/self/mountinfo` (proc_pid_mountinfo(5)).
import { lstat, readFile } from 'node:fs/promises'
import type { SwarmHostFacts } from '#model/cluster/swarm-import.ts'
import { parseMountInfo, type MountEntry } from '#platform/kernel/mount-info.ts'
import { shareReads } from '#platform/runtime/shared-reads.ts'

const networkTypes =
  /^(?:nfs4?|cifs|smb3|ceph|glusterfs|lustre|gfs2|ocfs2|afs|beegfs|gpfs|pvfs2|fuse(?:\..+)?)$/
/** FUSE file systems that combine local disks. */
const localFuseTypes: ReadonlySet<string> = new Set(['fuse.fuse-overlayfs', 'fuse.mergerfs'])

const isSharedType = (type: string): boolean => networkTypes.test(type) && !localFuseTypes.has(type)

/** Returns the mounts that this process sees, or none if they cannot be read. */
export const readMountTable: () => Promise<string> = shareReads(() =>
  readFile('/proc/self/mountinfo', 'utf8').catch(() => ''),
)

/** The table that was parsed last. It rarely changes, and has a line for each container. */
let parsed = { text: '', mounts: parseMountInfo('') }

function mountsOf(mountInfo: string): readonly MountEntry[] {
  if (parsed.text !== mountInfo) parsed = { text: mountInfo, mounts: parseMountInfo(mountInfo) }
  return parsed.mounts
}

/**
 * Whether the mount table has a mount at `path`. The device number would not show a bind mount.
 *
 * @param path - Absolute, and without links.
 */
export const isMountPoint = (mountInfo: string, path: string): boolean =>
  mountsOf(mountInfo).some(({ point }) => point === path)

/**
 * Lists the mount points in a folder, relative to it.
 *
 * @param folder - Absolute, and without links.
 */
export async function mountsBelow(mountInfo: string, folder: string): Promise<string[]> {
  const prefix = `${folder}/`
  const below = mountsOf(mountInfo).filter(({ point }) => point.startsWith(prefix))
  const inner = [...new Set(below.map(({ point }) => point))]
  // The table also has the mounts that a later one hides.
  const found = await Promise.all(inner.map((point) => lstat(point).catch(() => null)))
  return inner.filter((_, at) => found[at]).map((point) => point.slice(folder.length + 1))
}

/** Whether an absolute path lies on a file system that other machines can mount too. */
export function isOnSharedFileSystem(mountInfo: string, path: string): boolean {
  let best = { length: -1, type: '' }
  for (const mount of mountsOf(mountInfo)) {
    const point = mount.point.replace(/\/$/, '')
    // Of two mounts on one point, the later hides the earlier.
    if (`${path}/`.startsWith(`${point}/`) && point.length >= best.length) {
      best = { length: point.length, type: mount.type }
    }
  }
  return isSharedType(best.type)
}

/** Lists the mount points of network file systems, and of the local file systems below them. */
export function sharedMountPointsOf(mountInfo: string): SwarmHostFacts['MountPoints'] {
  // Of two mounts on one point, the later hides the earlier.
  const types = new Map(parseMountInfo(mountInfo).map(({ point, type }) => [point, type]))
  const all = [...types].map(([Path, type]) => ({ Path, IsShared: isSharedType(type) }))
  // A root file system belongs to one machine, wherever it is stored.
  const shared = all.filter(({ Path, IsShared }) => IsShared && Path !== '/')
  return all.filter(({ Path }) => shared.some((it) => `${Path}/`.startsWith(`${it.Path}/`)))
}
