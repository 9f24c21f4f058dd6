import assert from 'node:assert/strict'
import { once } from 'node:events'
import { afterEach, beforeEach, test } from 'node:test'
import { connect, type ConnectionOptions } from 'node:tls'
import { clientTlsOptions } from '#mesh/identity/tls-options.ts'
import { signalBytes } from '#ingress/detour/signal.ts'
import {
  encodeCount,
  encodeTunnelFrame,
  frameType,
  type FrameType,
} from '#ingress/tunnel/tunnel-frame.ts'
import { maxTunnelsPerPeer } from '#ingress/tunnel/tunnel-server.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { openFrame, RawPeer } from '#test/support/io/raw-peer.ts'
import { TestNode } from '../test-node.ts'
import { endpointOf, taskAt } from '../test-routes.ts'
import { roundTrip, TestTasks } from '../test-tasks.ts'
import { openTwoNodes } from '../two-nodes.ts'

const cluster = new TestCluster()
const addresses = ['127.0.50.41', '127.0.50.42'] as const
const [entryAddress, taskAddress] = addresses
let tasks: TestTasks
let first: TestNode
let second: TestNode
let port: number

// An echo task runs on the second node, and the first node routes clients to it.
beforeEach(async () => {
  tasks = new TestTasks()
  ;({ first, second, port } = await openTwoNodes(cluster, addresses))
  const endpoints = [endpointOf('b', second.id)]
  first.route({ port, endpoints, peers: [second.peer] })
  const localTasks = [taskAt('b', await tasks.echo())]
  second.route({ port, endpoints, peers: [first.peer], localTasks })
  await eventually(() => assert.equal(first.isPeerReachable(second.id), true))
})

afterEach(() => {
  tasks.close()
  first.worker.stop()
  second.worker.stop()
})

const open = (stream: number): Uint8Array => openFrame(stream, 'b')

const data = (stream: number, bytes: number): Uint8Array =>
  encodeTunnelFrame(stream, frameType.data, new Uint8Array(bytes))

interface Attack {
  readonly name: string
  readonly initialFrames: readonly Uint8Array[]
  readonly framesAfterReady: readonly Uint8Array[]
  readonly reason: RegExp
}

const attacks: readonly Attack[] = [
  {
    name: 'noise',
    initialFrames: [Buffer.from('GET / HTTP/1.1\r\nHost: x\r\n\r\n')],
    framesAfterReady: [],
    reason: /tunnel\/malformed.*unknown type/,
  },
  {
    name: 'a frame of sixteen megabytes',
    initialFrames: [Uint8Array.of(0, 0, 0, 1, frameType.data, 0xff, 0xff, 0xff)],
    framesAfterReady: [],
    reason: /type 2 of 16777215 bytes/,
  },
  {
    name: 'an unknown frame type',
    initialFrames: [encodeTunnelFrame(1, 77 as FrameType)],
    framesAfterReady: [],
    reason: /unknown type 77/,
  },
  {
    name: 'a malformed OPEN',
    initialFrames: [encodeTunnelFrame(1, frameType.open, new Uint8Array(60).fill(9))],
    framesAfterReady: [],
    reason: /OPEN with/,
  },
  {
    name: 'a reused stream id',
    initialFrames: [open(5), open(5)],
    framesAfterReady: [],
    reason: /OPEN out of order/,
  },
  {
    name: 'DATA beyond the credit',
    initialFrames: [open(1)],
    // The test does not read the echo, so the task stops reading and no more credit is granted.
    framesAfterReady: Array.from({ length: 400 }, () => data(1, 65_536)),
    reason: /DATA exceeds the credit/,
  },
  {
    name: 'credit beyond the window',
    initialFrames: [open(1)],
    framesAfterReady: [encodeTunnelFrame(1, frameType.credit, encodeCount(2 ** 31))],
    reason: /CREDIT exceeds the maximum window/,
  },
  {
    name: 'a request for a detour to a port that is not of the cluster',
    initialFrames: [
      encodeTunnelFrame(
        0,
        frameType.signal,
        Buffer.alloc(signalBytes, 'a').fill(Uint8Array.of(2, 22), 0, 2),
      ),
    ],
    framesAfterReady: [],
    reason: /names no port of a node/,
  },
  {
    name: 'DRAIN as the dialling side',
    initialFrames: [encodeTunnelFrame(0, frameType.drain, Buffer.from('b'))],
    framesAfterReady: [],
    reason: /DRAIN from the dialling side/,
  },
]

