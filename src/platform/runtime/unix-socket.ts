import { once } from 'node:events'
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

async function tryListen(server: Server, path: string): Promise<boolean> {
  try {
    await once(server.listen(path), 'listening')
    return true
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EADDRINUSE') return false
    throw error
  }
}

async function isListening(path: string): Promise<boolean> {
  const socket = connect(path)
  const isConnected = (await once(socket, 'connect').catch(() => null)) !== null
  socket.destroy()
  return isConnected
}
