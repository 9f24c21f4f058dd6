import { createServer, type Server } from 'node:net'
import { assert } from '../../../mesh/base/assert.ts'
import type { Address, ListenSpec } from './loop.ts'
import { keepAliveDelayMs, listenOn, type Handle } from './node-socket.ts'

export interface Reception {
  onListening(at: Address): void
  onListenFailed(code: string): void
  onClient(client: Handle): void
}

/** What a server of Node's stands on. */
interface Listener {
  setNoDelay(isOn: boolean): void
  setKeepAlive(isOn: boolean, delaySeconds: number): void
  onconnection: (errno: number | undefined, client: Handle) => void
}

/**
 * A server that gives its clients away before it makes a `Socket` of each: only who makes one says
 * where it reads to, and a second one would cost as much as the first.
 */
export function serve(spec: ListenSpec, reception: Reception): Server {
  const server = createServer()
  server.on('listening', () => {
    const { _handle: listener } = server as unknown as { readonly _handle: Listener }
    // Clients inherit both: else each would cost five calls into the kernel.
    listener.setNoDelay(true)
    listener.setKeepAlive(true, keepAliveDelayMs / 1000)
    listener.onconnection = (errno, client) => {
      if (!errno) reception.onClient(client)
    }
    reception.onListening(addressOf(server))
  })
  // Once it listens, an error is that of one connection that could not be accepted.
  server.on('error', (error: NodeJS.ErrnoException) => {
    if (!server.listening) reception.onListenFailed(error.code ?? error.message)
  })
  return listenOn(server, spec)
}

function addressOf(server: Server): Address {
  const address = server.address()
  assert(address !== null && typeof address === 'object', 'a TCP listener has a port')
  return { host: address.address, port: address.port }
}
