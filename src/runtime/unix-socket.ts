import { unlink } from 'node:fs/promises'
import { connect, type Server } from 'node:net'

/**
 * Makes `server` listen on the unix socket `path`. A stale socket file, such as a crash leaves, is
 * replaced.
 *
 * @returns False if another process is listening there.
 * @throws The error of listen(2), unless it is `EADDRINUSE`.
 */
export async function listenOnPath(server: Server, path: string): Promise<boolean> {
  if (await tryListen(server, path)) return true
  if (await isListening(path)) return false
  await unlink(path).catch(() => {})
  return tryListen(server, path)
}

function tryListen(server: Server, path: string): Promise<boolean> {
  return new Promise((resolve, reject) => {
    const fail = (cause: NodeJS.ErrnoException): void => {
      if (cause.code === 'EADDRINUSE') resolve(false)
      else reject(cause)
    }
    server.once('error', fail)
    server.listen(path, () => {
      server.off('error', fail)
      resolve(true)
    })
  })
}

function isListening(path: string): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect(path)
    socket.once('connect', () => {
      socket.destroy()
      resolve(true)
    })
    socket.once('error', () => resolve(false))
  })
}
