// Entry point of the socket relay: main.ts LISTEN_PATH DAEMON_PATH. It reports on standard output
// that it listens. With `predecessorVariable`, it inherits the socket; on SIGUSR2, it is replaced.

import { once } from 'node:events'
import { renameSync, statSync, watch } from 'node:fs'
import { connect, createServer, type Socket } from 'node:net'
import { dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { listenOnPath } from '#platform/runtime/unix-socket.ts'
import { EngineFallback } from './engine-fallback.ts'
import { drainTimeoutMs, inheritedFd, predecessorVariable, retirePredecessor } from './handover.ts'

const maxConnections = 4096
const retryMs = 200
/**
 * Maximum number of attempts to connect a client to the daemon. They take 10 s, which covers a
 * restart.
 */
const maxAttempts = 50
/** How often the socket's file is checked: with inotify, and without. */
const fileCheckPeriodMs = { watched: 300_000, polled: 1000 }
/** A replaced relay waits this long for the first byte of a connection. */
const firstByteTimeoutMs = 5000

const predecessor = Number(process.env[predecessorVariable] ?? 0)
const [listenPath = '', daemonPath = ''] = process.argv.slice(2)
process.title = 'meshd-socket-relay'
// The daemon sets the group and the mode before a container mounts the socket.
process.umask(0o177)
const fallback = EngineFallback.install(listenPath, daemonPath)

const silentClients = new Set<Socket>()
// A half-close must pass: it is the end of standard input in `docker exec -i`.
const server = createServer({ allowHalfOpen: true }, (client) => {
  client.on('error', () => client.destroy())
  silentClients.add(client.once('close', () => silentClients.delete(client)))
  client.once('readable', () => {
    silentClients.delete(client)
    void relay(client)
  })
})
server.maxConnections = maxConnections
process.on('SIGUSR2', retire)
await listen()
// Such as EMFILE on accept. The socket must stay open.
server.on('error', () => {})

const inode = inodeOfSocket()
const exitIfReplaced = (): void => {
  if (inodeOfSocket() !== inode) process.exit(0)
}
try {
  watch(listenPath, exitIfReplaced).on('error', exitIfReplaced)
  setInterval(exitIfReplaced, fileCheckPeriodMs.watched)
} catch {
  setInterval(exitIfReplaced, fileCheckPeriodMs.polled)
}
process.stdout.on('error', () => {}).write('listening\n')
if (predecessor > 0) retirePredecessor(predecessor)

async function listen(): Promise<void> {
  if (predecessor > 0) {
    await once(server.listen({ fd: inheritedFd }), 'listening')
    return
  }
  // Closing a server removes the path that it was bound to, which a successor still needs.
  const boundPath = join(dirname(listenPath), `r${process.pid}`)
  if (!(await listenOnPath(server, boundPath))) process.exit(1)
  renameSync(boundPath, listenPath)
}

/** Stops accepting, and exits after the last connection. */
function retire(): void {
  if (!server.listening) return
  server.close(() => process.exit(0))
  setTimeout(() => silentClients.forEach((client) => client.destroy()), firstByteTimeoutMs)
  setTimeout(() => process.exit(0), drainTimeoutMs)
}

function inodeOfSocket(): number | undefined {
  return statSync(listenPath, { throwIfNoEntry: false })?.ino
}

async function relay(client: Socket): Promise<void> {
  // A client that closes without a request only probes the socket.
  const daemon = client.readableLength === 0 ? null : await connectToDaemon(client)
  if (daemon === null || client.destroyed) {
    daemon?.destroy()
    return void client.destroy()
  }
  daemon.on('error', () => client.destroy())
  client.once('close', () => daemon.destroySoon())
  // Input that the daemon will not read is discarded, so that the client can close.
  daemon.once('close', () => client.unpipe().resume().destroySoon())
  client.pipe(daemon).pipe(client)
}

async function connectToDaemon(client: Socket): Promise<Socket | null> {
  for (let attempt = 0; attempt < maxAttempts && !client.destroyed; attempt++) {
    const daemon = connect({ path: daemonPath, allowHalfOpen: true })
    try {
      await once(daemon, 'connect')
      fallback?.end()
      return daemon
    } catch {
      if (fallback?.isActive === true) break
      await sleep(retryMs)
    }
  }
  return fallback === null || client.destroyed ? null : fallback.connect()
}
