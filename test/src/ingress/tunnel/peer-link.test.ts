import assert from 'node:assert/strict'
import { afterEach, beforeEach, test } from 'node:test'
import { DilatedClock } from '#mesh/base/dilated-clock.ts'
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import type { PeerIdentity } from '#mesh/identity/verify-peer.ts'
import type { Loop } from '#platform/io/loop.ts'
import type { DialRequest } from '#ingress/upstream/local-dialer.ts'
import type { ChannelRoute } from '#ingress/detour/detour-dialer.ts'
import { DialQueue } from '#ingress/tunnel/dial-queue.ts'
import { PeerLink } from '#ingress/tunnel/peer-link.ts'
import {
  handshakeTimedOut,
  type ChannelHandler,
  type SecureChannel,
} from '#ingress/tls/secure-channel.ts'
import { WindowPool } from '#ingress/tunnel/flow-control.ts'
import { PeerStatsMap, type PeerStats } from '#ingress/stats/traffic-stats.ts'
import { encodeCount, encodeTunnelFrame, frameType } from '#ingress/tunnel/tunnel-frame.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { testLoop } from '#test/support/io/test-loop.ts'
import { copyingDecoder } from '#test/support/io/tunnel-frames.ts'

const peer: PeerIdentity = {
  nodeId: nodeId('1'.repeat(25)),
  clusterId: '2'.repeat(25),
  role: 'worker',
  peerId: 'p'.repeat(52),
  serial: '01',
  keyDigest: '00',
  issuedAtMs: 0,
  notAfterMs: Number.MAX_SAFE_INTEGER,
}

const request: DialRequest = {
  task: 'a',
  generation: 1,
  targetPort: 80,
  proxyProtocol: 'none',
  client: { host: '192.0.2.7', port: 5000 },
  destination: { host: '192.0.2.1', port: 80 },
}

const noopDialHandler = { onOpen: () => {}, onFailed: () => {} }

/** A channel whose peer answers each PING while `isResponsive` returns true. */
class FakeChannel implements SecureChannel {
  readonly writeBudgetBytes = Number.POSITIVE_INFINITY
  readonly handler: ChannelHandler
  readonly #decoder = copyingDecoder((frame) => {
    if (frame.type === frameType.open) this.opens += 1
    if (frame.type !== frameType.ping || !this.#isResponsive()) return
    const pong = encodeTunnelFrame(0, frameType.pong, frame.payload)
    if (this.isLossy && ++this.#pings % 2 === 1) {
      this.#losses += this.hasKernelLoss ? 1 : 0
      clock.after(300, () => this.isDestroyed || this.handler.onBytes(pong))
    } else setImmediate(() => this.handler.onBytes(pong))
  })
  readonly #isResponsive: () => boolean
  #pings = 0
  #losses = 0
  /** Every other PONG is late. */
  isLossy = false
  hasKernelLoss = true
  route: ChannelRoute | undefined
  opens = 0
  isDestroyed = false

  constructor(handler: ChannelHandler, isResponsive: () => boolean) {
    this.handler = handler
    this.#isResponsive = isResponsive
  }

  write(bytes: Uint8Array, length: number): void {
    this.#decoder.push(bytes, length)
    setImmediate(() => this.handler.onWritten())
  }

  countLosses(): number {
    return this.#losses
  }

  pause(): void {}

  resume(): void {}

  destroy(): void {
    this.isDestroyed = true
  }
}

/** Only the direct way exists, unless a test adds relays. */
class FakeChannels {
  readonly channels: FakeChannel[] = []
  readonly callBack = null
  isResponsive = true

  readonly relays: NodeId[] = []

  relaysTo = (): NodeId[] => this.relays
  isDraining = (): boolean => false

  addRelay(): void {}

  removeRelay(): void {}

  onSignal(): void {}

  connect(route: ChannelRoute, handler: ChannelHandler): SecureChannel {
    const channel = new FakeChannel(handler, () => this.isResponsive)
    channel.route = route
    this.channels.push(channel)
    return channel
  }
}

let clock: FakeClock
let peerClock: DilatedClock
let loop: Loop
let channels: FakeChannels
let statuses: boolean[]
let failures: string[]
let reachableEvents: number
let hasLanes: boolean
let link: PeerLink
let peers: PeerStatsMap