for (const { name, initialFrames, framesAfterReady, reason } of attacks) {
  test(`disconnects a member that sends ${name}, logs why, and keeps serving`, async () => {
    const bystander = tasks.client(entryAddress, port)
    bystander.write('before')
    await once(bystander, 'data')
    const peer = await RawPeer.dial(first, second)
    peer.send(...initialFrames)
    if (framesAfterReady.length > 0) {
      await eventually(() => assert.ok(peer.frameTypes.includes(frameType.ready)))
      peer.send(...framesAfterReady)
    }
    await eventually(() => assert.equal(peer.isClosed, true))
    await eventually(() => assert.match(second.warnings().join('\n'), reason))
    assert.equal(await roundTrip(bystander, 'after'), 'after')
    assert.equal(await roundTrip(tasks.client(entryAddress, port), 'new'), 'new')
  })
}

test('a flood of OPENs stays within the stream limit and does not affect other tunnels', async () => {
  const peer = await RawPeer.dial(first, second)
  for (let stream = 1; stream <= 5000; stream++) peer.send(open(stream))
  await eventually(() => {
    const refused = peer.frameTypes.filter((type) => type === frameType.reset).length
    assert.ok(refused >= 5000 - 4096, String(refused))
  })
  assert.equal(await roundTrip(tasks.client(entryAddress, port), 'still served'), 'still served')
  assert.ok(peer.frameTypes.filter((type) => type === frameType.ready).length <= 4096)
  peer.close()
  await eventually(() => {
    const last = second.messages.findLast((message) => message.kind === 'counters')
    assert.equal(last?.counts.tasks[0]?.open, 0)
  })
})

test('a member that opens tunnels without end is refused, and its clients are still served', async () => {
  // A dial that is refused never resolves. The member's own ingress has a few tunnels already.
  for (let at = 0; at < maxTunnelsPerPeer - 8; at++) await RawPeer.dial(first, second)
  assert.doesNotMatch(second.warnings().join('\n'), /too many tunnels/)
  for (let at = 0; at < 9; at++) RawPeer.dial(first, second).catch(() => {})
  await eventually(() => assert.match(second.warnings().join('\n'), /too many tunnels/))
  assert.equal(await roundTrip(tasks.client(entryAddress, port), 'new'), 'new')
})

test('never resumes a TLS session', async () => {
  const options: ConnectionOptions = {
    ...clientTlsOptions(first.identity, { alpn: ['mesh-tunnel/3'] }),
    host: taskAddress,
    port: second.dataPathPort,
  }
  const sessions: Buffer[] = []
  const socket = connect(options)
  socket.on('session', (session) => sessions.push(session))
  await once(socket, 'secureConnect')
  // Tickets would arrive after the handshake, before the PONG for this PING.
  socket.write(encodeTunnelFrame(0, frameType.ping, encodeCount(1)))
  await once(socket, 'data')
  const session = sessions.at(-1) ?? socket.getSession()
  socket.destroy()
  const again = connect({ ...options, ...(session !== undefined && { session }) })
  await once(again, 'secureConnect')
  assert.equal(again.isSessionReused(), false)
  again.destroy()
})

test('ten certificate renewals on both sides fail no connection', async () => {
  const longLived = tasks.client(entryAddress, port)
  let failures = 0
  let requests = 0
  let isDone = false
  const requestLoop = (async () => {
    while (!isDone) {
      const response = await roundTrip(tasks.client(entryAddress, port), `q${requests++}`).catch(
        () => null,
      )
      if (response === null) failures += 1
    }
  })()
  try {
    for (let round = 0; round < 10; round++) {
      for (const node of [first, second]) {
        const identity = { ...node.identity, certificatePem: cluster.renew(node.identity) }
        node.worker.receive({ kind: 'identity', identity })
      }
      longLived.write(`round ${round}`)
      await once(longLived, 'data')
      const before = requests
      await eventually(() => assert.ok(requests > before + 3))
    }
  } finally {
    isDone = true
  }
  await requestLoop
  assert.equal(await roundTrip(longLived, 'end'), 'end')
  assert.deepEqual([failures, requests > 30], [0, true])
})
