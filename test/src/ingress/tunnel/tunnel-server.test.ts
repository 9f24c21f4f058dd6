import assert from 'node:assert/strict'
import { afterEach, beforeEach, test } from 'node:test'
import { nodeId } from '../../../../mesh/base/ids.ts'
import type { PeerIdentity } from '../../../../mesh/identity/verify-peer.ts'
import type { Loop } from '../../../../src/io/loop.ts'
import { LocalDialer } from '../../../../src/ingress/upstream/local-dialer.ts'
import { RouteIndex } from '../../../../src/ingress/upstream/route-index.ts'
import type { ChannelHandler, SecureChannel } from '../../../../src/ingress/tls/secure-channel.ts'
import { PeerStatsMap, TrafficStatsMap } from '../../../../src/ingress/stats/traffic-stats.ts'
import { TunnelServer } from '../../../../src/ingress/tunnel/tunnel-server.ts'
import { WindowPool } from '../../../../src/ingress/tunnel/flow-control.ts'
import { NetDatagrams } from '../../../../src/ingress/udp/net-datagrams.ts'
import {
  encodeCount,
  encodeOpen,
  encodeTunnelFrame,
  FrameDecoder,
  frameType,
  type FrameType,
} from '../../../../src/wire/tunnel-frame.ts'
import { FakeClock } from '../../../support/fakes/fake-clock.ts'
import { tableOf } from '../test-routes.ts'
import { testLoop } from '../../../support/io/test-loop.ts'

const self = nodeId('0'.repeat(25))
const peerNode = nodeId('1'.repeat(25))

class FakeChannel implements SecureChannel {
  readonly #decoder = new FrameDecoder((frame) => this.heard.push(frame.type))
  readonly heard: FrameType[] = []
  isDestroyed = false
  handler: ChannelHandler | null = null

  write(bytes: Uint8Array, length: number): void {
    this.#decoder.push(bytes, length)
    setImmediate(() => this.handler?.onWritten())
  }

  pause(): void {}

  resume(): void {}

  destroy(): void {
    this.isDestroyed = true
  }
}

let clock: FakeClock
let loop: Loop
let routes: RouteIndex
let refused: string[]
let met: string[]
let server: TunnelServer

beforeEach(() => {
  clock = new FakeClock()
  loop = testLoop(clock)
  routes = new RouteIndex()
  refused = []
  met = []
  const traffic = new TrafficStatsMap()
  const onExhausted = assert.fail
  server = new TunnelServer({
    loop,
    clock,
    routes,
    traffic,
    peers: new PeerStatsMap(),
    windows: WindowPool.forWorker(),
    dialer: new LocalDialer({
      ...{ loop, datagrams: new NetDatagrams(loop), routes, traffic, onExhausted },
      maxFlows: 0,
    }),
    onListening: () => {},
    onListenFailed: () => {},
    onRefused: (_, because) => refused.push(because),
    onPeerConnected: (node) => met.push(node),
  })
  member({})
})

afterEach(() => {
  server.destroyAll()
  loop.stop()
})

const member = (more: { readonly isDead?: boolean }): void =>
  routes.replace(tableOf(self, { port: 80, peers: [{ node: peerNode, address: 'x:1', ...more }] }))

function accepted(notAfterMs = Number.MAX_SAFE_INTEGER): FakeChannel {
  const channel = new FakeChannel()
  const peer: PeerIdentity = {
    nodeId: peerNode,
    clusterId: '2'.repeat(25),
    role: 'worker',
    peerId: 'p'.repeat(52),
    serial: '01',
    keyDigest: '00',
    issuedAtMs: 0,
    notAfterMs,
  }
  channel.handler = server.onAccept(channel, peer)
  assert.ok(channel.handler !== null)
  return channel
}

const ping = encodeTunnelFrame(0, frameType.ping, encodeCount(1))
/** Of a stream that has ended here: nobody minds it. */
const data = encodeTunnelFrame(1, frameType.data, Buffer.from('x'))

/** Time passes; with `talking`, the peer says something every second. */
async function pass(ms: number, talking?: FakeChannel, says = ping): Promise<void> {
  for (let passed = 0; passed < ms; passed += 500) {
    clock.advance(500)
    if (passed % 1000 === 0) talking?.handler?.onBytes(says)
    await settle()
  }
}

async function settle(): Promise<void> {
  for (let at = 0; at < 10; at++) await new Promise((resolve) => setImmediate(resolve))
}

/** For a task that nobody runs. */
function openFrame(stream: number): Uint8Array {
  const address = { host: '192.0.2.7', port: 1 }
  const request = { task: 'a', generation: 1, targetPort: 80, proxyProtocol: 'none' } as const
  const payload = encodeOpen({ ...request, client: address, destination: address })
  return encodeTunnelFrame(stream, frameType.open, payload)
}

test('whoever comes and is welcome is there to be dialled, too', () => {
  accepted()
  assert.deepEqual(met, [peerNode])
})

test('a peer that has been silent for ten seconds is gone, and the log says so', async () => {
  const channel = accepted()
  await pass(9500)
  assert.equal(channel.isDestroyed, false)
  await pass(1500)
  assert.equal(channel.isDestroyed, true)
  assert.deepEqual(refused, ['idle timeout'])
})

test('one whose PING waits behind what it has to say is not silent', async () => {
  const channel = accepted()
  channel.handler?.onBytes(openFrame(1))
  await pass(20_000, channel, data)
  member({ isDead: true })
  await pass(20_000, channel, data)
  assert.deepEqual([channel.isDestroyed, refused], [false, []])
})

test('nor is one that was not listened to: what it has said meanwhile is heard first', async () => {
  const channel = accepted()
  clock.advance(60_000)
  channel.handler?.onBytes(ping)
  await settle()
  assert.equal(channel.isDestroyed, false)
})

test('one that membership calls dead, too, is gone after a few pings; one that pings stays', async () => {
  const silent = accepted()
  const talking = accepted()
  member({ isDead: true })
  await pass(4000, talking)
  assert.deepEqual([silent.isDestroyed, talking.isDestroyed], [true, false])
})

test('a peer whose certificate has ended meanwhile gets nothing new', async () => {
  const channel = accepted(clock.nowMs() + 60_000)
  await pass(61_000, channel)
  channel.handler?.onBytes(openFrame(1))
  await settle()
  assert.ok(channel.heard.includes(frameType.gone))
  assert.equal(channel.isDestroyed, false)
})
