import { open, statfs } from 'node:fs/promises'
import { join } from 'node:path'
import { DiskReserve } from '#mesh/storage/disk-reserve.ts'
import type { MonitoredDisk } from './disk-monitor.ts'

/** The file system of the data directory `path`. */
export function dataDisk(path: string): MonitoredDisk {
  const reserve = new DiskReserve(path)
  return {
    path,
    async freeBytes() {
      const { bavail, bsize, files, ffree } = await statfs(path)
      // No file can be replaced without a free inode.
      return files > 0 && ffree === 0 ? 0 : bavail * bsize
    },
    async probe() {
      await using file = await open(join(path, 'probe'), 'w', 0o600)
      await file.writeFile('\n')
      await file.datasync()
    },
    fillReserve: () => reserve.fill(),
  }
}
