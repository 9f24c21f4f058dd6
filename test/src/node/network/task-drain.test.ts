import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import { test } from 'node:test'
import type { SocketTraffic } from '#node/network/tasks/connection-activity.ts'
import { drainTask, attachmentsOf, waitForPorts } from '#node/network/tasks/task-drain.ts'
import {
  parseSockets,
  readTaskSockets,
  type TaskSockets,
} from '#node/network/tasks/task-sockets.ts'
import { reserveAddressBlock } from '#test/support/daemon.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { endpoint, network, peer, table } from './test-network.ts'

const endpoints = [endpoint(3, 'draining'), endpoint(4, 'ready', peer)]
const client = (isOpen: boolean, host = 4) => [{ client: `10.0.1.${host}`, isOpen }]

/** Drains `task3` with a timeout of 10 s. The test changes what the drain sees. */
class DrainFixture {
  readonly clock = new FakeClock()
  network = network({ endpoints })
  sockets: TaskSockets | null = { ports: [80], connections: [] }
  isConfirmed = true
  waitsForIdle = false
  flows = ''
  traffic = new Map<number, SocketTraffic>()
  readonly task = {
    id: 'task3',
    serviceId: 'web',
    attachments: () => attachmentsOf(table(this.network), 'task3'),
    sockets: () => Promise.resolve(this.sockets),
    ports: () => Promise.resolve(this.sockets?.ports ?? null),
    traffic: () => this.traffic,
  }

  /** Returns the whole seconds of fake time that `wait` takes. */
  async secondsOf(wait: Promise<void> = this.#drain()): Promise<number> {
    let isDone = false
    void wait.then(() => (isDone = true))
    while (!isDone) await this.clock.run(100)
    return Math.floor(this.clock.monotonicMs() / 1000)
  }

  #drain(): Promise<void> {
    const options = { timeoutMs: 10_000, waitsForIdle: this.waitsForIdle }
    return drainTask(this.task, options, {
      clock: this.clock,
      run: () => Promise.resolve({ output: this.flows, error: null }),
      isConfirmed: () => this.isConfirmed,
    })
  }
}

/** The last task of its service, with one connection whose last data passed 9 s ago. */
const lastTask = (
  traffic: Partial<SocketTraffic>,
  isInteractive = false,
): Partial<DrainFixture> => ({
  network: network({ endpoints: endpoints.slice(0, 1) }),
  sockets: {
    ports: [80],
    connections: [{ client: '10.0.1.4', isOpen: true, inode: 7, isInteractive }],
  },
  traffic: new Map([
    [7, { queuedBytes: 0, hasReceived: true, sentAgoMs: 9000, receivedAgoMs: 9000, ...traffic }],
  ]),
})

