import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, createServer, type AddressInfo, type TcpNetConnectOpts } from 'node:net'
import { afterEach, test } from 'node:test'
import { parseHostPort } from '#mesh/base/host-port.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { silentLog, type Log } from '#mesh/base/log.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { NodeIdentity } from '#mesh/identity/node-identity.ts'
import type { PeerIdentity } from '#mesh/identity/verify-peer.ts'
import { maxFrameBytes } from '#mesh/transport/libp2p/framed-stream.ts'
import { securedAlpn } from '#mesh/transport/libp2p/identity-probe.ts'
import { Libp2pTransport, maxConnectionsPerPeer } from '#mesh/transport/libp2p/libp2p-transport.ts'
import type { DialTarget, FrameStream } from '#mesh/transport/transport.ts'
import { DaemonDetours } from '#node/ingress-control/daemon-detours.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { systemRandom } from '#platform/runtime/system-random.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { buildTable } from '#test/src/ingress/test-routes.ts'
import { eventually } from '#test/support/eventually.ts'
import { assertBurstIsSpread, connected } from '#test/support/load/handshake-burst.ts'
import { agreeOnSecurity, dialTls } from '#test/support/load/unauthenticated-clients.ts'

const topic = 'test/topic'
const frames = '/test/frames/1'
const requests = '/test/requests/1'
const streams = '/test/streams/1'

const running = new Set<Libp2pTransport>()

afterEach(async () => {
  await Promise.all([...running].map((transport) => transport.stop()))
  running.clear()
})

interface StartOptions {
  readonly isMember?: (peer: PeerIdentity) => boolean
  readonly port?: number
  readonly version?: string | undefined
  readonly log?: Log
  readonly detours?: DaemonDetours
  readonly prepare?: (transport: Libp2pTransport) => void
}

async function start(identity: NodeIdentity, options: StartOptions = {}): Promise<Libp2pTransport> {
  const { isMember = () => true, port = 0, log = silentLog, version, detours } = options
  const transport = await Libp2pTransport.create(
    { identity, listen: { host: '127.0.0.1', port }, topics: [topic], isMember, version },
    { clock: systemClock, random: systemRandom, log, ...(detours && { detours }) },
  )
  options.prepare?.(transport)
  await transport.start()
  running.add(transport)
  return transport
}

const targetOf = ({ nodeId, peerId }: NodeIdentity, at: Libp2pTransport): DialTarget => ({
  node: nodeId,
  peerId,
  address: at.address,
})

async function stop(transport: Libp2pTransport): Promise<void> {
  running.delete(transport)
  await transport.stop()
}

const text = (bytes: Uint8Array): string => new TextDecoder().decode(bytes)
const bytes = (message: string): Uint8Array => new TextEncoder().encode(message)

async function slowEcho(frame: Uint8Array): Promise<Uint8Array> {
  await new Promise((resolve) => setTimeout(resolve, 100))
  return frame
}

/** Starts `count` nodes, and waits until all are connected to each other. */
async function mesh(cluster: TestCluster, count: number, options: StartOptions = {}) {
  const nodes: { identity: NodeIdentity; transport: Libp2pTransport }[] = []
  for (let n = 0; n < count; n++) {
    const identity = await cluster.member()
    nodes.push({ identity, transport: await start(identity, options) })
  }
  const targets = nodes.map(({ identity, transport }) => targetOf(identity, transport))
  for (const { transport } of nodes) transport.setTargets(targets)
  await eventually(() => {
    for (const { transport } of nodes) assert.equal(transport.connected().length, count - 1)
  })
  return nodes
}

test('delivers frames in order, with their sender', async () => {
  const received: string[] = []
  const [one, two, three] = await mesh(new TestCluster(), 3, {
    prepare: (transport) => {
      transport.onFrame(frames, (from, frame) => received.push(`${from} ${text(frame)}`))
    },
  })
  assert.ok(one !== undefined && two !== undefined && three !== undefined)
  for (let n = 0; n < 20; n++) {
    assert.equal(one.transport.send(two.identity.nodeId, frames, bytes(`${n}`)), true)
  }
  assert.equal(three.transport.send(two.identity.nodeId, frames, new Uint8Array(300_000)), true)
  await eventually(() => assert.equal(received.length, 21))
  const fromOne = received.filter((line) => line.startsWith(one.identity.nodeId))
  assert.deepEqual(
    fromOne,
    Array.from({ length: 20 }, (_, n) => `${one.identity.nodeId} ${n}`),
  )
  assert.equal(one.transport.send(new TestCluster(9).generateNodeId(), frames, bytes('x')), false)
})

