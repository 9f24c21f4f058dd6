import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'
import { connect, createServer, type TLSSocket } from 'node:tls'
import type { NodeIdentity } from '#mesh/identity/node-identity.ts'
import {
  authenticatePeer,
  clientTlsOptions,
  serverTlsOptions,
  trustOf,
} from '#mesh/identity/tls-options.ts'
import { TestCluster } from './test-cluster.ts'

const alpn = ['mesh-test/1']

async function handshake(server: NodeIdentity, client: NodeIdentity, session?: Buffer) {
  const listener = createServer(serverTlsOptions(server, { alpn }))
  listener.listen(0, '127.0.0.1')
  await once(listener, 'listening')
  const { port } = listener.address() as AddressInfo
  const accepted = once(listener, 'secureConnection')
  const options = { ...clientTlsOptions(client, { alpn }), host: '127.0.0.1', port }
  const outbound = connect(session === undefined ? options : { ...options, session })
  try {
    const [[inbound]] = await Promise.all([accepted, once(outbound, 'secureConnect')])
    return { inbound: inbound as TLSSocket, outbound, close: () => listener.close() }
  } catch (error) {
    outbound.destroy()
    listener.close()
    throw error
  }
}

test('both ends of a connection authenticate each other', async () => {
  const cluster = new TestCluster()
  const server = await cluster.member()
  const client = await cluster.member({ role: 'worker' })
  const { inbound, outbound, close } = await handshake(server, client)
  const seenByServer = authenticatePeer(inbound, trustOf(server, Date.now()))
  const seenByClient = authenticatePeer(outbound, trustOf(client, Date.now()))
  assert.ok(!('refused' in seenByServer) && !('refused' in seenByClient))
  assert.equal(seenByServer.nodeId, client.nodeId)
  assert.equal(seenByClient.nodeId, server.nodeId)
  assert.equal(outbound.alpnProtocol, alpn[0])
  assert.equal(outbound.getProtocol(), 'TLSv1.3')
  outbound.destroy()
  close()
})

test('the handshake fails on either side for a foreign CA with the same name', async () => {
  const cluster = new TestCluster(1)
  const impostors = new TestCluster(1)
  const member = await cluster.member()
  const impostor = await impostors.member()
  await assert.rejects(handshake(member, impostor))
  await assert.rejects(handshake(impostor, member))
})

test('sessions are never resumed', async () => {
  const cluster = new TestCluster()
  const server = await cluster.member()
  const client = await cluster.member()
  const first = await handshake(server, client)
  const sessions: Buffer[] = []
  first.outbound.on('session', (session) => sessions.push(session))
  first.inbound.write('x')
  await once(first.outbound, 'data')
  first.outbound.destroy()
  first.close()
  const second = await handshake(server, client, sessions[0])
  assert.equal(second.outbound.isSessionReused(), false)
  second.outbound.destroy()
  second.close()
})
