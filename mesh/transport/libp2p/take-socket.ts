// PRIVATE APIS. This file depends on internals of @libp2p/tcp and Node:
//
// - A TCP `MultiaddrConnection` keeps its `net.Socket` in the undeclared field `socket`, and reads
// it through `data` listeners.
// - A `TLSSocket` takes over the native handle of the socket that it wraps. `linkDestroy` replaces
// `destroy`, `resetAndDestroy` and `destroySoon` on that socket.
//
// `test/mesh/transport/libp2p/take-socket.test.ts` fails if an upgrade changes either.
import { Socket } from 'node:net'
import type { TLSSocket } from 'node:tls'
import type { MessageStream, StreamMessageEvent } from '@libp2p/interface'
import { assert } from '../../base/assert.ts'

/**
 * Detaches the socket from a libp2p TCP connection, so that `node:tls` can use it directly. A
 * JavaScript stream in between would cost a copy and a system call for each TLS record.
 *
 * Bytes that libp2p has already buffered are put back. The connection still closes with the socket,
 * but no more data passes through it.
 */
export function takeSocket(connection: MessageStream): Socket {
  const socket = 'socket' in connection ? connection.socket : null
  assert(socket instanceof Socket, 'a libp2p TCP connection exposes its socket')
  const unread = drainReadBuffer(connection)
  socket.removeAllListeners('data')
  // The idle timer does not see TLS traffic, so it would fire on a busy connection.
  socket.setTimeout(0)
  socket.pause()
  if (unread.length > 0) socket.unshift(Buffer.concat(unread))
  return socket
}

/**
 * Makes closing `raw` close the TLS socket first, which then closes `raw`. Otherwise libp2p or its
 * listener frees the handle while OpenSSL uses it, and Node crashes with SIGSEGV.
 */
export function linkDestroy(raw: Socket, socket: TLSSocket): void {
  const destroyRaw = raw.destroy.bind(raw)
  raw.destroy = (error) => {
    if (socket.destroyed) destroyRaw(error)
    else socket.destroy(error)
    return raw
  }
  raw.resetAndDestroy = () => raw.destroy()
  raw.destroySoon = () => socket.destroySoon()
}

/**
 * Takes the bytes that libp2p has buffered for a connection. It relies on a paused connection
 * emitting its buffer synchronously on `resume`.
 */
function drainReadBuffer(connection: MessageStream): readonly Uint8Array[] {
  const unread: Uint8Array[] = []
  const collect = ({ data }: StreamMessageEvent): void => {
    if (data instanceof Uint8Array) unread.push(data)
    else unread.push(...data)
  }
  connection.pause()
  connection.addEventListener('message', collect)
  connection.resume()
  connection.pause()
  connection.removeEventListener('message', collect)
  return unread
}
