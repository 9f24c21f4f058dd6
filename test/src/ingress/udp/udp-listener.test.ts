import assert from 'node:assert/strict'
import { afterEach, beforeEach, test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { ConnectionLimiter } from '#ingress/listener/connection-limiter.ts'
import { TrafficStatsMap } from '#ingress/stats/traffic-stats.ts'
import type { DatagramHandler, DatagramLoop } from '#ingress/datagram/datagram-loop.ts'
import type {
  DatagramStream,
  FlowDialHandler,
  FlowHandler,
} from '#ingress/datagram/datagram-stream.ts'
import { DatagramBudget } from '#ingress/datagram/datagram-queue.ts'
import { FlowBacklog } from '#ingress/udp/flow-backlog.ts'
import { UdpListener } from '#ingress/udp/udp-listener.ts'
import type { Dialer } from '#ingress/upstream/dialer.ts'
import { ActiveConnections, LoadBalancer } from '#ingress/upstream/load-balancer.ts'
import { RouteIndex } from '#ingress/upstream/route-index.ts'
import { datagramDropReasons } from '#wire/ingress-series.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { testCounts, testLoad } from '../test-load.ts'
import { endpointOf, buildTable } from '../test-routes.ts'

const self = nodeId('0'.repeat(25))
const port = 53

/** An upstream that records datagrams, or drops them while `hasCapacity` is false. */
class FakeUpstream implements DatagramStream {
  readonly task: string
  readonly received: string[] = []
  handler: FlowHandler | null = null
  hasCapacity = true
  isClosed = false

  constructor(task: string) {
    this.task = task
  }

  setHandler(handler: FlowHandler): void {
    this.handler = handler
  }

  send(bytes: Uint8Array): boolean {
    if (this.hasCapacity) this.received.push(Buffer.from(bytes).toString())
    return this.hasCapacity
  }

  close(): void {
    this.isClosed = true
  }
}

let clock: FakeClock
let routes: RouteIndex
let listenerStats: TrafficStatsMap
let upstreams: FakeUpstream[]
/** Pending dials, which the test completes itself while `completesDials` is false. */
let dials: FlowDialHandler[]
let completesDials: boolean
let listener: UdpListener
let socketHandler: DatagramHandler
let replies: string[]
let datagramBudget: DatagramBudget

beforeEach(() => {
  clock = new FakeClock()
  routes = new RouteIndex(clock)
  listenerStats = new TrafficStatsMap()
  upstreams = []
  dials = []
  replies = []
  socket.isFillingUp = false
  datagramBudget = new DatagramBudget()
  completesDials = true
  serve('a')
  const dialer: Pick<Dialer, 'dialFlow' | 'isReachable'> = {
    isReachable: () => true,
    dialFlow: ({ task }, _request, handler) => {
      const upstream = new FakeUpstream(task)
      upstreams.push(upstream)
      if (completesDials) handler.onOpen(upstream)
      else dials.push(handler)
      return () => {}
    },
  }
  const activeConnections = new ActiveConnections()
  const random = new SeededRandom(1)
  const datagrams: Pick<DatagramLoop, 'bind'> = {
    bind: (_spec, handler) => {
      socketHandler = handler
      return socket
    },
  }
  listener = new UdpListener(port, {
    routes,
    clock,
    dialer,
    datagrams,
    datagramBudget,
    activeConnections,
    balancer: new LoadBalancer({ routes, dialer, random }, activeConnections),
    limiter: new ConnectionLimiter(testCounts(), () => {}),
    load: testLoad(),
    listenerStats: listenerStats,
    maxFlows: 8192,
  })
  listener.bind({ host: '127.0.0.1', port, reusePort: false }, assert.fail)
})

afterEach(() => {
  listener.stop()
  assert.deepEqual(datagramBudget, new DatagramBudget())
})

function serve(...tasks: string[]): void {
  const endpoints = tasks.map((task) => endpointOf(task, self))
  routes.replace(buildTable(self, { port, protocol: 'udp', endpoints }))
}

const socket = {
  isFillingUp: false,
  send: (bytes: Uint8Array) => replies.push(Buffer.from(bytes).toString()) > 0,
  close: () => {},
}

/** Delivers a client's datagram to the listener. */
function receive(text: string, source = '192.0.2.1', sourcePort = 1): void {
  const from = { host: source, port: sourcePort }
  socketHandler.onDatagram(Buffer.from(text), from)
}

const traffic = () => listenerStats.of(`service-web/udp/${port}`)

/** Returns the listener's drops by reason, without the zeros. */
const drops = () =>
  Object.fromEntries(
    datagramDropReasons
      .map((reason, at) => [reason, traffic().drops[at]])
      .filter(([, count]) => count),
  )

/** Completes the dials so far, as a peer's READY does. */
function completeDials(): void {
  const first = upstreams.length - dials.length
  for (const [at, dial] of dials.splice(0).entries()) {
    dial.onOpen(upstreams[first + at] ?? assert.fail())
  }
}

const countDelivered = (): number => upstreams.flatMap(({ received }) => received).length

test('evicts the flows of a source that fills the table, and not those of others', () => {
  receive('first', '192.0.2.1')
  for (let at = 0; at < 5000; at++) receive('flood', `2001:db8::${at + 1}`)
  for (let at = 0; at < 10; at++) receive('late', `10.0.0.${at}`)
  assert.equal(traffic().open, 4096)
  assert.deepEqual([upstreams[0]?.isClosed, upstreams[1]?.isClosed], [false, true])
})

test('evicts the least recently active flows under a flood of forged sources', () => {
  receive('first', '192.0.2.1')
  receive('first', '192.0.2.2')
  for (let at = 0; at < 4094; at++) receive('flood', `10.0.${at >> 8}.${at & 255}`)
  receive('again', '192.0.2.1')
  assert.equal(traffic().open, 4096)
  for (let at = 0; at < 1000; at++) receive('flood', `10.1.${at >> 8}.${at & 255}`)
  assert.equal(traffic().open, 4096)
  assert.deepEqual([upstreams[0]?.isClosed, upstreams[1]?.isClosed], [false, true])
  receive('still here', '192.0.2.1')
  assert.deepEqual(upstreams[0]?.received, ['first', 'again', 'still here'])
})

test('queues a burst whole and in order while connecting', () => {
  completesDials = false
  const burst = Array.from({ length: 128 }, (_, at) => `${at}`.padEnd(8192))
  for (const text of burst) receive(text)
  completeDials()
  assert.deepEqual([upstreams.map(({ received }) => received), drops()], [[burst], {}])
})

test('bounds the queue of one flow and of all, leaves each a share, and counts the rest', () => {
  completesDials = false
  // Each counts as 32 KiB.
  const large = ''.padEnd(32 * 1024 - 512)
  for (let flow = 1; flow <= 9; flow++) {
    for (let at = 0; at < 130; at++) receive(large, '192.0.2.1', flow)
  }
  completeDials()
  const lengths = upstreams.map(({ received }) => received.length)
  assert.deepEqual(lengths, [...Array<number>(8).fill(128), 2])
  assert.deepEqual(drops(), { 'queue-full': 9 * 130 - countDelivered() })
})

test('delivers all of 30,000 one-way flows that arrive faster than they connect', () => {
  completesDials = false
  for (let at = 0; at < 30_000; at++) receive('log', '192.0.2.1', at)
  for (let round = 0; round < 20; round++) {
    completeDials()
    clock.advance(50)
  }
  assert.deepEqual([countDelivered(), drops()], [30_000, {}])
})

test('a new sender in a full table evicts none of its own flows that still connect', () => {
  for (let at = 0; at < 4096; at++) receive('old', `10.0.${at >> 8}.${at & 255}`)
  completesDials = false
  for (let at = 0; at < 1000; at++) receive('new', '192.0.2.1', at)
  completeDials()
  assert.deepEqual([countDelivered(), drops()], [5096, {}])
})

test('opens no flow while its socket is filling up, until the backlog is nearly full', () => {
  socket.isFillingUp = true
  receive('first')
  clock.advance(10)
  assert.equal(countDelivered(), 0)
  socket.isFillingUp = false
  clock.advance(10)
  assert.equal(countDelivered(), 1)

  socket.isFillingUp = true
  for (let at = 0; at < 500; at++) receive(''.padEnd(60_000), '192.0.2.2', at)
  clock.advance(10)
  assert.ok(countDelivered() > 1)
})

test('a flow that is slow to connect outlasts thousands of newer ones', () => {
  completesDials = false
  receive('slow', '192.0.2.1', 0)
  completesDials = true
  for (let at = 1; at <= 10_000; at++) receive('log', '192.0.2.1', at)
  dials[0]?.onOpen(upstreams[0] ?? assert.fail())
  assert.deepEqual([upstreams[0]?.received, drops()], [['slow'], {}])
})

test('behind flows that never connect, the backlog moves on slowly, and drops what has grown old', () => {
  const counts = { delivered: 0, dropped: 0 }
  const backlog = new FlowBacklog({
    clock,
    budget: datagramBudget,
    maxConnecting: 2,
    isBehind: () => false,
    deliver: () => {
      counts.delivered += 1
      backlog.track({ isConnecting: true })
    },
    onDropped: () => (counts.dropped += 1),
  })
  for (let at = 0; at < 100; at++) backlog.add({ bytes: new Uint8Array(1) })
  clock.advance(25_000)
  assert.deepEqual(counts, { delivered: 14, dropped: 86 })
})

test("counts what the listener's socket and a flow's upstream have lost", () => {
  receive('one')
  socketHandler.onDropped('receive-buffer', 7)
  upstreams[0]?.handler?.onDropped('send-failed', 1)
  assert.deepEqual([drops(), traffic().dropped], [{ 'receive-buffer': 7, 'send-failed': 1 }, 8])
})

test('sends the queued datagrams to another task after a failed dial', () => {
  serve('a', 'b')
  completesDials = false
  receive('hello')
  const first = upstreams[0]?.task
  completesDials = true
  dials[0]?.onFailed({ kind: 'gone' })
  assert.equal(upstreams.length, 2)
  assert.notEqual(upstreams[1]?.task, first)
  assert.deepEqual(upstreams[1]?.received, ['hello'])
})

test("moves a flow when its task leaves the routes, and forwards the new task's replies", () => {
  receive('one')
  serve('b')
  listener.onRoutesChanged()
  assert.equal(upstreams[0]?.isClosed, true)
  receive('two')
  assert.deepEqual([upstreams[1]?.task, upstreams[1]?.received], ['b', ['two']])
  upstreams[1]?.handler?.onDatagram(Buffer.from('answer'))
  assert.deepEqual(replies, ['answer'])
})

test('drops and counts datagrams while the upstream is full, and keeps the flow', () => {
  receive('one')
  const upstream = upstreams[0]
  assert.ok(upstream !== undefined)
  upstream.hasCapacity = false
  receive('two')
  upstream.hasCapacity = true
  receive('three')
  assert.deepEqual(upstream.received, ['one', 'three'])
  assert.deepEqual(drops(), { 'queue-full': 1 })
})

test('holds a datagram for one second without a task, then counts it as dropped', () => {
  serve()
  receive('early')
  clock.advance(500)
  assert.equal(traffic().dropped, 0)
  clock.advance(600)
  assert.deepEqual([drops(), traffic().failed], [{ 'no-task': 1 }, 1])
  serve('a')
  receive('later')
  assert.deepEqual(
    upstreams.map((upstream) => upstream.received),
    [['later']],
  )
})

test('dials a task again after it closed the flow, and sends the queued datagrams', () => {
  receive('one')
  upstreams[0]?.handler?.onClosed()
  receive('two')
  assert.equal(upstreams.length, 1)
  clock.advance(200)
  receive('three')
  assert.deepEqual(upstreams[1]?.received, ['two', 'three'])
  assert.deepEqual([traffic().dropped, traffic().failed], [0, 0])
})

test('closes a flow after five minutes without traffic, where replies count as traffic', () => {
  receive('one', '192.0.2.1')
  receive('one', '192.0.2.2')
  for (let passed = 0; passed < 380; passed += 10) {
    if (passed === 290) assert.equal(traffic().open, 2)
    upstreams[1]?.handler?.onDatagram(Buffer.from('tick'))
    clock.advance(10_000)
  }
  assert.deepEqual([upstreams[0]?.isClosed, upstreams[1]?.isClosed], [true, false])
  assert.equal(traffic().open, 1)
})

/** Opens a flow with one datagram and its reply. */
function query(source: string, sourcePort: number): void {
  receive('query', source, sourcePort)
  upstreams.at(-1)?.handler?.onDatagram(Buffer.from('reply'))
}

test('single queries take the place of no quiet session, even of their own source', () => {
  query('192.0.2.1', 1)
  receive('again', '192.0.2.1', 1)
  for (let at = 0; at < 5000; at++) query('192.0.2.1', 2 + at)
  for (let at = 0; at < 5000; at++) query(`10.0.${at >> 8}.${at & 255}`, 1)
  clock.advance(200_000)
  assert.deepEqual([upstreams[0]?.isClosed, traffic().open], [false, 1 + 256])
})

test('a crowd of single queries ends after 30 s, before the one datagram of another source', () => {
  query('192.0.2.1', 1)
  for (let at = 0; at < 1000; at++) query('192.0.2.2', 1 + at)
  clock.advance(29_000)
  assert.equal(traffic().open, 1001)
  clock.advance(10_000)
  assert.equal(traffic().open, 256)

  clock.advance(160_000)
  upstreams[0]?.handler?.onDatagram(Buffer.from('push'))
  assert.deepEqual([upstreams[0]?.isClosed, replies.at(-1)], [false, 'push'])
})

for (const [options, open] of [
  [{ maxConnections: 1000 }, 0],
  [{ idleTimeoutMs: 120_000 }, 500],
] as const) {
  test(`with ${JSON.stringify(options)}, ${open} of 500 single queries outlast 30 s`, () => {
    const endpoints = [endpointOf('a', self)]
    routes.replace(buildTable(self, { port, protocol: 'udp', endpoints, options }))
    listener.onRoutesChanged()
    for (let at = 0; at < 500; at++) query('192.0.2.1', 1 + at)
    clock.advance(40_000)
    assert.equal(traffic().open, open)
  })
}

const sourceOf = (sender: number) => `198.18.${sender >> 8}.${sender & 255}`

test('a table full of senders without a reply makes room for flows that still connect', () => {
  for (let sender = 0; sender < 3500; sender++) {
    for (let line = 0; line < 5; line++) receive('line', sourceOf(sender))
  }

  completesDials = false
  for (let sender = 3500; sender < 5500; sender++) receive('line', sourceOf(sender))
  assert.equal(dials.length, 2000)
  assert.deepEqual(drops(), {})
})
