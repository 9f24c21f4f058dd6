import assert from 'node:assert/strict'
import { once } from 'node:events'
import { afterEach, beforeEach, test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import type { Middleware } from '#model/edge/middleware.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import type { UpstreamReadiness } from '#wire/tables/route-table.ts'
import { httpRoute } from '../router/edge-table.ts'
import { get, ok, RawTask, readToEnd, sendRaw, statusOf } from './raw-task.ts'
import { TestHttpListener } from './test-listener.ts'

const refusing = '127.0.0.1:1'
const ready = { state: 'ready' } as const
const starting = (generation = 0) => ({ state: 'starting', generation }) as const

let clock: FakeClock
let proxy: TestHttpListener

beforeEach(async () => {
  clock = new FakeClock()
  proxy = await TestHttpListener.open(clock)
  route(ready, { old: refusing })
})

afterEach(() => proxy.close())

function route(readiness: UpstreamReadiness, tasks: Record<string, string> = {}): void {
  proxy.readiness = readiness
  proxy.route(tasks, { accessLogEvery: 1 })
}

const pendingCount = (): number =>
  (proxy.routes.pending.counts().pending ?? []).reduce((sum, { open }) => sum + open, 0)

const untilPending = (count: number): Promise<void> =>
  eventually(() => assert.equal(pendingCount(), count))

/** Moves the clock in small steps until `result` has settled. */
async function advanceUntil<Result>(result: Promise<Result>): Promise<Result> {
  const timer = setInterval(() => clock.advance(10), 1)
  return result.finally(() => clearInterval(timer))
}

/** Lets the loop read what has arrived, and the clock anew. */
const runLoop = (): Promise<string> => sendRaw(proxy, 'malformed\r\n\r\n')

/** Lets time pass between what a client has sent and what it does next. */
async function pause(durationMs: number): Promise<void> {
  await runLoop()
  clock.advance(durationMs)
  await runLoop()
}

/** Starts a task that answers each request once it has the body, which ends with a full stop. */
async function startNextTask(): Promise<RawTask> {
  proxy.readiness = ready
  return RawTask.serve(proxy, (socket, received) => {
    if (received.endsWith('.') || received.startsWith('GET')) socket.write(ok)
  })
}

const post = (bytes: number): string =>
  `${get('POST /order HTTP/1.1', `Content-Length: ${bytes}`)}${'x'.repeat(bytes - 1)}.`

test('a GET and a POST wait for the next task, and the access log has their wait', async () => {
  route(starting())
  const responses = [sendRaw(proxy, get()), sendRaw(proxy, post(10))]
  await untilPending(2)
  clock.advance(29_000)

  const task = await startNextTask()
  assert.deepEqual((await advanceUntil(Promise.all(responses))).map(statusOf), [200, 200])
  assert.equal(task.requests, 2)

  clock.advance(100)
  const waits = proxy.accessLines.map(({ waitMs }) => waitMs >= 29_000)
  assert.deepEqual([waits, pendingCount()], [[true, true], 0])
})

test('after the period, the waiting requests get 503, and so does a new request at once', async () => {
  route(starting(), { next: refusing })
  const early = sendRaw(proxy, get())
  await untilPending(1)
  clock.advance(20_000)
  const late = sendRaw(proxy, get())
  await untilPending(2)

  clock.advance(10_200)
  assert.deepEqual([statusOf(await early), statusOf(await late)], [503, 503])
  assert.equal(statusOf(await sendRaw(proxy, get())), 503)

  const [{ EndedWaits, FailedRequests } = assert.fail()] = proxy.routes.disruptions.rows
  assert.deepEqual([EndedWaits, FailedRequests], [2, 3])
})

test('a request outlasts two periods if new tasks start, and then fails although its dial hangs', async () => {
  route(starting())
  const response = sendRaw(proxy, get())
  await untilPending(1)
  proxy.silentTasks.add('next')
  for (const generation of [1, 2]) {
    clock.advance(25_000)
    route(starting(generation), { next: refusing })
  }
  clock.advance(9000)
  assert.equal(pendingCount(), 1)

  clock.advance(1200)
  assert.equal(statusOf(await response), 503)
})

for (const state of ['stopped', 'failed'] as const) {
  test(`nobody waits once the service is ${state}`, async () => {
    route(starting())
    const waiting = sendRaw(proxy, get())
    await untilPending(1)
    route({ state })
    assert.deepEqual([statusOf(await waiting), statusOf(await sendRaw(proxy, get()))], [503, 503])
  })
}

test('a dial ends when its task leaves the table, and the request goes to the next task', async () => {
  proxy.silentTasks.add('old')
  const response = sendRaw(proxy, post(10))
  await eventually(() => assert.deepEqual(proxy.dials, ['old']))
  route(starting())
  assert.equal(pendingCount(), 1)

  await startNextTask()
  assert.equal(statusOf(await response), 200)
})

test('a task whose dial has timed out is dialled again', async () => {
  const task = await startNextTask()
  proxy.dialFailures.push('timed-out')
  assert.equal(statusOf(await advanceUntil(sendRaw(proxy, post(10)))), 200)
  assert.equal(task.requests, 1)
})

test('a request that a task has received does not wait for the next task', async () => {
  route(ready, { crashing: await proxy.tasks.serve((socket) => socket.end()) })
  assert.equal(statusOf(await sendRaw(proxy, get())), 502)
})

test('a request waits for a silent node that has the only task', async () => {
  const far = nodeId('far')
  const address = await proxy.tasks.serve((socket) => socket.on('data', () => socket.write(ok)))
  proxy.nodes.set('only', far)
  proxy.silentNodes.add(far)
  route(ready, { only: address })
  const response = sendRaw(proxy, get())
  await untilPending(1)
  clock.advance(20_000)

  proxy.silentNodes.clear()
  proxy.routes.pending.onHostsChanged()
  assert.equal(statusOf(await response), 200)
})

test('one request dials a closed port for all, and the others follow a few at a time', async () => {
  route(starting())
  for (let count = 0; count < 100; count++) void sendRaw(proxy, get())
  await untilPending(100)

  proxy.silentTasks.add('next')
  route(starting(1), { next: refusing })
  clock.advance(1000)
  assert.equal(proxy.dials.length, 6)

  // This task does not answer, so no request finds a pooled connection.
  proxy.readiness = ready
  const task = await RawTask.serve(proxy, () => {})
  await eventually(() => assert.ok(task.requests > 0))
  const before = proxy.dials.length
  clock.advance(10)
  assert.equal(proxy.dials.length - before, 8)
  await advanceUntil(eventually(() => assert.equal(task.requests, 100)))
})

test('a service with too many pending requests refuses more, and gets its places back', async () => {
  const { load } = proxy.manager.context.deps
  load.setCapacity({
    units: 80,
    threadUnits: 80,
    bound: 'memory',
    headBytes: 1e6,
    windowBytes: 1e6,
  })
  for (const generation of [1, 2]) {
    route(starting(generation))
    const waiting = Array.from({ length: 10 }, () => sendRaw(proxy, get()))
    await untilPending(10)
    assert.match(await sendRaw(proxy, get()), /^HTTP\/1.1 503 .*Retry-After: 1/s)
    clock.advance(30_200)
    await Promise.all(waiting)
  }
  const refusals = load.report().refusals.map(({ reason, count }) => [reason, count])
  assert.deepEqual(refusals, [['pending-requests', 2]])
})

for (const bytes of [10, 20_000]) {
  test(`a POST of ${bytes} bytes is dropped when its client gives up`, async () => {
    route(starting())
    const client = proxy.client().on('error', () => {})
    client.write(post(bytes))
    await untilPending(1)
    await pause(2000)
    client.end()
    await untilPending(0)
  })

  test(`a POST of ${bytes} bytes is delivered if its client half-closes together with it`, async () => {
    route(starting())
    const client = proxy.client()
    const response = readToEnd(client)
    await once(client.end(post(bytes)), 'finish')
    await untilPending(1)
    await pause(2000)

    await startNextTask()
    assert.equal(statusOf(await response), 200)
  })
}

for (const bytes of [50_000, 1_000_000]) {
  test(`a task does not get the end of ${bytes} bytes whose client has given up`, async () => {
    route(starting())
    const leaving = proxy.client()
    const staying = proxy.client()
    const responses = [readToEnd(leaving), readToEnd(staying)]
    leaving.write(post(bytes))
    staying.write(post(bytes))
    await untilPending(2)
    await pause(2000)
    leaving.end()
    await runLoop()

    const task = await startNextTask()
    assert.deepEqual((await advanceUntil(Promise.all(responses))).map(statusOf), [NaN, 200])
    assert.equal(task.received.filter((request) => request.endsWith('.')).length, 1)
    if (bytes < 100_000) assert.equal(task.requests, 1, 'nor its head, if the kernel has the FIN')
  })
}

/** Routes `web` to the upstream `site` through the middlewares. `helper` is for their subrequests. */
function routeEdge(readiness: UpstreamReadiness, middlewares: readonly Middleware[] = []): void {
  const upstreams = { site: { tasks: {}, readiness }, helper: { tasks: {}, readiness } }
  proxy.routeEdge({ http: [httpRoute('web', 'site', { middlewares })], upstreams })
}

const browser = 'Accept: text/html,application/xhtml+xml,*/*;q=0.8'

test("meshctl's probe waits only for a second", async () => {
  routeEdge(ready)
  routeEdge(starting())
  const probe = sendRaw(proxy, get('GET / HTTP/1.1', 'User-Agent: meshctl'))
  void sendRaw(proxy, get('GET / HTTP/1.1', 'User-Agent: curl'))
  await untilPending(2)
  clock.advance(1000)
  assert.deepEqual([statusOf(await probe), pendingCount()], [503, 1])
})

test('the fetch of an error page waits only for a second, and a browser then gets our page', async () => {
  const page = { statuses: [[500, 599]], rewrites: [], upstream: 'helper', target: '/' } as const
  const upstreams = {
    site: { tasks: {}, readiness: { state: 'stopped' } },
    helper: { tasks: {}, readiness: ready },
  } as const
  const middlewares = [{ kind: 'error-page', ...page }] as const
  proxy.routeEdge({ http: [httpRoute('web', 'site', { middlewares })], upstreams })

  const response = sendRaw(proxy, get('GET / HTTP/1.1', browser))
  await untilPending(1)
  clock.advance(1000)
  assert.match(await response, /^HTTP\/1.1 503 .*<h1>/s)
})

test('a login waits for its server, and ends when the client gives up', async () => {
  const lists = { requestHeaders: [], responseHeaders: [], responseCookies: [] }
  const switches = { trustsForwardHeaders: false, skipsVerification: false }
  const login = { kind: 'forward-auth', url: 'http://login/', upstream: 'helper' } as const
  routeEdge(ready, [{ ...login, ...lists, ...switches }])

  const client = proxy.client().on('error', () => {})
  client.write(post(10))
  await untilPending(1)
  await pause(20_000)
  assert.equal(pendingCount(), 1)
  client.end()
  await untilPending(0)
})

test('a browser gets a page that reloads for a stopped service, and other clients get text', async () => {
  routeEdge({ state: 'stopped' })
  const page = await sendRaw(proxy, get('GET / HTTP/1.1', browser))
  const [, id] = /X-Request-Id: (\S+)/.exec(page) ?? []
  assert.match(page, /^HTTP\/1.1 503 .*Content-Type: text\/html.*Cache-Control: no-store/s)
  assert.match(page, new RegExp(`http-equiv="refresh" content="30".*request ${id}<`, 's'))
  assert.doesNotMatch(page, /task/)

  const others = [get('GET / HTTP/1.1', 'Accept: */*'), get('DELETE / HTTP/1.1', browser)]
  for (const request of others) {
    assert.match(await sendRaw(proxy, request), /text\/plain.*no task of this service is ready/s)
  }
})

test('the page of a 504 does not reload, and a 502 stays text', async () => {
  const upstreams = { site: { tasks: { task: refusing } } }
  proxy.routeEdge({ http: [httpRoute('web', 'site')], upstreams })
  const visit = () => advanceUntil(sendRaw(proxy, get('GET / HTTP/1.1', browser)))
  assert.match(await visit(), /^HTTP\/1.1 502 .*text\/plain/s)

  proxy.dialFailures.push('timed-out')
  const page = await visit()
  assert.match(page, /^HTTP\/1.1 504 .*text\/html/s)
  assert.doesNotMatch(page, /refresh/)
})
