import assert from 'node:assert/strict'
import { connect, type Socket } from 'node:net'
import { afterEach, beforeEach, test } from 'node:test'
import { SeededRandom } from '../../../mesh/base/random.ts'
import { ConnectionBalancer } from '../../../src/io/connection-balancer.ts'
import { ConnectionHandoff, type Handoff } from '../../../src/io/node/node-listeners.ts'
import type { Engine } from '../../../src/io/engine.ts'
import { noopHandler, type Loop } from '../../../src/io/loop.ts'
import { NodeLoop } from '../../../src/io/node/node-loop.ts'
import { RingLoop } from '../../../src/io/uring/ring-loop.ts'
import { probeRing } from '../../../src/kernel/uring/ring-probe.ts'
import { systemClock } from '../../../src/runtime/system-clock.ts'
import { eventually } from '../../support/eventually.ts'
import { FakeClock } from '../../support/fakes/fake-clock.ts'

/** Loops that share a port as those of several threads do. */
const skips = { io_uring: probeRing() ?? false, node: process.platform !== 'linux' }
const threads = 3
const host = '127.0.0.1'
let memory: SharedArrayBuffer
let shares: ConnectionBalancer[]
let loops: Loop[]
/** By loop: who came in and is still there. */
let clients: number[]
let sockets: Socket[]

beforeEach(() => {
  memory = ConnectionBalancer.createMemory(threads)
  clients = Array.from({ length: threads }, () => 0)
  shares = clients.map((_, at) => new ConnectionBalancer(memory, at, systemClock))
  loops = []
  sockets = []
})

afterEach(() => {
  for (const socket of sockets) socket.destroy()
  for (const loop of loops) loop.stop()
})

function open(engine: Engine): void {
  loops = shares.map((own) =>
    engine === 'io_uring'
      ? new RingLoop(systemClock, own)
      : new NodeLoop(systemClock, new ConnectionHandoff(own, send)),
  )
}

/** As the main thread passes a client on. */
function send({ client, port, to }: Handoff): void {
  setImmediate(() => {
    shares[to]?.releaseReservation(port)
    loops[to]?.adopt(client)
  })
}

function listen(at: number, port: number): Promise<number> {
  const loop = loops[at] as Loop
  const change = (by: number): void => void (clients[at] = (clients[at] ?? 0) + by)
  return new Promise((resolve) => {
    loop.listen(
      { host, port, reusePort: true },
      {
        onListening: (on) => resolve(on.port),
        onListenFailed: assert.fail,
        onAccept: (conn) => {
          change(1)
          loop.defer(() => loop.resume(conn))
          return { ...noopHandler, onEnd: () => loop.shutdown(conn), onClosed: () => change(-1) }
        },
      },
    )
  })
}

async function come(count: number, port: number): Promise<void> {
  const all = sum() + count
  for (let at = 0; at < count; at++) sockets.push(connect({ host, port }))
  await eventually(() => assert.equal(sum(), all))
}

const sum = (): number => clients.reduce((so, each) => so + each, 0)

function assertEven(): void {
  const fair = sum() / threads
  const isEven = clients.every((each) => Math.abs(each - fair) <= 0.2 * fair)
  assert.ok(isEven, clients.join())
}

for (const engine of ['io_uring', 'node'] as const) {
  const options = { skip: skips[engine] }

  test(`${engine}: 64 clients are spread within 20 %, also if some leave`, options, async () => {
    open(engine)
    const port = await listen(0, 0)
    for (let at = 1; at < threads; at++) await listen(at, port)
    await come(64, port)
    assertEven()
    for (const socket of sockets.splice(0, 40)) socket.end()
    await eventually(() => assert.equal(sum(), 24))
    for (let at = 0; at < 40; at++) await come(1, port)
    assertEven()
  })

  test(`${engine}: clients of another port count for nothing`, options, async () => {
    open(engine)
    const [port, other] = [await listen(0, 0), await listen(0, 0)]
    for (let at = 1; at < threads; at++) await listen(at, port)
    await come(60, other)
    assert.deepEqual(clients, [60, 0, 0])
    await come(64, port)
    clients[0] = (clients[0] ?? 0) - 60
    assertEven()
  })

  test(`${engine}: who listens elsewhere, or no more, gets nobody`, options, async () => {
    open(engine)
    const port = await listen(0, 0)
    await listen(1, 0)
    await listen(2, port)
    loops[2]?.stop()
    await come(20, port)
    assert.deepEqual(clients, [20, 0, 0])
  })
}

/** Of 64 clients one leaves and one comes, again and again; how many of them are handed over. */
function replaceClients(times: number, everyMs: number, onTurn: (ofFirst: number) => void): number {
  const random = new SeededRandom(1)
  const clock = new FakeClock()
  const shared = ConnectionBalancer.createMemory(2)
  const both = [
    new ConnectionBalancer(shared, 0, clock),
    new ConnectionBalancer(shared, 1, clock),
  ] as const
  for (const each of both) each.open(80)
  const threadOf = Array.from({ length: 64 }, (_, at) => (at % 2 === 0 ? 0 : 1))
  for (const thread of threadOf) both[thread].countOpened(80)
  let handedOver = 0
  for (let turn = 0; turn < times; turn++) {
    clock.advance(everyMs)
    const client = random.below(64)
    both[threadOf[client] ?? 0].countClosed(80)
    const by = random.below(2) === 0 ? 0 : 1
    const to = both[by].pickThread(80) === null ? by : by === 0 ? 1 : 0
    if (to !== by) handedOver += 1
    both[to].countOpened(80)
    threadOf[client] = to
    onTurn(threadOf.filter((thread) => thread === 0).length)
  }
  return handedOver
}

test('where clients stay for a while, the threads stay even', () => {
  replaceClients(10_000, 20, (ofFirst) => {
    assert.ok(Math.abs(ofFirst - 32) <= 0.2 * 32, `${ofFirst} of 64`)
  })
})

test('clients that do not stay are not handed over', () => {
  const handedOver = replaceClients(10_000, 0.5, () => {})
  assert.ok(handedOver < 100, `${handedOver} of 10,000`)
})

test('a pool of 64 that is closed and opened at once is spread anew', () => {
  const clock = new FakeClock()
  const shared = ConnectionBalancer.createMemory(2)
  const both = [
    new ConnectionBalancer(shared, 0, clock),
    new ConnectionBalancer(shared, 1, clock),
  ] as const
  for (const each of both) {
    each.open(80)
    for (let at = 0; at < 32; at++) each.countOpened(80)
    for (let at = 0; at < 32; at++) each.countClosed(80)
  }
  both[0].countOpened(80)
  assert.equal(both[0].pickThread(80), 1)
})