test('a request gets a response, fails with the remote code, or times out', async () => {
  const [one, two] = await mesh(new TestCluster(), 2, {
    prepare: (transport) => {
      transport.onRequest(requests, async (_, frame) => {
        const payload = text(frame)
        if (payload === 'fail') throw new MeshError({ code: 'raft/no-leader' })
        if (payload === 'never') await new Promise(() => {})
        return bytes(`re: ${payload}`)
      })
    },
  })
  assert.ok(one !== undefined && two !== undefined)
  const request = (message: string, timeoutMs = 5000): Promise<Uint8Array> =>
    one.transport.request(two.identity.nodeId, requests, bytes(message), timeoutMs)
  const responses = await Promise.all(['a', 'b', 'c'].map((message) => request(message)))
  assert.deepEqual(responses.map(text), ['re: a', 're: b', 're: c'])
  await assert.rejects(request('fail'), /transport\/failed .*raft\/no-leader/)
  await assert.rejects(request('never', 50), /transport\/timeout/)
  const unknownNode = new TestCluster(9).generateNodeId()
  await assert.rejects(
    one.transport.request(unknownNode, requests, bytes('a'), 1000),
    /transport\/unreachable/,
  )
  const waiting = assert.rejects(request('never', 60_000), /transport\/unreachable/)
  await stop(two.transport)
  await waiting
})

test('a stream carries frames both ways and ends on both sides', async () => {
  const ended: string[] = []
  const [one, two] = await mesh(new TestCluster(), 2, {
    prepare: (transport) => {
      transport.onStream(streams, (stream) => {
        stream.onFrame((frame) => stream.send(bytes(`re: ${text(frame)}`)))
        stream.onClose(() => ended.push('accepted'))
      })
    },
  })
  assert.ok(one !== undefined && two !== undefined)
  const stream: FrameStream = await one.transport.openStream(two.identity.nodeId, streams)
  const responses: string[] = []
  stream.onFrame((frame) => responses.push(text(frame)))
  stream.onClose(() => ended.push('opened'))
  assert.equal(stream.send(bytes('hello')), true)
  await eventually(() => assert.deepEqual(responses, ['re: hello']))
  stream.close()
  assert.equal(stream.send(bytes('late')), false)
  await eventually(() => assert.deepEqual(ended.toSorted(), ['accepted', 'opened']))
  await assert.rejects(
    one.transport.openStream(two.identity.nodeId, '/test/unknown/1'),
    /transport\/unreachable/,
  )
})

test('buffers frames that arrive before a listener is set', async () => {
  const accepted: FrameStream[] = []
  const [one, two] = await mesh(new TestCluster(), 2, {
    prepare: (transport) => transport.onStream(streams, (stream) => accepted.push(stream)),
  })
  assert.ok(one !== undefined && two !== undefined)
  const stream = await one.transport.openStream(two.identity.nodeId, streams)
  let sent = 0
  while (stream.send(new Uint8Array(1_000_000))) sent++
  assert.ok(sent >= 8 && sent < 20, `the queue has a limit (${sent} frames)`)
  await eventually(() => assert.equal(accepted.length, 1))
  let received = 0
  accepted[0]?.onFrame(() => received++)
  await eventually(() => assert.equal(received, sent))
  assert.equal(stream.send(bytes('more')), true)
})

test('a frame above the limit is never sent', async () => {
  const [one, two] = await mesh(new TestCluster(), 2, {
    prepare: (transport) => transport.onFrame(frames, () => {}),
  })
  assert.ok(one !== undefined && two !== undefined)
  const tooLong = new Uint8Array(maxFrameBytes + 1)
  assert.equal(one.transport.send(two.identity.nodeId, frames, tooLong), false)
  await assert.rejects(
    one.transport.request(two.identity.nodeId, requests, tooLong, 1000),
    /transport\/unreachable/,
  )
})

