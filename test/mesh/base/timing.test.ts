import assert from 'node:assert/strict'
import { test } from 'node:test'
import { backoffMs, jitterMs } from '#mesh/base/backoff.ts'
import { afterRunning, sleep, Watchdog, withTimeout } from '#mesh/base/clock.ts'
import { Poller } from '#mesh/base/poller.ts'
import { MachineClock } from '#test/sim/raft/machine-clock.ts'
import { LogThrottle, TokenBucket } from '#mesh/base/rate-limit.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

test('the back-off doubles up to its maximum', () => {
  const delays = [-1, 0, 1, 2, 3, 5000].map((attempt) => backoffMs(attempt, 100, 500))
  assert.deepEqual(delays, [100, 100, 200, 400, 500, 500])
})

test('jitter spans half of the delay to the whole delay', () => {
  assert.equal(jitterMs(100, { below: () => 0 }), 50)
  assert.equal(jitterMs(100, { below: (bound) => bound - 1 }), 100)
})

test('sleep resolves after the delay, or early when its signal is aborted', async () => {
  const clock = new FakeClock()
  const abort = new AbortController()
  const woken: string[] = []
  void sleep(clock, 100).then(() => woken.push('timer'))
  void sleep(clock, 1000, abort.signal).then(() => woken.push('signal'))
  await clock.run(99)
  assert.equal(woken.length, 0)
  abort.abort()
  await clock.run(1)
  assert.deepEqual(woken, ['signal', 'timer'])
  await sleep(clock, 1000, abort.signal)
})

test('withTimeout gives the result of the work, or what onTimeout returns or throws', async () => {
  const clock = new FakeClock()
  const never = new Promise<string>(() => {})
  let timeouts = 0
  assert.equal(await withTimeout(clock, 10, Promise.resolve('done'), () => timeouts++), 'done')
  const results = Promise.allSettled([
    withTimeout(clock, 10, never, () => 'late'),
    withTimeout(clock, 10, never, () => assert.fail('timed out')),
  ])
  await clock.run(10)
  const [fallback, failure] = await results
  assert.deepEqual(fallback, { status: 'fulfilled', value: 'late' })
  assert.equal(failure.status, 'rejected')
  assert.equal(timeouts, 0)
})

test('a watchdog reports the silence since it was last fed, until it is disposed of', () => {
  const clock = new FakeClock()
  const reports: number[] = []
  {
    using watchdog = new Watchdog(clock, 100, (silentMs) => reports.push(silentMs))
    clock.advance(200)
    watchdog.feed()
    clock.advance(200)
  }
  clock.advance(200)
  assert.deepEqual(reports, [100, 200, 0, 100])
})

test('a token bucket starts full and refills up to its capacity', () => {
  const bucket = new TokenBucket(2, 1)
  const taken = [0, 0, 0, 500, 1000, 60_000, 60_000, 60_000].map((nowMs) => bucket.take(nowMs))
  assert.deepEqual(taken, [true, true, false, false, true, true, true, false])
})

test('the log throttle passes each key once a minute', () => {
  const clock = new FakeClock()
  const throttle = new LogThrottle(clock)
  assert.deepEqual(
    ['a', 'a', 'b'].map((key) => throttle.shouldLog(key)),
    [true, false, true],
  )
  clock.advance(59_999)
  assert.equal(throttle.shouldLog('a'), false)
  clock.advance(1)
  assert.equal(throttle.shouldLog('a'), true)
})

test('a timeout does not count a pause of its own process, wherever that falls', () => {
  for (const pauseAtMs of [0, 1000, 2500]) {
    const world = new FakeClock()
    const clock = new MachineClock(world, (callback) => callback())
    let isExpired = false
    afterRunning(clock, 3000, () => (isExpired = true))
    world.advance(pauseAtMs)
    clock.pause()
    world.advance(60_000)
    clock.resume()
    world.advance(100)
    assert.equal(isExpired, false, `paused at ${pauseAtMs} ms`)
    world.advance(1500)
    assert.equal(isExpired, true)
  }
})

test('a pause uses up at most the first half of a timeout', () => {
  const world = new FakeClock()
  const clock = new MachineClock(world, (callback) => callback())
  let isExpired = false
  afterRunning(clock, 5000, () => (isExpired = true))
  clock.pause()
  world.advance(60_000)
  clock.resume()
  world.advance(2400)
  assert.equal(isExpired, false)
  world.advance(200)
  assert.equal(isExpired, true)
})

test('a poller checks often only while it has work or was woken', () => {
  const clock = new FakeClock()
  const checks: number[] = []
  const check = (): boolean => checks.push(clock.monotonicMs()) < 2
  const poller = new Poller(clock, { periodMs: 100, idlePeriodMs: 1000, check })
  clock.advance(1500)
  poller.wake()
  clock.advance(500)
  poller.stop()
  poller.wake()
  clock.advance(5000)
  assert.deepEqual(checks, [100, 200, 1200, 1600])
})
