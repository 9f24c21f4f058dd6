import assert from 'node:assert/strict'
import { test } from 'node:test'
import { HostWatch, type HostListener } from '#platform/runtime/host-watch.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

/** `listener` is null while nothing is subscribed. `checks` holds the time of each check. */
function start(isAvailable = true) {
  const clock = new FakeClock()
  const host = { isAvailable, listener: null as HostListener | null, checks: [] as number[] }
  const subscribe = (listener: HostListener): Disposable | null => {
    if (!host.isAvailable) return null
    host.listener = listener
    return { [Symbol.dispose]: () => (host.listener = null) }
  }
  const watch = new HostWatch(clock, subscribe, 4000, () => host.checks.push(clock.monotonicMs()))
  return { clock, host, watch }
}

test('an idle host is checked every five minutes, and a change at once', () => {
  const { clock, host } = start()
  clock.advance(400_000)
  host.listener?.onEvent(false)
  clock.advance(10_000)
  host.listener?.onEvent(true)
  host.listener?.onEvent(true)
  clock.advance(60_000)
  assert.deepEqual(host.checks, [300_000, 410_100])
})

test('steady changes cause one check in each period, and one after the last', () => {
  const { clock, host } = start()
  for (let tenths = 0; tenths < 90; tenths++) {
    host.listener?.onEvent(true)
    clock.advance(100)
  }
  clock.advance(60_000)
  assert.deepEqual(host.checks, [4000, 8000, 12_000])
})

test('a flood or a loss of events ends the subscription until the next check', () => {
  const { clock, host } = start()
  let delivered = 0
  for (; host.listener !== null && delivered < 100_000; delivered++) host.listener.onEvent(false)
  assert.equal(delivered, 4097)
  const subscribed = (): HostListener => host.listener ?? assert.fail('nothing is subscribed')
  clock.advance(10_000)
  subscribed().onLost()
  assert.equal(host.listener, null)
  clock.advance(60_000)
  subscribed()
  assert.deepEqual(host.checks, [4000, 10_100])
})

test('without events it checks in every period, until they become available', () => {
  const { clock, host, watch } = start(false)
  clock.advance(9000)
  host.isAvailable = true
  clock.advance(60_000)
  assert.deepEqual(host.checks, [4000, 8000, 12_000])
  watch[Symbol.dispose]()
  watch.request()
  clock.advance(600_000)
  assert.deepEqual([host.checks.length, host.listener], [3, null])
})
