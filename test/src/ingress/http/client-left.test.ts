// How the counters, the taps and the logs record a client that leaves before the response.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test, type TestContext } from 'node:test'
import { giveUpGapMs } from '#model/stats/client-left.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { failureKinds } from '#wire/ingress-series.ts'
import { Http2Fixture } from './h2/h2-fixture.ts'
import { get, ok, RawTask, readToEnd, statusOf } from './raw-task.ts'

/** Opens a port whose task answers nothing by itself, with a tap and an access log. */
async function open(t: TestContext, { isHttp2 = false } = {}) {
  const clock = new FakeClock()
  const fixture = await Http2Fixture.open(t, isHttp2 ? {} : null, clock)
  const proxy = fixture.listener
  const task = await RawTask.serve(proxy, () => {})
  proxy.readiness = { state: 'ready' }
  proxy.route({ a: task.address }, { accessLogEvery: 1 })
  const pollTap = () => proxy.manager.context.taps.poll({ tap: 'a', filter: {}, maxLines: 9 })
  pollTap()

  /** Lets time pass, and lets the loop read the clock anew. */
  async function pass(durationMs: number): Promise<void> {
    clock.advance(durationMs)
    await new Promise<void>((resolve) => proxy.loop.defer(resolve))
  }

  /** Returns the responses of the port, the upstream and each host, as `499:1`, and the logged statuses. */
  function recorded() {
    const { downstreamCounters, counters, hosts } = proxy.upstream
    const all = [downstreamCounters, counters, ...Array.from(hosts, (host) => host.counters)]
    const classes = ['499', '1xx', '2xx', '3xx', '4xx', '5xx']
    clock.advance(100)
    return {
      counted: all.map((each) =>
        [...(each?.statusClasses ?? [])]
          .flatMap((count, at) => (count === 0 ? [] : `${classes[at]}:${count}`))
          .join(),
      ),
      errors: downstreamCounters?.errors,
      logged: proxy.accessLines.map(({ status }) => status),
      tapped: pollTap().lines.map(({ status }) => status),
    }
  }

  const untilSent = () => eventually(() => assert.equal(task.requests, 1))
  const untilLeft = () =>
    eventually(() => assert.equal(proxy.upstream.downstreamCounters?.statusClasses[0], 1))
  return { fixture, proxy, task, pass, pollTap, recorded, untilSent, untilLeft }
}

const leftOnce = { counted: ['499:1', '499:1', '499:1'], errors: 0, logged: [499], tapped: [499] }

for (const [name, response, status] of [
  ['200', ok, 200],
  ['500', 'HTTP/1.1 500 Oops\r\nContent-Length: 0\r\n\r\n', 500],
  ['broken connection', '', 502],
] as const) {
  test(`a late FIN counts as 499 at once, and a later ${name} is written but not counted`, async (t) => {
    const { proxy, task, pass, recorded, untilSent, untilLeft } = await open(t)
    const client = proxy.client()
    const received = readToEnd(client)
    client.write(get())
    await untilSent()
    await pass(giveUpGapMs)
    client.end()
    await untilLeft()
    assert.deepEqual(recorded(), leftOnce)

    task.sockets[0]?.end(response)
    assert.equal(statusOf(await received), status)
    assert.deepEqual(recorded(), { ...leftOnce, tapped: [] })
    const { counters, downstreamCounters } = proxy.upstream
    assert.deepEqual([counters.inFlight, downstreamCounters?.inFlight], [0, 0])
    const failures = failureKinds.filter((_, at) => counters.failures[at] !== 0)
    assert.deepEqual([failures, proxy.gatewayErrors], [['client-gone'], []])
  })
}