beforeEach(() => {
  clock = new FakeClock()
  peerClock = new DilatedClock(clock)
  loop = testLoop(clock)
  channels = new FakeChannels()
  statuses = []
  failures = []
  reachableEvents = 0
  hasLanes = false
  peers = new PeerStatsMap()
  link = new PeerLink(
    { node: peer.nodeId, address: { host: '127.0.0.1', port: 1 } },
    {
      loop,
      clock: peerClock,
      tunnelClock: clock,
      detours: channels,
      hasLanes: () => hasLanes,
      onWayChanged: () => {},
      peers,
      windows: WindowPool.forWorker(),
      dials: new DialQueue(clock),
      random: new SeededRandom(1),
      timeoutMs: () => 35_000,
      onStatus: (_, isReachable) => statuses.push(isReachable),
      onReachable: () => (reachableEvents += 1),
      onDrain: () => {},
      onRefused: (_, reason) => failures.push(reason),
    },
  )
})

afterEach(() => {
  link.stop()
  loop.stop()
})

/** Lets all frames in flight arrive. */
async function flushFrames(): Promise<void> {
  for (let at = 0; at < 10; at++) await new Promise((resolve) => setImmediate(resolve))
}

async function advance(ms: number): Promise<void> {
  for (let elapsedMs = 0; elapsedMs < ms; elapsedMs += 100) {
    clock.advance(100)
    await flushFrames()
  }
}

function channel(at: number): FakeChannel {
  const found = channels.channels[at]
  assert.ok(found !== undefined, `channel ${at}`)
  return found
}

async function open(at: number): Promise<void> {
  channel(at).handler.onOpen(peer)
  await flushFrames()
}

test('a peer is reachable once it has answered the first PING, not before', async () => {
  channels.isResponsive = false
  await open(0)
  assert.equal(link.isReachable, false)
  assert.equal(link.dial(request, noopDialHandler), null)
  channel(0).handler.onBytes(encodeTunnelFrame(0, frameType.pong, Uint8Array.of(0, 0, 0, 1)))
  assert.equal(link.isReachable, true)
  assert.deepEqual(statuses, [true])
  assert.equal(reachableEvents, 1)
})

test('stops opening streams to a silent peer within two seconds, and keeps the open ones', async () => {
  await open(0)
  link.dial(request, noopDialHandler)
  await flushFrames()
  channels.isResponsive = false
  await advance(2100)
  assert.deepEqual(statuses, [true, false])
  assert.equal(link.dial(request, noopDialHandler), null)
  assert.equal(channel(0).isDestroyed, false)
  channel(0).handler.onBytes(encodeTunnelFrame(0, frameType.pong, Uint8Array.of(0, 0, 0, 2)))
  channel(0).handler.onBytes(encodeTunnelFrame(0, frameType.pong, Uint8Array.of(0, 0, 0, 3)))
  assert.deepEqual(statuses, [true, false, true])
})

/** Returns the counters after one stream, two answered PINGs, and five seconds of silence. */
async function statsAfterSilence(): Promise<PeerStats> {
  await open(0)
  link.dial(request, noopDialHandler)
  channel(0).handler.onBytes(encodeTunnelFrame(1, frameType.ready))
  await advance(1100)
  channels.isResponsive = false
  await advance(5000)
  return peers.of(peer.nodeId)
}

for (const traffic of ['a stream', 'a dial that was given up', 'overlay packets']) {
  test(`in a slow cluster, a silent link with ${traffic} is left and replaced within the usual time`, async () => {
    peerClock.factor = 8
    await open(0)
    channels.isResponsive = false
    hasLanes = traffic === 'overlay packets'
    if (hasLanes) link.probe()
    const cancel = hasLanes ? null : link.dial(request, noopDialHandler)
    if (traffic === 'a dial that was given up') cancel?.()
    await advance(2100)
    assert.equal(link.isReachable, false)
    await advance(2000)
    assert.equal(channels.channels.length, 2)
  })
}