const dnsrr = [{ id: 'web', name: 'web', aliases: [] }]
const drains: readonly [name: string, seconds: number, fields: Partial<DrainFixture>][] = [
  ['an idle task stops at once', 0, {}],
  ['an unused connection does not hold the last task', 0, lastTask({ hasReceived: false })],
  ['an answered query does not hold the last task', 0, lastTask({ sentAgoMs: 8000 })],
  ['a query that was answered within a tick does not either', 0, lastTask({}, true)],
  ['a running query holds the last task', 10, lastTask({ receivedAgoMs: 8000 })],
  ['so does a query that followed a response within a tick', 10, lastTask({})],
  ['so does a response that still flows', 10, lastTask({ sentAgoMs: 100 })],
  ['so does a pause of a few seconds', 10, lastTask({ sentAgoMs: 4000 })],
  ['so does an idle connection with mesh.drain', 10, { ...lastTask({}, true), waitsForIdle: true }],
  ['so does a response that the client has not taken', 10, lastTask({ queuedBytes: 1 }, true)],
  ['so does a connection with unknown traffic', 10, { ...lastTask({}, true), traffic: new Map() }],
  [
    'an idle connection holds a task with a successor',
    10,
    { ...lastTask({}, true), network: network({ endpoints }) },
  ],
  ['a node that does not confirm delays it for a bounded time', 4, { isConfirmed: false }],
  [
    'a task that listens on nothing needs no confirmation',
    0,
    { isConfirmed: false, sockets: { ports: [], connections: [] } },
  ],
  [
    'a task that is down waits for no connection',
    0,
    {
      network: network({ endpoints: [endpoint(3, 'down')] }),
      sockets: { ports: [80], connections: client(true) },
    },
  ],
  [
    'an open connection holds it until the timeout',
    10,
    { sockets: { ports: [80], connections: client(true) } },
  ],
  [
    "the ingress's connections do not hold it",
    0,
    { sockets: { ports: [80], connections: client(true, 1) } },
  ],
  [
    'a recent client may have cached its address',
    6,
    { sockets: { ports: [80], connections: client(false) } },
  ],
  [
    'so may a client that only conntrack has seen',
    6,
    { flows: 'udp 17 9 src=10.0.1.4 dst=10.0.1.3 sport=1 dport=80 src=10.0.1.3' },
  ],
  ['so may any client of a dnsrr service', 6, { network: network({ endpoints, services: dnsrr }) }],
  [
    'the last task does not wait for DNS caches',
    0,
    { network: network({ endpoints: endpoints.slice(0, 1), services: dnsrr }) },
  ],
  [
    'a connection also holds a task whose service has left the network',
    10,
    {
      network: network({ endpoints, services: [] }),
      sockets: { ports: [80], connections: client(true) },
    },
  ],
]
for (const [name, seconds, fields] of drains) {
  test(`drain: ${name}`, async () => {
    assert.equal(await Object.assign(new DrainFixture(), fields).secondsOf(), seconds)
  })
}

const secondsUntil = (sockets: TaskSockets | null): Promise<number> => {
  const fixture = new DrainFixture()
  const { clock, task } = fixture
  fixture.sockets = { ports: [], connections: [] }
  clock.after(3000, () => (fixture.sockets = sockets))
  return fixture.secondsOf(
    waitForPorts(task, [80], { clock, signal: new AbortController().signal }),
  )
}

test("a new task waits for its predecessor's ports, and not long for one that has changed", async () => {
  assert.equal(await secondsUntil({ ports: [80, 81], connections: [] }), 3)
  assert.equal(await secondsUntil({ ports: [81], connections: [] }), 5)
  assert.equal(await secondsUntil(null), 3)
  assert.equal(await secondsUntil({ ports: [], connections: [] }), 30)
})

test("reads a process's ports and clients, without loopback listeners", async () => {
  const block = reserveAddressBlock()
  const port = 21_000 + Number(block.split('.')[2])
  await using reachable = createServer().listen(port, '0.0.0.0')
  await using hidden = createServer().listen(port + 256, '127.0.0.1')
  await Promise.all([once(reachable, 'listening'), once(hidden, 'listening')])
  const socket = connect({ port, host: '127.0.0.1', localAddress: `${block}.9` })
  await once(reachable, 'connection')
  const sockets = await readTaskSockets(process.pid, '127.0.0.1')
  socket.destroy()
  assert.deepEqual(
    [sockets?.ports.includes(port), sockets?.ports.includes(port + 256)],
    [true, false],
  )
  assert.ok(sockets?.connections.some((each) => each.isOpen && each.client === `${block}.9`))
  assert.equal(await readTaskSockets(process.pid, '192.0.2.77'), null)
})

test("names the TCP listeners, also on loopback, but not the engine's DNS server", () => {
  const locals = [
    '0100007F:0BB8',
    '00000000:0050',
    '0B00007F:A000',
    '00000000:C383',
    `${'0'.repeat(24)}01000000:1F90`,
  ]
  const tcp = locals.map((local, at) => `${at}: ${local} 00000000:0000 0A `).join('\n')
  const { listeners } = parseSockets(tcp, '0: 00000000:0035 00000000:0000 07 ')
  assert.deepEqual(listeners, ['80', '127.0.0.1:3000', '[::1]:8080', '50051'])
})
