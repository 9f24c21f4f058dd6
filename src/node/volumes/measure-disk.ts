import { statfs } from 'node:fs/promises'
import type { DiskUsage } from '#model/disk/pressure.ts'

/** Measures the file system of a directory. Returns null if this process cannot see it. */
export async function measureDisk(path: string): Promise<DiskUsage | null> {
  const found = await statfs(path).catch(() => null)
  if (found === null) return null
  const { blocks, bfree, bavail, bsize, files, ffree } = found
  return {
    space: { used: (blocks - bfree) * bsize, free: bavail * bsize },
    inodes: { used: files - ffree, free: ffree },
  }
}
