import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:http2'
import { test, type TestContext } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { testEngine } from '#test/support/io/test-loop.ts'
import { TestHttpListener } from '../http/test-listener.ts'

/** Returns a proxy with one idle client, just after a sweep. Its task answers only the first request. */
async function openIdle(t: TestContext, isHttp2: boolean, { isRemote = false, options = {} } = {}) {
  const clock = new FakeClock()
  const proxy = await TestHttpListener.open(clock, testEngine, isHttp2 ? {} : null)
  t.after(() => proxy.close())
  let requests = 0
  const task = await proxy.tasks.serve((socket) =>
    socket.on('data', () => {
      // A byte carries the ACK at once. A delayed ACK would count as progress at any later time.
      socket.write(++requests === 1 ? 'HTTP/1.1 204 No Content\r\n\r\n' : 'H')
    }),
  )
  if (isRemote) proxy.nodes.set('task', nodeId('far'))
  proxy.route({ task }, options)

  const client = proxy.client()
  const session = isHttp2 ? connect('http://web', { createConnection: () => client }) : null
  session?.on('error', () => {})
  const send = (): Promise<unknown> => {
    if (session !== null) return once(session.request(), 'response')
    client.write('GET / HTTP/1.1\r\nHost: web\r\n\r\n')
    return once(client, 'data')
  }
  await send()

  const [host = assert.fail()] = proxy.upstream.hosts
  const { mock: sweeps } = t.mock.method(host, 'sweep')
  // The proxy reads the time once in an iteration of its loop.
  const pass = async (durationMs: number): Promise<void> => {
    for (let passedMs = 0; passedMs < durationMs; passedMs += 100) {
      await new Promise<void>((resolve) => proxy.loop.defer(resolve))
      clock.advance(100)
    }
  }
  await pass(1000)
  sweeps.resetCalls()
  while (sweeps.callCount() === 0) await pass(100)
  sweeps.resetCalls()

  const sendUnanswered = async (): Promise<void> => {
    send().catch(() => {})
    await eventually(() => assert.equal(requests, 2))
  }
  return { proxy, sweeps, pass, sendUnanswered }
}

for (const protocol of ['HTTP/1.1', 'HTTP/2']) {
  const isHttp2 = protocol === 'HTTP/2'

  test(`${protocol}: an idle connection is swept once a second`, async (t) => {
    const { sweeps, pass } = await openIdle(t, isHttp2)
    await pass(5000)
    assert.equal(sweeps.callCount(), 5)
  })

  test(`${protocol}: a short timeout is on time after a rest`, async (t) => {
    const options = { responseTimeoutMs: 400 }
    const { proxy, pass, sendUnanswered } = await openIdle(t, isHttp2, { options })
    await sendUnanswered()
    await pass(500)
    assert.match(proxy.gatewayErrors.join(), /^504/)
  })

  test(`${protocol}: a request after a rest is checked for a silent node every 100 ms`, async (t) => {
    const { proxy, pass, sendUnanswered } = await openIdle(t, isHttp2, { isRemote: true })
    await sendUnanswered()
    const { mock: checks } = t.mock.method(proxy.silentNodes, 'has')
    await pass(2500)
    assert.equal(checks.callCount(), 25)
  })
}
