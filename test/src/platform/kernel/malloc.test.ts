import assert from 'node:assert/strict'
import { test } from 'node:test'
import { trimMallocAfterWork, trimMallocRegularly } from '#platform/kernel/malloc.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

/** Frees most of a burst of buffers. Returns whether their pages go to the kernel within `waitMs`. */
function isBurstReturned(clock: FakeClock, waitMs: number): boolean {
  // The buffers that stay keep glibc from shrinking its heap at the end.
  const burst = Array.from({ length: 2000 }, () => new Uint8Array(32 * 1024).fill(1))
  for (const [at, { buffer }] of burst.entries()) if (at % 10 !== 0) buffer.transfer(0)
  const burstBytes = process.memoryUsage.rss()

  clock.advance(waitMs)
  const returnedBytes = burstBytes - process.memoryUsage.rss()
  return returnedBytes > burst.length * 16 * 1024
}

test('the memory of a burst returns to the kernel within a minute', () => {
  const clock = new FakeClock()
  trimMallocRegularly(clock)
  assert.ok(isBurstReturned(clock, 60_000))
})

test('a busy process returns it within seconds, and a quiet process does not try', (t) => {
  const usage = { user: 1000, system: 0 }
  t.mock.method(process, 'cpuUsage', () => usage)
  const clock = new FakeClock()
  trimMallocAfterWork(clock)
  assert.equal(isBurstReturned(clock, 10_000), false)

  usage.user = 1_000_000
  assert.equal(isBurstReturned(clock, 2000), true)
})