test('closed streams do not count against the stream limit', async () => {
  const [one, two] = await mesh(new TestCluster(), 2, {
    prepare: (transport) => transport.onStream(streams, (stream) => stream.onFrame(() => {})),
  })
  assert.ok(one !== undefined && two !== undefined)
  for (let n = 0; n < 300; n++) {
    const stream = await one.transport.openStream(two.identity.nodeId, streams)
    stream.close()
  }
})

test('a published message reaches every other node once', async () => {
  const received = new Map<Libp2pTransport, string[]>()
  const nodes = await mesh(new TestCluster(), 3, {
    prepare: (transport) => {
      received.set(transport, [])
      transport.onPublished(topic, (data) => received.get(transport)?.push(text(data)))
    },
  })
  const [one, two, three] = nodes.map(({ transport }) => transport)
  assert.ok(one !== undefined && two !== undefined && three !== undefined)
  await eventually(() => {
    one.publish(topic, bytes('early'))
    assert.ok(received.get(two)?.includes('early') === true)
    assert.ok(received.get(three)?.includes('early') === true)
  })
  one.publish(topic, bytes('once'))
  await eventually(() => {
    for (const other of [two, three]) {
      const copies = received.get(other)?.filter((message) => message === 'once')
      assert.equal(copies?.length, 1)
    }
  })
  assert.deepEqual(received.get(one), [])
})

test('reports a stopped peer as down and refused, and reconnects when it restarts', async () => {
  const cluster = new TestCluster()
  const [one, two] = await mesh(cluster, 2)
  assert.ok(one !== undefined && two !== undefined)
  const events: string[] = []
  one.transport.onConnection((node, event) => {
    assert.equal(node, two.identity.nodeId)
    events.push(event)
  })
  const port = parseHostPort(two.transport.address)?.port
  assert.ok(port !== undefined)
  await stop(two.transport)
  await eventually(() => assert.deepEqual(events.slice(0, 2), ['down', 'refused']))
  assert.deepEqual(one.transport.connected(), [])
  const received: string[] = []
  await start(two.identity, {
    port,
    prepare: (transport) => transport.onFrame(frames, (_, frame) => received.push(text(frame))),
  })
  await eventually(() => assert.equal(events.at(-1), 'up'))
  await eventually(() => {
    one.transport.send(two.identity.nodeId, frames, bytes('again'))
    assert.ok(received.includes('again'))
  })
})

test('rejects a peer from a foreign CA with the same name, and logs the reason', async () => {
  const cluster = new TestCluster(1)
  const member = await cluster.member()
  const impostor = await new TestCluster(1).member({ node: cluster.generateNodeId() })
  const reasons: unknown[] = []
  const log: Log = { ...silentLog, warn: (fields) => reasons.push(fields['reason']) }
  const inside = await start(member, { log })
  // The impostor trusts the real CA, so that only the member's check can fail.
  const trusting = { ...impostor, caCertificatesPem: [cluster.ca.caCertificatePem] }
  const outside = await start(trusting)
  outside.setTargets([targetOf(member, inside)])
  await eventually(() => assert.match(String(reasons[0]), /not issued by the CA/))
  assert.deepEqual(inside.connected(), [])
  inside.setTargets([targetOf(impostor, outside)])
  await new Promise((resolve) => setTimeout(resolve, 300))
  assert.deepEqual(inside.connected(), [])
})

test('logs a non-libp2p client with the reason, but not a port scan', async () => {
  const warnings: unknown[] = []
  const log: Log = { ...silentLog, warn: (fields) => warnings.push(fields) }
  const inside = await start(await new TestCluster().member(), { log })
  const { host, port } = parseHostPort(inside.address) ?? { host: '', port: 0 }
  const portScan = connect({ host, port })
  await once(portScan, 'connect')
  portScan.end().resume()
  await once(portScan, 'close')
  const httpClient = connect({ host, port }).on('error', () => {})
  httpClient.end('GET / HTTP/1.1\r\nHost: mesh\r\nX-Filler: '.padEnd(200, 'x'))
  await eventually(() => assert.equal(warnings.length, 1))
  const [{ reason, ...fields }] = warnings as [{ reason: string }]
  assert.match(reason, /^no handshake: ./)
  assert.deepEqual(fields, { remoteAddress: '127.0.0.1', direction: 'inbound' })
  httpClient.destroy()
})

