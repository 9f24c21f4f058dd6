import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { afterEach, beforeEach, test } from 'node:test'
import { connect as connectTls } from 'node:tls'
import { handshakeLimits } from '#mesh/base/admission-limits.ts'
import { clientTlsOptions } from '#mesh/identity/tls-options.ts'
import { tunnelProtocol } from '#ingress/tls/secure-channel.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { assertBurstIsSpread, connected } from '#test/support/load/handshake-burst.ts'
import { connectResult } from '../test-tasks.ts'
import { openTwoNodes, waitForTunnels, type TwoNodes } from '../two-nodes.ts'

const cluster = new TestCluster()
const { total, perAddress } = handshakeLimits
let nodes: TwoNodes
let sockets: Socket[]

beforeEach(async () => {
  sockets = []
  nodes = await openTwoNodes(cluster, ['127.0.50.141', '127.0.50.142'])
  const { second, port } = nodes
  second.route({ port })
  await eventually(async () => {
    const probe = connect({ host: second.address, port: second.dataPathPort })
    assert.equal(await connectResult(probe), 'connected')
  })
})

afterEach(() => {
  for (const socket of sockets) socket.destroy()
  nodes.first.worker.stop()
  nodes.second.worker.stop()
})

/** Opens connections to the second node's data path that never start a handshake. */
async function flood(localAddress: string, count: number): Promise<void> {
  const { address: host, dataPathPort: port } = nodes.second
  const opened = Array.from({ length: count }, () => connect({ host, port, localAddress }))
  for (const socket of opened) sockets.push(socket.on('error', () => {}).resume())
  await Promise.all(
    opened.map((socket) => new Promise((done) => socket.once('connect', done).once('close', done))),
  )
}

const openCount = (): number => sockets.filter((socket) => !socket.closed).length
const hasWarned = (pattern: RegExp): boolean => nodes.second.warnings().some((w) => pattern.test(w))

test('limits the unauthenticated connections of one address, and frees closed ones', async () => {
  await flood('127.0.50.143', perAddress + 20)
  await eventually(() => assert.equal(openCount(), perAddress))
  assert.ok(hasWarned(/too many unauthenticated connections/))
  for (const socket of sockets.splice(0)) socket.destroy()
  const { address: host, dataPathPort: port } = nodes.second
  const options = clientTlsOptions(nodes.first.identity, { alpn: [tunnelProtocol] })
  await eventually(async () => {
    const socket = connect({ host, port, localAddress: '127.0.50.143' }).on('error', () => {})
    sockets.push(socket)
    await once(
      connectTls({ ...options, socket }).on('error', () => {}),
      'secureConnect',
    )
  })
})

test('spreads a burst of handshakes over the iterations of the loop', async () => {
  const { address: host, dataPathPort: port } = nodes.second
  const open = () => connected(connect({ host, port }))
  await assertBurstIsSpread(open, { ALPNProtocols: [tunnelProtocol] })
})

test('lets a member in while unauthenticated peers hold every handshake slot', async () => {
  const { first, second, port } = nodes
  for (let at = 0; at < total / perAddress; at++) await flood(`127.0.50.${150 + at}`, perAddress)
  first.route({ port, peers: [second.peer] })
  second.route({ port, peers: [first.peer] })
  await waitForTunnels(nodes)
  assert.ok(hasWarned(/evicted for a connection from another address/))
})