test('in a slow cluster, a link without traffic waits longer for a PONG', async () => {
  await open(0)
  peerClock.factor = 8
  channels.isResponsive = false
  link.probe()
  await advance(7000)
  assert.deepEqual([link.isReachable, channels.channels.length], [true, 1])
  await advance(2000)
  assert.equal(link.isReachable, false)
})

test('counts round trips in real time, also in a slow cluster', async () => {
  await open(0)
  await advance(10_000)
  const before = structuredClone(peers.of(peer.nodeId))
  peerClock.factor = 8
  for (const channel of channels.channels) channel.isLossy = true
  link.probe()
  await advance(1000)
  const { pongs, roundTripSumMs } = peers.of(peer.nodeId)
  const roundTripMs = roundTripSumMs - before.roundTripSumMs
  assert.equal(pongs - before.pongs, 1)
  // The PING leaves with the next step of the clock.
  assert.ok(roundTripMs >= 300 && roundTripMs <= 400, String(roundTripMs))
})

test('counts streams, bytes and PINGs, and one late PING per silence', async () => {
  const { pings, latePings, opened, open: openNow, bytesOut } = await statsAfterSilence()
  assert.deepEqual([opened, openNow, latePings], [1, 1, 1])
  assert.ok(pings >= 3 && bytesOut > 0)
})

/** Opens a stream on the first tunnel, then lets the peer fall silent. */
async function silenceWithStream(): Promise<void> {
  await open(0)
  link.dial(request, noopDialHandler)
  channel(0).handler.onBytes(encodeTunnelFrame(1, frameType.ready))
  channels.isResponsive = false
}

test('a dead peer keeps its streams, fails its dials, and gets a new tunnel on its return', async () => {
  await silenceWithStream()
  const dialFailures: string[] = []
  link.dial(request, { onOpen: () => {}, onFailed: ({ kind }) => dialFailures.push(kind) })
  await advance(2100)
  assert.deepEqual([link.isSilent, dialFailures], [false, []])
  link.setStatus({ isDead: true })
  assert.deepEqual([link.isSilent, dialFailures], [true, ['failed']])
  await advance(12_000)
  channels.isResponsive = true
  await open(1)
  assert.deepEqual([link.isReachable, link.isSilent], [true, false])
  assert.deepEqual([channel(0).isDestroyed, peers.of(peer.nodeId).open], [false, 1])
})

test('closes a silent tunnel after its timeout, even if the peer is not reported lost', async () => {
  await silenceWithStream()
  await advance(35_000)
  assert.equal(channel(0).isDestroyed, false)
  await advance(1100)
  assert.deepEqual([channel(0).isDestroyed, peers.of(peer.nodeId).open], [true, 0])
})

test('resets the streams of a task that was replaced before its node is lost', async () => {
  await silenceWithStream()
  await advance(2100)
  link.setStatus({ isDead: true, replacedTasks: ['other'] })
  assert.equal(peers.of(peer.nodeId).open, 1)
  link.setStatus({ isDead: true, replacedTasks: [request.task] })
  assert.deepEqual([channel(0).isDestroyed, peers.of(peer.nodeId).open], [false, 0])
})

test('keeps a tunnel whose PONG is queued behind data, but opens no new streams on it', async () => {
  await open(0)
  link.dial(request, noopDialHandler)
  channel(0).handler.onBytes(encodeTunnelFrame(1, frameType.ready))
  link.setStatus({ isDead: true, isLost: true })
  channels.isResponsive = false
  for (let second = 0; second < 20; second++) {
    await advance(1000)
    channel(0).handler.onBytes(encodeTunnelFrame(1, frameType.credit, encodeCount(1)))
  }
  assert.equal(link.dial(request, noopDialHandler), null)
  assert.equal(channel(0).isDestroyed, false)
  await advance(2100)
  assert.equal(channel(0).isDestroyed, true)
})

test('closes a silent tunnel at once when the peer is lost', async () => {
  await open(0)
  channels.isResponsive = false
  link.probe()
  await advance(2100)
  assert.equal(channel(0).isDestroyed, false)
  link.setStatus({ isDead: true, isLost: true })
  assert.equal(channel(0).isDestroyed, true)
})

