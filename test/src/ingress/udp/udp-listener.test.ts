import assert from 'node:assert/strict'
import { afterEach, beforeEach, test } from 'node:test'
import { nodeId } from '../../../../mesh/base/ids.ts'
import { SeededRandom } from '../../../../mesh/base/random.ts'
import { ConnectionLimiter } from '../../../../src/ingress/listener/connection-limiter.ts'
import { TrafficStatsMap } from '../../../../src/ingress/stats/traffic-stats.ts'
import type { DatagramHandler, DatagramLoop } from '../../../../src/ingress/udp/datagram-loop.ts'
import type {
  DatagramStream,
  FlowDialHandler,
  FlowHandler,
} from '../../../../src/ingress/udp/datagram-stream.ts'
import { UdpListener } from '../../../../src/ingress/udp/udp-listener.ts'
import type { Dialer } from '../../../../src/ingress/upstream/dialer.ts'
import { ActiveConnections, LoadBalancer } from '../../../../src/ingress/upstream/load-balancer.ts'
import { RouteIndex } from '../../../../src/ingress/upstream/route-index.ts'
import { FakeClock } from '../../../support/fakes/fake-clock.ts'
import { endpointOf, tableOf } from '../test-routes.ts'

const self = nodeId('0'.repeat(25))
const port = 53

/** An upstream that records datagrams, or drops them while `hasCapacity` is false. */
class FakeEnd implements DatagramStream {
  readonly task: string
  readonly got: string[] = []
  handler: FlowHandler | null = null
  hasRoom = true
  isClosed = false

  constructor(task: string) {
    this.task = task
  }

  setHandler(handler: FlowHandler): void {
    this.handler = handler
  }

  send(bytes: Uint8Array): boolean {
    if (this.hasRoom) this.got.push(Buffer.from(bytes).toString())
    return this.hasRoom
  }

  close(): void {
    this.isClosed = true
  }
}

let clock: FakeClock
let routes: RouteIndex
let ports: TrafficStatsMap
let ends: FakeEnd[]
/** Pending dials, which the test completes itself while `completesDials` is false. */
let dials: FlowDialHandler[]
let isAnswering: boolean
let entrance: UdpListener
let socketHandler: DatagramHandler
let answers: string[]

beforeEach(() => {
  clock = new FakeClock()
  routes = new RouteIndex()
  ports = new TrafficStatsMap()
  ends = []
  dials = []
  answers = []
  isAnswering = true
  serve('a')
  const dialer: Pick<Dialer, 'dialFlow' | 'isReachable'> = {
    isReachable: () => true,
    dialFlow: ({ task }, _request, handler) => {
      const end = new FakeEnd(task)
      ends.push(end)
      if (isAnswering) handler.onOpen(end)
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
  entrance = new UdpListener(port, {
    routes,
    clock,
    dialer,
    datagrams,
    activeConnections,
    balancer: new LoadBalancer({ routes, dialer, random }, activeConnections),
    limiter: new ConnectionLimiter([ConnectionLimiter.allocateMemory()], 0, 1),
    listenerStats: ports,
    maxFlows: 8192,
  })
  entrance.bind({ host: '127.0.0.1', port, reusePort: false }, assert.fail)
})

afterEach(() => entrance.stop())

function serve(...tasks: string[]): void {
  const endpoints = tasks.map((task) => endpointOf(task, self))
  routes.replace(tableOf(self, { port, protocol: 'udp', endpoints }))
}

const socket = {
  send: (bytes: Uint8Array) => answers.push(Buffer.from(bytes).toString()) > 0,
  close: () => {},
}

/** Delivers a client's datagram to the listener. */
function say(text: string, source = '192.0.2.1', sourcePort = 1): void {
  const from = { host: source, port: sourcePort }
  socketHandler.onDatagram(Buffer.from(text), from)
}

const traffic = () => ports.of(`service-web/udp/${port}`)

test('evicts the least recently active flows under a flood of forged sources', () => {
  say('first', '192.0.2.1')
  say('first', '192.0.2.2')
  for (let at = 0; at < 4094; at++) say('flood', `10.0.${at >> 8}.${at & 255}`)
  say('again', '192.0.2.1')
  assert.equal(traffic().open, 4096)
  for (let at = 0; at < 1000; at++) say('flood', `10.1.${at >> 8}.${at & 255}`)
  assert.equal(traffic().open, 4096)
  assert.deepEqual([ends[0]?.isClosed, ends[1]?.isClosed], [false, true])
  say('still here', '192.0.2.1')
  assert.deepEqual(ends[0]?.got, ['first', 'again', 'still here'])
})

test('queues a bounded number of datagrams while connecting, and counts the dropped ones', () => {
  isAnswering = false
  for (let at = 0; at < 50; at++) say(`${at}`)
  assert.equal(dials.length, 1)
  const end = ends[0]
  assert.ok(end !== undefined)
  dials[0]?.onOpen(end)
  assert.deepEqual(
    end.got,
    Array.from({ length: 32 }, (_, at) => String(at)),
  )
  assert.equal(traffic().dropped, 18)
})

test('sends the queued datagrams to another task after a failed dial', () => {
  serve('a', 'b')
  isAnswering = false
  say('hello')
  const first = ends[0]?.task
  isAnswering = true
  dials[0]?.onFailed({ kind: 'gone' })
  assert.equal(ends.length, 2)
  assert.notEqual(ends[1]?.task, first)
  assert.deepEqual(ends[1]?.got, ['hello'])
})

test("moves a flow when its task leaves the routes, and forwards the new task's replies", () => {
  say('one')
  serve('b')
  entrance.onRoutesChanged()
  assert.equal(ends[0]?.isClosed, true)
  say('two')
  assert.deepEqual([ends[1]?.task, ends[1]?.got], ['b', ['two']])
  ends[1]?.handler?.onDatagram(Buffer.from('answer'))
  assert.deepEqual(answers, ['answer'])
})

test('drops and counts datagrams while the upstream is full, and keeps the flow', () => {
  say('one')
  const end = ends[0]
  assert.ok(end !== undefined)
  end.hasRoom = false
  say('two')
  end.hasRoom = true
  say('three')
  assert.deepEqual(end.got, ['one', 'three'])
  assert.equal(traffic().dropped, 1)
})

test('holds a datagram for one second without a task, then counts it as dropped', () => {
  serve()
  say('early')
  clock.advance(500)
  assert.equal(traffic().dropped, 0)
  clock.advance(600)
  assert.deepEqual([traffic().dropped, traffic().failed], [1, 1])
  serve('a')
  say('later')
  assert.deepEqual(
    ends.map((end) => end.got),
    [['later']],
  )
})

test('dials a task again after it closed the flow, and sends the queued datagrams', () => {
  say('one')
  ends[0]?.handler?.onClosed()
  say('two')
  assert.equal(ends.length, 1)
  clock.advance(200)
  say('three')
  assert.deepEqual(ends[1]?.got, ['two', 'three'])
  assert.deepEqual([traffic().dropped, traffic().failed], [0, 0])
})

test('closes a flow after a minute without traffic, where replies count as traffic', () => {
  say('one', '192.0.2.1')
  say('one', '192.0.2.2')
  for (let passed = 0; passed < 80; passed += 10) {
    ends[1]?.handler?.onDatagram(Buffer.from('tick'))
    clock.advance(10_000)
  }
  assert.deepEqual([ends[0]?.isClosed, ends[1]?.isClosed], [true, false])
  assert.equal(traffic().open, 1)
})