test('spreads a burst of handshakes over the iterations of the loop', async () => {
  const inside = await start(await new TestCluster().member())
  const address = parseHostPort(inside.address)
  assert.ok(address !== null)
  const open = async () => {
    const socket = await connected(connect(address))
    await agreeOnSecurity(socket)
    return socket
  }
  await assertBurstIsSpread(open, { ALPNProtocols: [securedAlpn] })
})

test('unfinished upgrades time out, and one address cannot block members', async () => {
  const cluster = new TestCluster()
  const self = await cluster.member()
  const other = await cluster.member()
  const reasons = new Set<unknown>()
  const log: Log = { ...silentLog, warn: ({ reason }) => reasons.add(reason) }
  const inside = await start(self, { log })
  const at = { ...parseHostPort(inside.address), localAddress: '127.0.0.2' } as TcpNetConnectOpts
  const begin = `${String.fromCharCode(19)}/multistream/1.0.0\n`
  const security = `${String.fromCharCode(12)}/mesh-tls/1\n`
  const half = ['', begin.slice(0, 5), begin, begin + security]
  let closed = 0
  for (let index = 0; index < 160; index++) {
    const socket = connect(at).on('error', () => {})
    socket.once('close', () => closed++).resume()
    socket.write(half[index % half.length] ?? '')
  }
  await eventually(() => assert.ok(reasons.has('too many unauthenticated connections')))
  const outside = await start(other)
  outside.setTargets([targetOf(self, inside)])
  await eventually(() => assert.equal(inside.connected().length, 1))
  await eventually(() => assert.equal(closed, 160))
})

test('rejects a peer that is not the one that was dialed', async () => {
  const cluster = new TestCluster()
  const one = await cluster.member()
  const two = await cluster.member()
  const absent = await cluster.member()
  const reasons: unknown[] = []
  const log: Log = { ...silentLog, warn: (fields) => reasons.push(fields['reason']) }
  const dialer = await start(one, { log })
  const listening = await start(two)
  dialer.setTargets([{ node: absent.nodeId, peerId: absent.peerId, address: listening.address }])
  await eventually(() => assert.match(String(reasons[0]), /expected peer/))
  assert.deepEqual(dialer.connected(), [])
})

test('a removed member loses its connection and does not get a new one', async () => {
  const removed = new Set<NodeId>()
  const isMember = ({ nodeId }: PeerIdentity): boolean => !removed.has(nodeId)
  const [one, two, three] = await mesh(new TestCluster(), 3, { isMember })
  assert.ok(one !== undefined && two !== undefined && three !== undefined)
  removed.add(three.identity.nodeId)
  one.transport.recheckPeers()
  two.transport.recheckPeers()
  await eventually(() => assert.deepEqual(three.transport.connected(), []))
  // Long enough for several redials of the removed node, whose back-off starts at 200 ms.
  await new Promise((resolve) => setTimeout(resolve, 700))
  assert.deepEqual(three.transport.connected(), [])
  assert.deepEqual(one.transport.connected(), [two.identity.nodeId])
})

test('opening a stream fails cleanly if the connection closes at the same moment', async () => {
  let isMember = true
  const [one, two] = await mesh(new TestCluster(), 2, {
    isMember: () => isMember,
    prepare: (transport) => transport.onRequest(requests, async (_, frame) => frame),
  })
  assert.ok(one !== undefined && two !== undefined)
  const other = two.identity.nodeId
  // Once the muxer knows the round-trip time, it sends a window update for each new stream at once.
  await one.transport.request(other, requests, bytes('hello'), 5000)
  const opening = one.transport.openStream(other, streams)
  isMember = false
  one.transport.recheckPeers()
  await assert.rejects(opening, MeshError)
})