test('closes the tunnel of a peer that was reported lost once it falls silent', async () => {
  await open(0)
  link.setStatus({ isDead: true, isLost: true })
  await advance(3000)
  assert.equal(channel(0).isDestroyed, false, 'the peer still answers PINGs')
  channels.isResponsive = false
  await advance(2100)
  assert.equal(channel(0).isDestroyed, true)
})

test('redials a lost tunnel at once, and reports the peer only if that fails', async () => {
  await open(0)
  channel(0).handler.onClosed('ECONNRESET')
  await advance(100)
  assert.equal(channels.channels.length, 2)
  assert.deepEqual(statuses, [true])
  channel(1).handler.onClosed('ECONNREFUSED')
  assert.deepEqual(statuses, [true, false])
})

async function failDials(times: number): Promise<void> {
  for (let at = 0; at < times; at++) {
    channels.channels.at(-1)?.handler.onClosed('ECONNREFUSED')
    await advance(1100)
  }
}

test('backs off to about one redial a second and never stops', async () => {
  await failDials(12)
  assert.equal(channels.channels.length, 13)
  assert.deepEqual(statuses, [false])
})

test('failed dials of a new peer are reported only after it has had time to start', async () => {
  await failDials(12)
  assert.deepEqual(failures, [])
  await failDials(9)
  assert.equal(failures[0], 'ECONNREFUSED')
})

test('the loss of a tunnel that worked is reported at once', async () => {
  await open(0)
  channel(0).handler.onClosed('ECONNRESET')
  assert.deepEqual(failures, ['ECONNRESET'])
})

test('resets the back-off when the peer connects to this node', async () => {
  await failDials(8)
  channel(8).handler.onClosed('ECONNREFUSED')
  await advance(100)
  assert.equal(channels.channels.length, 9)
  link.notifyInbound()
  clock.advance(0)
  assert.equal(channels.channels.length, 10)
  channel(9).handler.onClosed('ECONNREFUSED')
  await advance(200)
  assert.equal(channels.channels.length, 11)
  await open(10)
  link.notifyInbound()
  await advance(100)
  assert.equal(channels.channels.length, 11, 'a connected peer is not redialled')
})

test('opens a second tunnel under load and picks the less loaded one', async () => {
  await open(0)
  for (let at = 0; at < 256; at++) link.dial(request, noopDialHandler)
  assert.equal(channels.channels.length, 1)
  link.dial(request, noopDialHandler)
  assert.equal(channels.channels.length, 2)
  await open(1)
  for (let at = 0; at < 10; at++) {
    link.dial(request, noopDialHandler)
    await flushFrames()
  }
  assert.equal(channels.channels.length, 2)
  assert.equal(channel(1).opens, 10)
})

test('switches to a renewed tunnel and closes the old one after its last stream', async () => {
  await open(0)
  const cancels = [link.dial(request, noopDialHandler)]
  link.renew()
  // The old tunnel is used until the new one responds.
  cancels.push(link.dial(request, noopDialHandler))
  await flushFrames()
  assert.equal(channel(0).opens, 2)
  await open(1)
  link.dial(request, noopDialHandler)
  await advance(1100)
  assert.equal(channel(0).isDestroyed, false)
  assert.equal(channel(1).opens, 1)
  for (const cancel of cancels) cancel?.()
  await advance(1100)
  assert.equal(channel(0).isDestroyed, true)
})

test('retries a failed renewal and uses the old tunnel meanwhile', async () => {
  await open(0)
  link.renew()
  channel(1).handler.onClosed('refused')
  await advance(100)
  assert.equal(channels.channels.length, 3)
  assert.equal(link.isReachable, true)
  await open(2)
  assert.equal(channel(0).isDestroyed, true)
  assert.deepEqual(statuses, [true])
})

const peerExpiringIn = (remainingMs: number): PeerIdentity => ({
  ...peer,
  notAfterMs: clock.nowMs() + remainingMs,
})

