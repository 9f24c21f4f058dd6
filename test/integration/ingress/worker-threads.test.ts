import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:net'
import { afterEach, beforeEach, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { nodeId } from '../../../mesh/base/ids.ts'
import { silentLog } from '../../../mesh/base/log.ts'
import { WorkerPool, type WorkerHandle } from '../../../src/ingress/process/worker-pool.ts'
import { WorkerThreads } from '../../../src/ingress/process/worker-threads.ts'
import { systemClock } from '../../../src/runtime/system-clock.ts'
import type { IngressCounts } from '../../../src/wire/ingress-counts.ts'
import { eventually } from '../../support/eventually.ts'
import { testEngine } from '../../support/io/test-loop.ts'
import { endpointOf, tableOf, taskAt } from '../../src/ingress/test-routes.ts'
import { ask, freePort, TestTasks, UdpClient } from '../../src/ingress/test-tasks.ts'

const self = nodeId('0'.repeat(25))
const host = '127.0.0.1'

const nobody = (): void => {}

let tasks: TestTasks
let port: number
let handles: WorkerHandle[]
/** Why a worker has died. */
let gone: PromiseWithResolvers<string>
let crew: WorkerPool
/** Nobody follows the dead while it is false. */
let isReplaced: boolean
/** By worker, as it last said. */
let counts: IngressCounts[]
/** The last table that all of them follow. */
let applied: number

beforeEach(async () => {
  tasks = new TestTasks()
  port = await freePort()
  handles = []
  counts = []
  applied = 0
  isReplaced = true
  gone = Promise.withResolvers()
})

afterEach(() => {
  crew.terminate()
  tasks.close()
})

/** Workers that publish a port, and serve a task, which answers `a` with `a`. */
async function start(size: number, task = tasks.named('a')): Promise<void> {
  const options = {
    listenAddress: host,
    dataPathPort: await freePort(),
    isShared: size > 1,
    flowsMost: 100,
  }
  const threads = new WorkerThreads(size, testEngine, options)
  // Those of the last test may still be ending.
  const { resolve: tellGone } = gone
  crew = new WorkerPool({
    size,
    clock: {
      ...systemClock,
      after: (delayMs, action) => (isReplaced ? systemClock.after(delayMs, action) : nobody),
    },
    log: silentLog,
    spawn: (events) => {
      const at = handles.length
      const handle = threads.spawn({
        onMessage: (message) => {
          events.onMessage(message)
          if (message.kind === 'counters') counts[at] = message.counts
        },
        onGone: (because) => {
          events.onGone(because)
          tellGone(because)
        },
      })
      handles.push(handle)
      return handle
    },
    listener: {
      onLoaded: nobody,
      onApplied: (version) => {
        applied = version
      },
      onListenFailed: nobody,
      onListenerFailed: () => {},
      onPeerStatus: nobody,
      onOpenConnections: nobody,
      onAccess: async () => {},
      onWarning: nobody,
      onFinished: nobody,
    },
  })
  crew.complete()
  const localTasks = [taskAt('a', await task)]
  // In this order: whoever follows the table listens already.
  crew.changePlaces({ closed: [], opened: [{ protocol: 'tcp', host, port }] })
  crew.setRoutes(tableOf(self, { port, endpoints: [endpointOf('a', self)], localTasks }))
  await eventually(async () => {
    assert.ok(applied > 0)
    assert.equal(await ask(tasks.client(host, port), 'a'), 'a')
  })
}

test('clients wait for the successor of the only worker when it meets a bug', async () => {
  await start(1)
  handles[0]?.post({ kind: 'no such thing' } as never)
  await gone.promise
  assert.equal(await ask(tasks.client(host, port), ''), 'a')
  assert.equal(handles.length, 2)
})

test('datagrams wait for the successor of the only worker, too', async () => {
  await start(1)
  const { address } = await tasks.datagramEcho('u')
  const listener = { port, protocol: 'udp', endpoints: [endpointOf('u', self)] } as const
  crew.changePlaces({ closed: [], opened: [{ protocol: 'udp', host, port }] })
  crew.setRoutes(tableOf(self, { ...listener, localTasks: [taskAt('u', address)] }))
  const client = new UdpClient(await tasks.datagramSocket(host), { host, port })
  assert.equal(await client.ask('before'), 'u')
  handles[0]?.post({ kind: 'no such thing' } as never)
  await gone.promise
  client.heard.length = 0
  for (const text of ['one', 'two', 'three']) client.say(text)
  await eventually(() => {
    assert.deepEqual(client.heard, ['u:one', 'u:two', 'u:three'])
  })
})

test('what a worker counted until it met a bug still counts', async () => {
  await start(1, tasks.echo())
  for (let at = 0; at < 5; at++) await ask(tasks.client(host, port), 'x'.repeat(100))
  handles[0]?.post({ kind: 'no such thing' } as never)
  assert.match(await gone.promise, /no such thing/)
  const [sum] = crew.counts().ports
  // The first one had asked whether it serves.
  assert.deepEqual([sum?.opened, sum?.bytesIn, sum?.bytesOut, sum?.open], [6, 501, 501, 0])
})

test('a worker that ends without a word, as without memory, leaves no client hanging', async () => {
  await start(2)
  handles[0]?.terminate()
  await gone.promise
  const clients = Array.from({ length: 40 }, () => ask(tasks.client(host, port), ''))
  assert.deepEqual(new Set(await Promise.all(clients)), new Set(['a']))
})

test('a stream that a worker leaves without a word is reset: an end would say that it was all', async () => {
  await start(1, tasks.echo())
  const client = tasks.client(host, port)
  client.write('x')
  await once(client, 'data')
  // Of `net`, only those who have lasted for a second.
  await sleep(2500)
  handles[0]?.terminate()
  await assert.rejects(once(client, 'end'), { code: 'ECONNRESET' })
})

test('whoever comes while a worker ends without a word is served or refused', async () => {
  await start(2)
  const answers = Array.from({ length: 400 }, () =>
    ask(tasks.client(host, port), '').catch(() => 'refused'),
  )
  handles[0]?.terminate()
  // All of them end: a test that hangs has failed.
  assert.ok((await Promise.all(answers)).includes('a'))
})

test('a worker that waits for its clients hears at once what it is told', async () => {
  await start(1, tasks.echo())
  const client = tasks.client(host, port)
  const reports = new Set(counts)
  const asked = 20
  for (let at = 0; at < asked; at++) {
    client.write('x')
    await once(client, 'data')
    const table = tableOf(self, { port })
    crew.setRoutes(table)
    await eventually(() => assert.ok(applied >= table.version))
    for (const each of counts) reports.add(each)
  }
  // It wakes of itself once a second, to say what it has counted.
  assert.ok(reports.size < asked / 2, `${reports.size} reports`)
})

for (const size of [1, 2]) {
  test(`a port that is withdrawn while one of ${size} is dead is free for others`, async () => {
    await start(size)
    isReplaced = false
    handles[0]?.terminate()
    await gone.promise
    crew.changePlaces({ closed: [{ protocol: 'tcp', host, port }], opened: [] })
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
    let heard = 0
    let said = 0
    for (let at = 0; at < 64; at++) {
      const client = tasks.client(host, port)
      client.on('data', ({ length }) => void (heard += length))
      client.write('x'.repeat(1000 + at))
      said += 1000 + at
    }
    await eventually(() => {
      assert.equal(heard, said)
      const [sum] = crew.counts().ports
      // The first one, alone, had asked whether they serve.
      assert.deepEqual([sum?.opened, sum?.bytesIn, sum?.bytesOut], [65, said + 1, heard + 1])
      assert.equal(sum?.open, 64)
    })
    const open = counts.map(({ ports }) => ports[0]?.open ?? 0)
    const fair = 64 / size
    assert.ok(Math.max(...open.map((each) => Math.abs(each - fair))) <= 0.2 * fair, open.join())
  })
}
