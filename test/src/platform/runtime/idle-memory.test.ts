import assert from 'node:assert/strict'
import { test } from 'node:test'
import { releaseMemoryWhenIdle } from '#platform/runtime/idle-memory.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

test('a small heap is collected once when idle after the start, and once after heavy work', () => {
  const clock = new FakeClock()
  let cpuMs = 0
  let heapBytes = 1
  let collections = 0
  const collect = (): void => void collections++
  releaseMemoryWhenIdle(clock, { cpuMs: () => cpuMs, heapBytes: () => heapBytes, collect })
  const countAfter = (...periods: number[]): number => {
    for (const usedMs of periods) {
      cpuMs += usedMs
      clock.advance(10_000)
    }
    return collections
  }
  assert.equal(countAfter(500, 500), 0)
  assert.equal(countAfter(10, 10, 500, 10), 1)
  const twoMinutes = Array.from({ length: 12 }, () => 10)
  assert.equal(countAfter(...twoMinutes, 3000, 10, 10), 1)
  assert.equal(countAfter(...twoMinutes), 2)
  heapBytes = 2 ** 30
  assert.equal(countAfter(3000, ...twoMinutes), 2)
})
