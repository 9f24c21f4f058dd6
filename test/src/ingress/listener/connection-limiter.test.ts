import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SharedCounts } from '#ingress/limits/shared-counts.ts'
import { ConnectionLimiter, type ClientKey } from '#ingress/listener/connection-limiter.ts'

const unlimited = { maxConnections: null, maxConnectionsPerSource: null }
const from = (source: string, port = 80, protocol: 'tcp' | 'udp' = 'tcp'): ClientKey => ({
  protocol,
  port,
  source,
})

const limiterOf = (memories: readonly SharedArrayBuffer[], index: number): ConnectionLimiter =>
  new ConnectionLimiter(new SharedCounts(memories, index, 7), () => {})

/** Creates one limiter for each simulated thread, all over the same buffers. */
function threads(count: number): ConnectionLimiter[] {
  const memories = Array.from({ length: count }, () => SharedCounts.allocateMemory())
  return memories.map((_, index) => limiterOf(memories, index))
}

test('limits a port across threads, and frees a slot on release', () => {
  const [one, two] = threads(2) as [ConnectionLimiter, ConnectionLimiter]
  const limits = { ...unlimited, maxConnections: 2 }
  assert.equal(one.tryAcquire(from('192.0.2.1'), limits), true)
  assert.equal(two.tryAcquire(from('192.0.2.2'), limits), true)
  assert.equal(one.tryAcquire(from('192.0.2.3'), limits), false)
  assert.equal(two.tryAcquire(from('192.0.2.3', 81), limits), true)
  assert.equal(two.tryAcquire(from('192.0.2.3', 80, 'udp'), limits), true)
  two.release(from('192.0.2.2'))
  assert.equal(one.tryAcquire(from('192.0.2.3'), limits), true)
})

test('limits a source across threads, separately for each port', () => {
  const [one, two] = threads(2) as [ConnectionLimiter, ConnectionLimiter]
  const limits = { ...unlimited, maxConnectionsPerSource: 2 }
  for (const each of [one, two]) assert.equal(each.tryAcquire(from('192.0.2.1'), limits), true)
  assert.equal(one.tryAcquire(from('192.0.2.1'), limits), false)
  assert.equal(two.tryAcquire(from('192.0.2.1', 81), limits), true)
  assert.equal(two.tryAcquire(from('2001:db8::1'), limits), true)
})

test('rejects none of 10,000 distinct sources because of hash collisions', () => {
  const [limiter] = threads(1) as [ConnectionLimiter]
  const limits = { ...unlimited, maxConnectionsPerSource: 4 }
  let rejected = 0
  for (let at = 0; at < 10_000; at++) {
    if (!limiter.tryAcquire(from(`10.0.${at >> 8}.${at & 255}`), limits)) rejected += 1
  }
  assert.equal(rejected, 0)
})

test('leaves no count behind after all connections are released', () => {
  const [limiter] = threads(1) as [ConnectionLimiter]
  const one = { maxConnections: 1, maxConnectionsPerSource: 1 }
  for (let at = 0; at < 5000; at++) {
    assert.equal(limiter.tryAcquire(from(`10.1.${at >> 8}.${at & 255}`), one), true)
    limiter.release(from(`10.1.${at >> 8}.${at & 255}`))
  }
})

test('forgets the counts of a dead thread when its buffer is cleared', () => {
  const memories = [SharedCounts.allocateMemory(), SharedCounts.allocateMemory()] as const
  const limits = { ...unlimited, maxConnections: 1 }
  assert.equal(limiterOf(memories, 0).tryAcquire(from('192.0.2.1'), limits), true)
  const other = limiterOf(memories, 1)
  assert.equal(other.tryAcquire(from('192.0.2.2'), limits), false)
  new Int32Array(memories[0]).fill(0)
  assert.equal(other.tryAcquire(from('192.0.2.2'), limits), true)
})

for (const protocol of ['tcp', 'udp'] as const) {
  test(`counts all addresses of an IPv6 /64 as one ${protocol} source`, () => {
    const [one, two] = threads(2) as [ConnectionLimiter, ConnectionLimiter]
    const limits = { ...unlimited, maxConnectionsPerSource: 2 }
    assert.equal(one.tryAcquire(from('2001:db8::1', 80, protocol), limits), true)
    assert.equal(two.tryAcquire(from('2001:DB8:0:0:a:b:c:d', 80, protocol), limits), true)
    assert.equal(one.tryAcquire(from('2001:db8::3', 80, protocol), limits), false)
    assert.equal(one.tryAcquire(from('2001:db8:0:1::1', 80, protocol), limits), true)
    one.release(from('2001:db8::1', 80, protocol))
    assert.equal(one.tryAcquire(from('2001:db8::3', 80, protocol), limits), true)
  })
}
