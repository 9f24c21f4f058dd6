// Uploads that wait share the window of their connection with requests that may run.
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { frameTypes, initialWindowBytes, maxPayloadBytes } from '#ingress/http/h2/frame.ts'
import { prereadBytes } from '#ingress/http/h2/limits.ts'
import { totalCells } from '#ingress/limits/shared-counts.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { httpRoute } from '../../router/edge-table.ts'
import { testCapacity } from '../../test-load.ts'
import { Http2Fixture } from './h2-fixture.ts'
import { dataFrame, headersFrame, RawHttp2Peer, requestFields } from './raw-peer.ts'

/** Together, they are larger than the window of their connection. */
const uploads = 40

/** Sends uploads to a service that restarts, on a connection that also reaches a healthy service. */
async function uploadInRestart(t: TestContext, windowBytes: number) {
  const clock = new FakeClock()
  const fixture = await Http2Fixture.open(t, {}, clock)
  const { load } = fixture.listener.manager.context.deps
  load.setCapacity({ ...testCapacity, windowBytes })
  const task = await fixture.task('http', (request, response) => {
    request.resume().on('end', () => response.end())
  })
  const route = (isReady: boolean): void => {
    const album = isReady
      ? ({ tasks: { album: task }, readiness: { state: 'ready' } } as const)
      : ({ tasks: {}, readiness: { state: 'starting', generation: 0 } } as const)
    const http = [httpRoute('album.test', 'album'), httpRoute('api.test', 'api')]
    fixture.listener.routeEdge({ http, upstreams: { album, api: { tasks: { api: task } } } })
  }
  route(true)
  route(false)

  const client = new RawHttp2Peer(fixture.listener.client(), 'client')
  let lastId = -1
  let sentBytes = 0
  const creditBytes = (): number =>
    client
      .all(frameTypes.windowUpdate)
      .reduce((sum, { payload }) => sum + payload.readUInt32BE(), initialWindowBytes - sentBytes)

  /** Sends a body that fills the window of its stream, within the credit of the connection. */
  const upload = async (host: string): Promise<number> => {
    lastId += 2
    const fields = requestFields('POST').with(2, [':authority', host])
    client.send(headersFrame(lastId, fields, false))
    for (let restBytes = prereadBytes; restBytes > 0; restBytes -= maxPayloadBytes) {
      await eventually(() => assert.ok(creditBytes() >= maxPayloadBytes), undefined, 2)
      client.send(dataFrame(lastId, 'x'.repeat(maxPayloadBytes), restBytes === maxPayloadBytes))
      sentBytes += maxPayloadBytes
    }
    return lastId
  }
  const post = async (host: string): Promise<string> => client.outcome(await upload(host))

  const ids: number[] = []
  while (ids.length < uploads) ids.push(await upload('album.test'))
  await client.roundTrip()

  const finish = (): Promise<string[]> => {
    route(true)
    const timer = setInterval(() => clock.advance(1), 1)
    return Promise.all(ids.map((id) => client.outcome(id))).finally(() => clearInterval(timer))
  }
  return { post, finish, budgetBytes: () => load.counts.total(totalCells.windowBytes) }
}

test('uploads that wait hold little memory, and hold up no other request', async (t) => {
  const { post, finish, budgetBytes } = await uploadInRestart(t, 128 * 1024 * 1024)
  await eventually(() => assert.equal(budgetBytes(), uploads * prereadBytes))
  assert.equal(await post('api.test'), '200')

  assert.deepEqual(new Set(await finish()), new Set(['200']))
  assert.equal(budgetBytes(), 0)
})

test('without memory for them, some are refused, and they still hold up no other request', async (t) => {
  const { post, finish, budgetBytes } = await uploadInRestart(t, 0)
  for (let count = 0; count < 3; count++) assert.equal(await post('api.test'), '200')

  assert.deepEqual(new Set(await finish()), new Set(['200', '503']))
  assert.equal(budgetBytes(), 0)
})
