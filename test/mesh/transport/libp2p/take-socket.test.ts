// Guards the private APIs of `take-socket.ts` against the installed Node and @libp2p/tcp.
// `test/integration/mesh/cluster-tls.test.ts` covers every way of closing during a real handshake.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type AddressInfo, type Socket } from 'node:net'
import { test, type TestContext } from 'node:test'
import { TLSSocket } from 'node:tls'
import type { MultiaddrConnection, Upgrader } from '@libp2p/interface'
import { tcp } from '@libp2p/tcp'
import { multiaddr } from '@multiformats/multiaddr'
import { silentLogger } from '#mesh/transport/libp2p/libp2p-host.ts'
import { linkDestroy, takeSocket } from '#mesh/transport/libp2p/take-socket.ts'
import { eventually } from '#test/support/eventually.ts'

/** Dials a plain TCP server with libp2p's transport. Returns the raw connection and the server's end. */
async function dial(t: TestContext): Promise<{ connection: MultiaddrConnection; peer: Socket }> {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const accepted = once(server, 'connection')
  const { port } = server.address() as AddressInfo
  const upgrader = { upgradeOutbound: async (raw: unknown) => raw } as unknown as Upgrader
  const options = { upgrader, signal: AbortSignal.timeout(10_000) }
  const transport = tcp()({ logger: silentLogger })
  const connection = await transport.dial(multiaddr(`/ip4/127.0.0.1/tcp/${port}`), options)
  const [peer] = (await accepted) as [Socket]
  peer.on('error', () => {})
  t.after(() => {
    peer.destroy()
    server.close()
  })
  return { connection: connection as unknown as MultiaddrConnection, peer }
}

test('the socket receives the bytes that libp2p had buffered, and all later ones', async (t) => {
  const { connection, peer } = await dial(t)
  peer.write('early ')
  await eventually(() => assert.equal(connection.readBufferLength, 6))
  const socket = takeSocket(connection)
  assert.equal(socket.timeout, 0, 'the idle timer is off')
  let received = ''
  socket.on('data', (chunk) => (received += String(chunk))).resume()
  peer.write('late')
  await eventually(() => assert.equal(received, 'early late'))
  assert.equal(connection.readBufferLength, 0, 'libp2p reads nothing more')
})

test('a TLSSocket uses the native handle of the socket that it wraps', async (t) => {
  const raw = takeSocket((await dial(t)).connection)
  const socket = new TLSSocket(raw, { isServer: true }).on('error', () => {})
  const handle: unknown = Reflect.get(raw, '_handle')
  assert.ok(handle instanceof Object)
  assert.equal(Reflect.get(Reflect.get(socket, '_handle') as object, '_parent'), handle)
  socket.destroy()
})

test('when libp2p aborts, the TLS socket is destroyed at once, and the raw one closes', async (t) => {
  const { connection } = await dial(t)
  const raw = takeSocket(connection)
  const socket = new TLSSocket(raw, { isServer: true }).on('error', () => {})
  linkDestroy(raw, socket)
  connection.abort(new Error('aborted'))
  assert.ok(socket.destroyed, 'TLS stops using the handle in the same tick')
  await eventually(() => assert.ok(raw.closed))
})
