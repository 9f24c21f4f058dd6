// Exclusive use of a node's data directory: its lock and its pid file.

import { mkdir, rm, writeFile } from 'node:fs/promises'
import { createServer } from 'node:net'
import { dirname, join } from 'node:path'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { DiskReserve } from '#mesh/storage/disk-reserve.ts'
import { listenOnPath } from './unix-socket.ts'

/**
 * Creates the data directory and locks it for this process. The lock is a listening unix socket, so
 * it ends with the process even after a crash.
 *
 * @throws MeshError `daemon/data-dir-in-use` if another process holds the lock, or
 *   `daemon/data-dir-unusable` if the directory or the socket cannot be created.
 */
export async function lockDataDir(dataDir: string): Promise<AsyncDisposable> {
  const server = createServer((socket) => socket.destroy())
  const isFree = await mkdir(dataDir, { recursive: true, mode: 0o700 })
    .then(() => listenOnPath(server, join(dataDir, 'lock.sock')))
    .catch((cause: Error) => {
      const reason = cause.message
      throw new MeshError({ code: 'daemon/data-dir-unusable', dataDir, reason }, { cause })
    })
  if (!isFree) throw new MeshError({ code: 'daemon/data-dir-in-use', dataDir })
  return server.unref()
}

/** Writes this process's id to `path`, for operators and supervisors. Disposal removes the file. */
export async function writePidFile(path: string): Promise<AsyncDisposable> {
  const write = (): Promise<void> => writeFile(path, `${process.pid}\n`, { mode: 0o644 })
  // A full disk must not stop a start.
  await new DiskReserve(dirname(path)).use(write).catch(() => {})
  return { [Symbol.asyncDispose]: () => rm(path, { force: true }) }
}
