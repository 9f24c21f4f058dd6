// Finds the file system of a path in `/proc/self/mountinfo` (proc_pid_mountinfo(5)).

const networkTypes =
  /^(?:nfs4?|cifs|smb3|ceph|glusterfs|lustre|gfs2|ocfs2|afs|beegfs|gpfs|pvfs2|fuse(?:\..+)?)$/
/** FUSE file systems that combine local disks. */
const localFuseTypes: ReadonlySet<string> = new Set(['fuse.fuse-overlayfs', 'fuse.mergerfs'])

/** Whether an absolute path lies on a file system that other machines can mount too. */
export function isOnSharedFileSystem(mountInfo: string, path: string): boolean {
  let best = { length: -1, type: '' }
  for (const line of mountInfo.split('\n')) {
    const fields = line.split(' ')
    const point = unescapeOctal(fields[4] ?? '').replace(/\/$/, '')
    const isBelow = fields.length > 4 && `${path}/`.startsWith(`${point}/`)
    // Of two mounts on one point, the later hides the earlier.
    if (isBelow && point.length >= best.length)
      best = { length: point.length, type: fields[fields.indexOf('-') + 1] ?? '' }
  }
  return networkTypes.test(best.type) && !localFuseTypes.has(best.type)
}

const unescapeOctal = (text: string): string =>
  text.replaceAll(/\\([0-7]{3})/g, (_, octal: string) =>
    String.fromCodePoint(Number.parseInt(octal, 8)),
  )