test('an exception in a frame listener aborts the stream, but not the process', async () => {
  const received: string[] = []
  const [one, two] = await mesh(new TestCluster(), 2, {
    prepare: (transport) => {
      transport.onFrame(frames, (_, frame) => {
        if (text(frame) === 'bad') throw new Error('listener failed')
        received.push(text(frame))
      })
    },
  })
  assert.ok(one !== undefined && two !== undefined)
  one.transport.send(two.identity.nodeId, frames, bytes('bad'))
  await eventually(() => {
    one.transport.send(two.identity.nodeId, frames, bytes('good'))
    assert.ok(received.includes('good'))
  })
})

test('new connections use a renewed certificate', async () => {
  const cluster = new TestCluster()
  const member = await cluster.member()
  const expired = await cluster.member({ nowMs: Date.now() - 91 * 24 * 3600 * 1000 })
  const one = await start(member)
  const two = await start(expired)
  two.setTargets([targetOf(member, one)])
  await new Promise((resolve) => setTimeout(resolve, 400))
  assert.deepEqual(two.connected(), [])
  two.useIdentity({ ...expired, certificatePem: cluster.renew(expired) })
  await eventually(() => assert.deepEqual(one.connected(), [expired.nodeId]))
})

test('connected peers see the new role after a promotion', async () => {
  const cluster = new TestCluster()
  const manager = await cluster.member()
  const worker = await cluster.member({ role: 'worker' })
  const one = await start(manager)
  const two = await start(worker)
  two.setTargets([targetOf(manager, one)])
  await eventually(() => assert.deepEqual(one.connected(), [worker.nodeId]))
  assert.deepEqual(one.managers(), [])
  const promoted = { ...worker, role: 'manager' as const }
  two.useIdentity({ ...promoted, certificatePem: cluster.renew(promoted) })
  await eventually(() => assert.deepEqual(one.managers(), [worker.nodeId]))
})

test('replaces connections after a CA rotation without a disconnect or a lost frame', async () => {
  const cluster = new TestCluster()
  const next = new TestCluster(1)
  const received: string[] = []
  const published = new Set<string>()
  const replaced = new Set<unknown>()
  const info: Log['info'] = ({ node }, message) => {
    if (message.startsWith('connection replaced')) replaced.add(node)
  }
  const nodes = await mesh(cluster, 2, {
    log: { ...silentLog, info },
    prepare: (transport) => {
      transport.onFrame(frames, (_, frame) => received.push(text(frame)))
      transport.onRequest(requests, (_, frame) => slowEcho(frame))
      transport.onPublished(topic, (data) => published.add(text(data)))
    },
  })
  const [one, two] = nodes as [(typeof nodes)[0], (typeof nodes)[0]]
  const events: string[] = []
  for (const { transport } of nodes) transport.onConnection((_, event) => events.push(event))
  let isStopped = false
  const traffic = (async () => {
    for (let count = 0; !isStopped || count === 0; count++) {
      const message = bytes(String(count))
      assert.ok(one.transport.send(two.identity.nodeId, frames, message))
      await two.transport.request(one.identity.nodeId, requests, message, 5000)
    }
  })()
  const both = [cluster, next].map(({ ca }) => ca.caCertificatePem)
  for (const caCertificatesPem of [both, both.slice(1)]) {
    for (const { identity, transport } of nodes) {
      const certificatePem = next.renew(identity)
      transport.useIdentity({ ...identity, certificatePem, caCertificatesPem })
    }
  }
  await eventually(() => assert.equal(replaced.size, 2))
  // Waits until both sides have closed the old connection.
  await new Promise((resolve) => setTimeout(resolve, 5000))
  isStopped = true
  await traffic
  assert.deepEqual(events, [], 'the nodes stayed connected')
  assert.deepEqual(
    received,
    received.map((_, at) => String(at)),
  )
  for (const { identity, transport } of nodes) transport.publish(topic, bytes(identity.nodeId))
  await eventually(() => assert.equal(published.size, 2, 'broadcasts work in both directions'))
})

