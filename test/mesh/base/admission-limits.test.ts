import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RateLimiter, ConcurrencyLimiter } from '#mesh/base/admission-limits.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

test('limits concurrent connections per address and in total', () => {
  const limiter = new ConcurrencyLimiter({ total: 3, perAddress: 2 })
  const first = limiter.enter('10.0.0.1')
  const second = limiter.enter('10.0.0.1')
  assert.ok(first !== null && second !== null)
  assert.equal(limiter.enter('10.0.0.1'), null)
  assert.ok(limiter.enter('10.0.0.2') !== null)
  assert.equal(limiter.enter('10.0.0.3'), null)
  // Releasing twice frees one slot.
  first()
  first()
  assert.ok(limiter.enter('10.0.0.1') !== null)
  assert.equal(limiter.enter('10.0.0.3'), null)
})

test('at the total limit, evicts the oldest connection of the address with the most', () => {
  const limiter = new ConcurrencyLimiter({ total: 5, perAddress: 3 })
  const evicted: string[] = []
  const enter = (host: string, name: string, canEvict = true): boolean =>
    limiter.enter(host, () => canEvict && evicted.push(name) > 0) !== null
  enter('10.0.0.1', 'busy', false)
  for (const name of ['a', 'b']) enter('10.0.0.1', name)
  for (const name of ['c', 'd']) enter('10.0.0.2', name)
  assert.ok(enter('10.0.0.3', 'first'))
  assert.deepEqual(evicted, ['a'])
  assert.ok(!enter('10.0.0.1', 'e'), 'no other address has more connections')
  assert.ok(enter('10.0.0.4', 'second'))
  assert.ok(enter('10.0.0.5', 'third'))
  assert.deepEqual(evicted, ['a', 'b', 'c'])
})

test('counts an IPv6 /64 as one address', () => {
  const limiter = new ConcurrencyLimiter({ total: 10, perAddress: 1 })
  assert.ok(limiter.enter('2001:db8::1') !== null)
  assert.equal(limiter.enter('2001:db8:0:0:ffff::2'), null)
  assert.equal(limiter.enter('2001:db8:0:0:1:2:3:4'), null)
  assert.ok(limiter.enter('2001:db8:0:1::1') !== null)
  assert.ok(limiter.enter('::1') !== null)
})

test('allows a burst and then the refill rate, per address and in total', () => {
  const clock = new FakeClock()
  const rates = {
    burst: { total: 5, perAddress: 3 },
    perSecond: { total: 1, perAddress: 0.5 },
  }
  const rate = new RateLimiter(rates, clock)
  const takes = (host: string, times: number): boolean[] =>
    Array.from({ length: times }, () => rate.take(host))
  assert.deepEqual(takes('10.0.0.1', 4), [true, true, true, false])
  assert.deepEqual(takes('10.0.0.2', 3), [true, true, false])
  clock.advance(2000)
  assert.deepEqual(takes('10.0.0.1', 2), [true, false])
  clock.advance(3_600_000)
  assert.deepEqual(takes('10.0.0.1', 4), [true, true, true, false])
})
