import assert from 'node:assert/strict'
import { test } from 'node:test'
import { trimMallocRegularly } from '#platform/kernel/malloc.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

test('the memory of a burst returns to the kernel within a minute', () => {
  const clock = new FakeClock()
  trimMallocRegularly(clock)

  // The buffers that stay keep glibc from shrinking its heap at the end.
  const burst = Array.from({ length: 2000 }, () => new Uint8Array(32 * 1024).fill(1))
  for (const [at, { buffer }] of burst.entries()) if (at % 10 !== 0) buffer.transfer(0)
  const burstBytes = process.memoryUsage.rss()

  clock.advance(60_000)
  const returnedBytes = burstBytes - process.memoryUsage.rss()
  assert.ok(returnedBytes > 32 * 2 ** 20, `${returnedBytes} bytes of ${burst.length} buffers`)
})