test("resets a connection that presents this node's own certificate", async () => {
  const self = await new TestCluster().member()
  const inside = await start(self)
  const { host, port } = parseHostPort(inside.address) ?? { host: '', port: 0 }
  for (let tries = 0; tries < 3; tries++) {
    const socket = connect({ host, port })
    await agreeOnSecurity(socket)
    const credentials = { cert: self.certificatePem, key: self.tlsKeyPem }
    const result = await dialTls(socket, {
      alpn: ['mesh-libp2p/3'],
      credentials,
      payload: 'hello',
    })
    assert.ok(result.isClosed)
    assert.equal(result.response.length, 0)
  }
  assert.deepEqual(inside.connected(), [])
})

test('connects consecutive releases, and both sides log why distant ones do not', async () => {
  const cluster = new TestCluster()
  const nodeOf = async (version: string) => {
    const identity = await cluster.member()
    const reasons: unknown[] = []
    const log: Log = { ...silentLog, warn: (fields) => reasons.push(fields['reason']) }
    const transport = await start(identity, { log, version })
    return { transport, reasons, target: targetOf(identity, transport) }
  }
  const [old, current, next, distant] = await Promise.all(
    ['1.6.0', '1.7.0', '1.8.1', '1.9.0'].map(nodeOf),
  )
  assert.ok(old && current && next && distant)
  old.transport.setTargets([current.target, next.target])
  current.transport.setTargets([next.target, distant.target])
  await eventually(() => {
    const expected = [old.target.node, next.target.node].toSorted()
    assert.deepEqual(current.transport.connected().toSorted(), expected)
    assert.match(next.reasons.join(), /runs meshd 1.6, and this node 1.8.1; versions in one/)
    assert.match(distant.reasons.join(), /runs meshd 1.7, and this node 1.9.0/)
    assert.match(current.reasons.join(), /runs another version, and this node 1.7.0/)
  })
  assert.deepEqual(distant.transport.connected(), [])

  const prober = await nodeOf('1.9.0')
  assert.equal(await prober.transport.probeIdentity(distant.target.address), distant.target.node)
  prober.transport.setTargets([distant.target])
  await eventually(() => assert.equal(distant.transport.connected().length, 1))
})

test('a member keeps only its newest few connections', async () => {
  const cluster = new TestCluster()
  const own = await cluster.member()
  const greedy = await cluster.member({ role: 'worker' })
  const transport = await start(own)
  const closed: number[] = []
  for (let at = 0; at < maxConnectionsPerPeer + 2; at++) {
    const copy = await start(greedy)
    copy.onConnection((_, event) => {
      if (event !== 'down') return
      closed.push(at)
      copy.setTargets([])
    })
    copy.setTargets([targetOf(own, transport)])
    await eventually(() => assert.equal(copy.connected().length, 1))
  }
  await eventually(() => assert.deepEqual(closed.slice(0, 2), [0, 1]))
})

test('a daemon dials directly if its ingress grants useless tickets', async (t) => {
  const cluster = new TestCluster()
  const own = await cluster.member()
  const peer = await cluster.member()
  let wasted = 0
  const relay = createServer((socket) => {
    wasted++
    socket.destroy()
  }).listen(0, '127.0.0.1')
  t.after(() => relay.close())
  await once(relay, 'listening')
  const dataPath = { host: '127.0.0.1', port: (relay.address() as AddressInfo).port }
  const detours = new DaemonDetours(systemClock, { control: dataPath, gossip: dataPath, dataPath })
  const table = buildTable(own.nodeId, { port: 80 })
  const grant = { relay: own.nodeId, token: '00'.repeat(16) }
  detours.attach({
    table: () => table,
    send(message) {
      if (message.kind === 'detour-request') {
        queueMicrotask(() => detours.onGrant({ kind: 'detour-grant', id: message.id, grant }))
      }
      return true
    },
  })
  detours.setWay(peer.nodeId, true, own.nodeId)
  const transport = await start(own, { detours })
  transport.setTargets([targetOf(peer, await start(peer))])
  await eventually(() => assert.deepEqual(transport.connected(), [peer.nodeId]))
  assert.equal(wasted, 1)
})
