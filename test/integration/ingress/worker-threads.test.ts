import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:net'
import { afterEach, beforeEach, test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { silentLog } from '#mesh/base/log.ts'
import { WorkerPool, type WorkerHandle } from '#ingress/process/worker-pool.ts'
import { WorkerThreads } from '#ingress/process/worker-threads.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import type { IngressCounts } from '#wire/ingress-counts.ts'
import { eventually } from '#test/support/eventually.ts'
import { testEngine } from '#test/support/io/test-loop.ts'
import { endpointOf, buildTable, taskAt } from '#test/src/ingress/test-routes.ts'
import { roundTrip, freePort, TestTasks, UdpClient } from '#test/src/ingress/test-tasks.ts'

const self = nodeId('0'.repeat(25))
const host = '127.0.0.1'

const noop = (): void => {}

let tasks: TestTasks
let port: number
let handles: WorkerHandle[]
/** Resolves with the reason of the first worker's exit. */
let workerExit: PromiseWithResolvers<string>
let pool: WorkerPool
/** While it is false, dead workers are not respawned. */
let shouldRespawn: boolean
/** The latest counters of each worker. */
let counts: IngressCounts[]
/** The version of the last route table that all workers have applied. */
let applied: number

beforeEach(async () => {
  tasks = new TestTasks()
  port = await freePort()
  handles = []
  counts = []
  applied = 0
  shouldRespawn = true
  workerExit = Promise.withResolvers()
})

afterEach(() => {
  pool.terminate()
  tasks.close()
})

/** Starts `size` workers whose port routes to `task`. The task must respond to `a` with `a`. */
async function start(size: number, task = tasks.named('a')): Promise<void> {
  const options = {
    dataPathPort: await freePort(),
    isShared: size > 1,
    maxFlows: 100,
  }
  const threads = new WorkerThreads(size, testEngine, options)
  // Bind to this test's promise: workers of the previous test may still be exiting.
  const { resolve: resolveExit } = workerExit
  pool = new WorkerPool({
    size,
    clock: {
      ...systemClock,
      after: (delayMs, action) => (shouldRespawn ? systemClock.after(delayMs, action) : noop),
    },
    log: silentLog,
    spawn: (events) => {
      const at = handles.length
      const handle = threads.spawn({
        onMessage: (message) => {
          events.onMessage(message)
          if (message.kind === 'counters') counts[at] = message.counts
        },
        onExit: (reason) => {
          events.onExit(reason)
          resolveExit(reason)
        },
      })
      handles.push(handle)
      return handle
    },
    events: {
      onLoaded: noop,
      onReport: (report) => {
        if (report.kind === 'applied') applied = report.version
      },
      onListenFailed: noop,
      onListenerFailed: () => {},
      onAccess: async () => {},
      onWarning: noop,
      onFinished: noop,
    },
  })
  pool.growTo(Infinity)
  const localTasks = [taskAt('a', await task)]
  // Bind first, so that a worker that has applied the table is already listening.
  pool.changeAddresses({ closed: [], opened: [{ protocol: 'tcp', host, port }] })
  pool.setRoutes(buildTable(self, { port, endpoints: [endpointOf('a', self)], localTasks }))
  await eventually(async () => {
    assert.ok(applied > 0)
    assert.equal(await roundTrip(tasks.client(host, port), 'a'), 'a')
  })
}

test('clients wait for the successor of the only worker when it throws', async () => {
  await start(1)
  handles[0]?.post({ kind: 'no such thing' } as never)
  await workerExit.promise
  assert.equal(await roundTrip(tasks.client(host, port), ''), 'a')
  assert.equal(handles.length, 2)
})

test('datagrams wait for the successor of the only worker, too', async () => {
  await start(1)
  const { address } = await tasks.datagramEcho('u')
  const listener = { port, protocol: 'udp', endpoints: [endpointOf('u', self)] } as const
  pool.changeAddresses({ closed: [], opened: [{ protocol: 'udp', host, port }] })
  pool.setRoutes(buildTable(self, { ...listener, localTasks: [taskAt('u', address)] }))
  const client = new UdpClient(await tasks.datagramSocket(host), { host, port })
  assert.equal(await client.roundTrip('before'), 'u')
  handles[0]?.post({ kind: 'no such thing' } as never)
  await workerExit.promise
  client.received.length = 0
  for (const text of ['one', 'two', 'three']) client.send(text)
  await eventually(() => {
    assert.deepEqual(client.received, ['u:one', 'u:two', 'u:three'])
  })
})

test('keeps the counters of a worker that throws', async () => {
  await start(1, tasks.echo())
  for (let at = 0; at < 5; at++) await roundTrip(tasks.client(host, port), 'x'.repeat(100))
  handles[0]?.post({ kind: 'no such thing' } as never)
  assert.match(await workerExit.promise, /no such thing/)
  const [sum] = pool.counts().ports
  // One connection and one byte each way are from the check in `start`.
  assert.deepEqual([sum?.opened, sum?.bytesIn, sum?.bytesOut, sum?.open], [6, 501, 501, 0])
})

test('a worker that dies without clean-up, as on heap exhaustion, leaves no client hanging', async () => {
  await start(2)
  handles[0]?.terminate()
  await workerExit.promise
  const clients = Array.from({ length: 40 }, () => roundTrip(tasks.client(host, port), ''))
  assert.deepEqual(new Set(await Promise.all(clients)), new Set(['a']))
})

test('resets the connections of a terminated worker, because a FIN would look like success', async () => {
  await start(1, tasks.echo())
  const client = tasks.client(host, port)
  client.write('x')
  await once(client, 'data')
  handles[0]?.terminate()
  await assert.rejects(once(client, 'end'), { code: 'ECONNRESET' })
})

test('clients that connect while a worker is terminated are served or refused', async () => {
  await start(2)
  const responses = Array.from({ length: 400 }, () =>
    roundTrip(tasks.client(host, port), '').catch(() => 'refused'),
  )
  handles[0]?.terminate()
  // Every request must settle. A hang fails the test by timeout.
  assert.ok((await Promise.all(responses)).includes('a'))
})

test('a worker that is blocked waiting for I/O wakes at once for a message', async () => {
  await start(1, tasks.echo())
  const client = tasks.client(host, port)
  const reports = new Set(counts)
  const updates = 20
  for (let at = 0; at < updates; at++) {
    client.write('x')
    await once(client, 'data')
    const table = buildTable(self, { port })
    pool.setRoutes(table)
    await eventually(() => assert.ok(applied >= table.version))
    for (const each of counts) reports.add(each)
  }
  // If it woke only for its counters timer, there would be one report for each update.
  assert.ok(reports.size < updates / 2, `${reports.size} reports`)
})

for (const size of [1, 2]) {
  test(`a port that is closed while one of ${size} workers is dead becomes free`, async () => {
    await start(size)
    shouldRespawn = false
    handles[0]?.terminate()
    await workerExit.promise
    pool.changeAddresses({ closed: [{ protocol: 'tcp', host, port }], opened: [] })
    await eventually(async () => {
      const other = createServer().listen(port, host)
      await once(other, 'listening')
      other.close()
    })
  })
}

for (const size of [2, 4]) {
  test(`${size} workers share 64 clients within 20 %, and their counters add up`, async () => {
    await start(size, tasks.echo())
    let receivedBytes = 0
    let sentBytes = 0
    for (let at = 0; at < 64; at++) {
      const client = tasks.client(host, port)
      client.on('data', ({ length }) => void (receivedBytes += length))
      client.write('x'.repeat(1000 + at))
      sentBytes += 1000 + at
    }
    await eventually(() => {
      assert.equal(receivedBytes, sentBytes)
      const [sum] = pool.counts().ports
      // One connection and one byte each way are from the check in `start`.
      assert.deepEqual(
        [sum?.opened, sum?.bytesIn, sum?.bytesOut],
        [65, sentBytes + 1, receivedBytes + 1],
      )
      assert.equal(sum?.open, 64)
    })
    const open = counts.map(({ ports }) => ports[0]?.open ?? 0)
    const fair = 64 / size
    assert.ok(Math.max(...open.map((each) => Math.abs(each - fair))) <= 0.2 * fair, open.join())
  })
}