test("replaces a tunnel before the peer's certificate expires", async () => {
  channel(0).handler.onOpen(peerExpiringIn(100_000))
  await flushFrames()
  await advance(79_000)
  assert.equal(channels.channels.length, 1)
  await advance(3000)
  assert.equal(channels.channels.length, 2)
  link.dial(request, noopDialHandler)
  await flushFrames()
  assert.equal(channel(0).opens, 1)
  channel(1).handler.onOpen(peerExpiringIn(90 * 86_400_000))
  await flushFrames()
  link.dial(request, noopDialHandler)
  await flushFrames()
  assert.deepEqual([channel(0).opens, channel(1).opens], [1, 1])
  assert.deepEqual(statuses, [true])
})

test('opens no new streams after the certificate expires, and keeps the open ones', async () => {
  channel(0).handler.onOpen(peerExpiringIn(20_000))
  await flushFrames()
  link.dial(request, noopDialHandler)
  // The replacement connections never open.
  await advance(25_000)
  assert.equal(link.dial(request, noopDialHandler), null)
  assert.equal(channel(0).isDestroyed, false)
})

test('opens a flow only once a tunnel responds', async () => {
  assert.equal(link.dialFlow({ ...request, protocol: 'udp' }, noopDialHandler), null)
  await open(0)
  assert.notEqual(link.dialFlow({ ...request, protocol: 'udp' }, noopDialHandler), null)
  await flushFrames()
  assert.equal(channel(0).opens, 1)
})

test('a handshake gets more time after each one that timed out', async () => {
  const limits: (number | undefined)[] = []
  for (let at = 0; at < 5; at++) {
    limits.push(channel(at).handler.onConnected?.())
    channel(at).handler.onClosed(handshakeTimedOut)
    await advance(1000)
  }
  assert.deepEqual(limits, [4000, 8000, 16_000, 32_000, 32_000])
})

test('tries no detour at first while the peer has accepted the connection', async () => {
  channels.relays.push(nodeId('3'.repeat(25)))
  channel(0).handler.onClosed('ECONNREFUSED')
  await advance(100)
  channel(1).handler.onConnected?.()
  await advance(2800)
  assert.equal(channels.channels.length, 2)
  await advance(400)
  assert.equal(channels.channels.length, 3, 'another program may have accepted it')
})

test('redials rarely while the peer closes each tunnel after the handshake', async () => {
  channels.isResponsive = false
  let handled = 0
  for (let tenth = 0; tenth < 300; tenth++) {
    for (const { handler } of channels.channels.slice(handled)) {
      handler.onOpen(peer)
      handler.onClosed('closed by the peer')
      handled += 1
    }
    await advance(100)
  }
  assert.ok(handled >= 8 && handled <= 18, `${handled} handshakes`)
})

test('waits longer before it replaces the tunnel of a peer that was only slow', async () => {
  await silenceWithStream()
  await advance(4100)
  assert.equal(channels.channels.length, 2)
  channel(0).handler.onBytes(encodeTunnelFrame(0, frameType.pong, encodeCount(2)))
  channels.isResponsive = true
  await open(1)
  link.dial(request, noopDialHandler)
  channel(1).handler.onBytes(encodeTunnelFrame(1, frameType.ready))
  channels.isResponsive = false
  await advance(5000)
  assert.equal(channels.channels.length, 2)
  await advance(3000)
  assert.equal(channels.channels.length, 3)
})

const countPings = (): number => peers.of(peer.nodeId).pings

test('an idle link sends a PING only when it is probed, and stays reachable', async () => {
  await open(0)
  await advance(20_000)
  assert.deepEqual([countPings(), link.isIdle, link.isReachable], [1, true, true])
  link.probe()
  await advance(5000)
  assert.deepEqual([countPings(), link.isIdle, statuses], [2, true, [true]])
})

for (const [name, use] of Object.entries({
  'a stream': () => link.dial(request, noopDialHandler),
  'a flow': () => link.dialFlow({ ...request, protocol: 'udp' }, noopDialHandler),
  'overlay packets': () => {
    hasLanes = true
    link.probe()
  },
  'a manager': () => link.setStatus({ isAlwaysProbed: true }),
  'a dead daemon': () => link.setStatus({ isDead: true }),
})) {
  test(`a link with ${name} sends a PING every second`, async () => {
    await open(0)
    await advance(5000)
    use()
    await advance(5000)
    assert.equal(countPings(), 7)
  })
}

