import assert from 'node:assert/strict'
import { test } from 'node:test'
import { releaseMemorySoon, releaseMemoryWhenIdle } from '#platform/runtime/idle-memory.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

test('an idle heap is collected after the start and after growth, and a large one in steps', () => {
  const clock = new FakeClock()
  let cpuMs = 0
  let heapBytes = 1
  let residentBytes = 2 ** 25
  let collections = 0
  let incrementalCollections = 0
  const collect = (): void => {
    collections++
  }
  const thread = {
    cpuMs: () => cpuMs,
    heapBytes: () => heapBytes,
    residentBytes: () => residentBytes,
    collect,
    startCollection: () => incrementalCollections++,
  }
  releaseMemoryWhenIdle(clock, { thread })
  const countAfter = (...periods: number[]): number => {
    for (const usedMs of periods) {
      cpuMs += usedMs
      clock.advance(10_000)
    }
    return collections
  }
  assert.equal(countAfter(500, 500), 0)
  assert.equal(countAfter(10, 10, 500, 10), 1)
  const fiveMinutes = Array.from({ length: 30 }, () => 10)
  assert.equal(
    countAfter(...fiveMinutes, 3000, ...fiveMinutes),
    1,
    'work alone leaves nothing to free',
  )
  residentBytes *= 2
  assert.equal(countAfter(3000, 10, 10), 1)
  assert.equal(countAfter(...fiveMinutes), 2)
  assert.equal(countAfter(...fiveMinutes, ...fiveMinutes), 2, 'memory that is in use stays')
  residentBytes *= 2
  assert.equal(countAfter(10), 3, 'growth by light work counts too')
  heapBytes = 2 ** 30
  countAfter(10)
  residentBytes *= 2
  assert.equal(incrementalCollections, 0)
  assert.equal(countAfter(...fiveMinutes, ...fiveMinutes), 3)
  assert.equal(incrementalCollections, 1)

  heapBytes = 1
  releaseMemorySoon()
  assert.equal(countAfter(10), 3, 'a request without growth collects nothing')
  residentBytes *= 2
  assert.equal(countAfter(3000), 3)
  assert.equal(countAfter(10, 10), 4, 'a request waits for one idle period')
  residentBytes *= 2
  assert.equal(countAfter(10, 10), 4, 'a request counts once')
})

const collectionAfter = (usedMs: number, servesClients: boolean): string[] => {
  const clock = new FakeClock()
  const collections: string[] = []
  let cpuMs = 0
  const thread = {
    cpuMs: () => cpuMs,
    heapBytes: () => 1,
    residentBytes: () => 2 ** 25,
    collect: () => collections.push('pause'),
    startCollection: () => collections.push('steps'),
  }
  releaseMemoryWhenIdle(clock, { thread, servesClients })
  cpuMs = usedMs
  clock.advance(10_000)
  return collections
}

test('a thread that serves collects in steps, however few clients it has', () => {
  assert.deepEqual(collectionAfter(30, true), ['steps'])
  assert.deepEqual(collectionAfter(2, true), ['steps'])
  assert.deepEqual(collectionAfter(30, false), ['pause'])
})
