import { createServer, type Server } from 'node:net'
import { assert } from '../../../mesh/base/assert.ts'
import { keepAliveSeconds } from '../../kernel/sockets.ts'
import type { Address, ListenSpec } from '../loop.ts'
import { listenOn } from './node-socket.ts'
import { handleOf, type TcpHandle } from './tcp-handle.ts'

export interface Reception {
  onListening(at: Address): void
  onListenFailed(code: string): void
  onClient(client: TcpHandle): void
}

/** A server that gives its clients away before it makes a `Socket` of each. */
export function serve(spec: ListenSpec, reception: Reception): Server {
  const server = createServer()
  server.on('listening', () => {
    const listener = handleOf(server)
    assert(listener !== null, 'a server that listens has a handle')
    // Clients inherit both: else each would cost five calls into the kernel.
    listener.setNoDelay(true)
    listener.setKeepAlive(true, keepAliveSeconds)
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