test('the first dial on an idle link that was cut moves on as soon as a detour responds', async () => {
  await open(0)
  channels.relays.push(nodeId('3'.repeat(25)))
  await advance(5300)
  channels.isResponsive = false
  const dialFailures: string[] = []
  link.dial(request, { onOpen: () => {}, onFailed: ({ kind }) => dialFailures.push(kind) })
  await advance(2200)
  assert.deepEqual([channels.channels.length, dialFailures], [3, []])
  channels.isResponsive = true
  await open(2)
  assert.deepEqual([dialFailures, link.isReachable], [['failed'], true])
})

const segmentBytesOf = (at: number) => channel(at).route?.address.maxSegmentBytes

function timeOut(at: number): void {
  channel(at).route?.address.onHandshakeTimeout?.()
  channel(at).handler.onClosed(handshakeTimedOut)
}

/** Lets time pass in whole seconds, each with a PING. */
async function probeFor(seconds: number, onSecond = async (): Promise<void> => {}): Promise<void> {
  link.setStatus({ isAlwaysProbed: true })
  for (let second = 0; second < seconds; second++) {
    for (const stepMs of [300, 700]) {
      clock.advance(stepMs)
      await flushFrames()
    }
    await onSecond()
  }
}

test('dials with small segments after a handshake timeout, until full ones work again', async () => {
  timeOut(0)
  await advance(100)
  await open(1)
  await probeFor(29)
  assert.deepEqual([channels.channels.length, segmentBytesOf(1)], [2, 1200])
  await probeFor(33)
  assert.deepEqual([channels.channels.length, segmentBytesOf(2)], [3, undefined])
  timeOut(2)
  await probeFor(59)
  assert.deepEqual([channels.channels.length, link.address.maxSegmentBytes], [3, 1200])
  await probeFor(63)
  await open(3)
  assert.deepEqual([channel(1).isDestroyed, link.address.maxSegmentBytes], [true, undefined])
  await probeFor(300)
  assert.equal(channels.channels.length, 4)
})

test('a timeout of a lane or of the daemon costs no handshake while timeouts go on', async () => {
  await open(0)
  await probeFor(120, async () => link.reduceSegments())
  assert.deepEqual([channels.channels.length, link.address.maxSegmentBytes], [1, 1200])
})

/** Opens each new channel, on which `isLossy` decides by its way. Returns the ways that were in use. */
async function runWithLoss(seconds: number, isLossy: (way: string) => boolean): Promise<string[]> {
  const ways: string[] = [link.ways.current]
  let opened = channels.channels.length
  await probeFor(seconds, async () => {
    for (const each of channels.channels) each.isLossy = isLossy(each.route?.way ?? '')
    while (opened < channels.channels.length) await open(opened++)
    for (let round = 0; round < 5; round++) await flushFrames()
    if (ways.at(-1) !== link.ways.current) ways.push(link.ways.current)
  })
  return ways
}

const relay = nodeId('3'.repeat(25))

test('leaves a lossy link for a clean detour, and returns only when the loss has ended', async () => {
  channels.relays.push(relay)
  await open(0)
  assert.deepEqual(await runWithLoss(120, (way) => way === 'direct'), ['direct', relay])
  assert.ok(channels.channels.length <= 6, `${channels.channels.length} handshakes`)
  assert.deepEqual(await runWithLoss(120, () => false), [relay, 'direct'])
})

test('stays on a lossy link if the detour is no better, and tries that less and less often', async () => {
  channels.relays.push(relay)
  await open(0)
  assert.deepEqual(await runWithLoss(200, () => true), ['direct'])
  assert.ok([5, 6].includes(channels.channels.length), `${channels.channels.length} handshakes`)
})

test('late PONGs of a slow peer are no loss, and cost no handshake', async () => {
  channels.relays.push(relay)
  channel(0).hasKernelLoss = false
  await open(0)
  await runWithLoss(60, () => true)
  assert.equal(channels.channels.length, 1)
})

test('looks for a way anew once, if lanes cannot connect beside a working tunnel', async () => {
  await open(0)
  link.recheckWay()
  link.recheckWay()
  assert.equal(channels.channels.length, 2)
})
