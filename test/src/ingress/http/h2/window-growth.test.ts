import assert from 'node:assert/strict'
import { test } from 'node:test'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { errorCodes, frameFlags, frameTypes } from '#ingress/http/h2/frame.ts'
import { WindowMeter, WindowReservation } from '#ingress/http/h2/window-growth.ts'
import { totalCells } from '#ingress/limits/shared-counts.ts'
import { eventually } from '#test/support/eventually.ts'
import { testCapacity, testLoad } from '../../test-load.ts'
import { Http2Fixture } from './h2-fixture.ts'
import { dataFrame, frame, headersFrame, RawHttp2Peer, requestFields } from './raw-peer.ts'

test('a window limits a stream only if all of it is taken within two round trips', () => {
  const meter = new WindowMeter()
  const isLimiting = (bytes: number, nowMs: number): boolean =>
    meter.isLimiting(bytes, 100, nowMs, 50)
  assert.equal(isLimiting(10, 0), false)
  assert.equal(isLimiting(109, 10), false)
  assert.equal(isLimiting(110, 99), true)
  assert.equal(isLimiting(210, 199), false)
  assert.equal(isLimiting(310, 250), true)
})

test('a source gets a quarter of the budget, and all sources no more than the budget', () => {
  const load = testLoad({ ...testCapacity, windowBytes: 400 })
  const reserve = (sourceKey: number, isProxy = false): WindowReservation =>
    new WindowReservation(load, { sourceKey, prefixKey: 0, isProxy }, () => {})
  const first = reserve(1)
  assert.equal(first.lend(100), true)
  assert.equal(reserve(1).lend(1), false)
  assert.equal(reserve(2, true).lend(300), true)

  // The connection still has its credit.
  first.takeBack(100)
  assert.equal(reserve(3).lend(1), false)
  first.release()
  assert.equal(reserve(3).lend(100), true)
})

test("a distant client's windows grow to their limit, and return to the budget with its connection", async (t) => {
  const windowBytes = 64 * 1024
  const frameBytes = 16 * 1024
  const clock = new FakeClock()
  const limits = { streamWindowBytes: windowBytes, maxStreamWindowBytes: 4 * windowBytes }
  const fixture = await Http2Fixture.open(t, limits, clock)
  const task = await fixture.task('http', (request, response) => {
    request.resume().on('end', () => response.end())
  })
  fixture.route({ task })
  const { load } = fixture.listener.manager.context.deps
  const takenBytes = (): number => load.counts.total(totalCells.windowBytes)

  const client = new RawHttp2Peer(fixture.listener.client(), 'client')
  await client.roundTrip()
  clock.advance(50)
  client.send(frame(frameTypes.settings, frameFlags.ack, 0))

  const upload = async (id: number): Promise<void> => {
    let sentBytes = 0
    const creditBytes = (): number =>
      client
        .all(frameTypes.windowUpdate, id)
        .reduce((sum, { payload }) => sum + payload.readUInt32BE(), windowBytes - sentBytes)
    client.send(headersFrame(id, requestFields('POST', '/'), false))
    for (; sentBytes < 12 * windowBytes; sentBytes += frameBytes) {
      await eventually(() => assert.ok(creditBytes() >= frameBytes), undefined, 2)
      client.send(dataFrame(id, 'x'.repeat(frameBytes), false))
    }
    await eventually(() => assert.ok(creditBytes() > 3 * windowBytes))
    client.send(dataFrame(id, '', true))
    await client.received(frameTypes.headers, id)
    await client.roundTrip()
  }
  await upload(1)
  assert.equal(takenBytes(), 3 * windowBytes)
  assert.equal(client.all(frameTypes.goAway).length, 0)

  // The next upload uses the same memory, which is scarce now.
  load.setCapacity({ ...testCapacity, windowBytes: 4 * windowBytes })
  await upload(3)
  assert.equal(takenBytes(), 3 * windowBytes)
  assert.equal((await client.goAway()).code, errorCodes.noError)
  client.socket.destroy()
  await eventually(() => assert.equal(takenBytes(), 0))
})