test('the request of a client that has left is not sent to a second task', async (t) => {
  const { proxy, task, pass, untilSent, untilLeft } = await open(t)
  proxy.route({ a: task.address, b: task.address })
  const client = proxy.client()
  const received = readToEnd(client)
  client.write(get())
  await untilSent()
  await pass(giveUpGapMs)
  client.end()
  await untilLeft()

  task.sockets[0]?.destroy()
  await eventually(() => assert.equal(proxy.upstream.counters.inFlight, 0))
  assert.deepEqual([statusOf(await received), task.requests], [502, 1])
})

test('a client that half-closes together with its request has not left', async (t) => {
  const { proxy, task, pass, recorded, untilSent } = await open(t)
  const client = proxy.client()
  const received = readToEnd(client)
  await once(client.end(get()), 'finish')
  await untilSent()
  await pass(5000)
  task.sockets[0]?.write(ok)

  assert.equal(statusOf(await received), 200)
  const counted = ['2xx:1', '2xx:1', '2xx:1']
  assert.deepEqual(recorded(), { counted, errors: 0, logged: [200], tapped: [200] })
})

test('a client that leaves after the head of the response keeps its status', async (t) => {
  const { proxy, task, pass, recorded, untilSent } = await open(t)
  const client = proxy.client()
  client.write(get())
  await untilSent()
  task.sockets[0]?.write(ok.slice(0, -1))
  await once(client, 'data')
  await pass(giveUpGapMs)
  client.resetAndDestroy()

  await eventually(() => assert.equal(proxy.upstream.counters.inFlight, 0))
  const counted = ['2xx:1', '2xx:1', '2xx:1']
  assert.deepEqual(recorded(), { counted, errors: 0, logged: [200], tapped: [200] })
})

test('a reset, an upload that breaks off and a cancelled HTTP/2 stream count as 499', async (t) => {
  for (const way of ['reset', 'upload', 'cancel'] as const) {
    const opened = await open(t, { isHttp2: way === 'cancel' })
    if (way === 'cancel') {
      const stream = opened.fixture.connect().request()
      await opened.untilSent()
      stream.on('error', () => {}).destroy()
    } else {
      const client = opened.proxy.client().on('error', () => {})
      client.write(way === 'upload' ? get('POST / HTTP/1.1', 'Content-Length: 9') : get())
      await opened.untilSent()
      if (way === 'upload') client.end('part')
      else client.resetAndDestroy()
    }
    await opened.untilLeft()
    assert.deepEqual(opened.recorded(), leftOnce, way)
  }
})

test('a pending request whose client leaves counts as 499, with the time that it has waited', async (t) => {
  const { proxy, pass, recorded, untilLeft } = await open(t)
  proxy.readiness = { state: 'starting', generation: 0 }
  proxy.route({}, { accessLogEvery: 1 })
  const client = proxy.client().on('error', () => {})
  client.write(get())
  await eventually(() => assert.equal(proxy.routes.pending.counts().pending?.[0]?.open, 1))
  await pass(2000)
  client.end()

  await untilLeft()
  assert.deepEqual(recorded(), { ...leftOnce, counted: ['499:1', '499:1'] })
  assert.equal(proxy.accessLines[0]?.waitMs, 2000)
})

test('a tap has the user agent of a request that began before it, once requests are slow', async (t) => {
  const { proxy, task, pass, pollTap } = await open(t)
  const closeTap = () => proxy.manager.context.taps.poll({ tap: 'a', filter: {}, maxLines: 0 })
  const userAgents: (string | undefined)[] = []
  for (const count of [1, 2]) {
    closeTap()
    const client = proxy.client()
    client.write(get('GET / HTTP/1.1', `User-Agent: ${'x'.repeat(300)}`))
    await eventually(() => assert.equal(task.requests, count))
    await pass(3000)
    pollTap()
    client.end()
    await eventually(() => assert.equal(proxy.upstream.counters.statusClasses[0], count))
    userAgents.push(...pollTap().lines.map(({ userAgent }) => userAgent))
  }
  assert.deepEqual(userAgents, [undefined, 'x'.repeat(256)])
})
