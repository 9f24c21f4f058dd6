import assert from 'node:assert/strict'
import { test } from 'node:test'
import { HandshakeQueue, minHandshakesPerIteration as max } from '#mesh/base/handshake-queue.ts'

function setUp(cpuMs?: () => number) {
  const deferred: (() => void)[] = []
  const queue = new HandshakeQueue((action) => deferred.push(action), cpuMs)
  const started: number[] = []
  const add = (id: number) => queue.add(() => started.push(id))
  const endIteration = (): void => deferred.splice(0).forEach((action) => action())
  return { add, started, deferred, endIteration }
}

const range = (length: number): number[] => Array.from({ length }, (_, at) => at)

test('starts a few handshakes at once, and the others in order, a few in each iteration', () => {
  const { add, started, deferred, endIteration } = setUp()
  range(2 * max + 1).forEach(add)
  assert.deepEqual(started, range(max))

  endIteration()
  assert.deepEqual(started, range(2 * max))
  add(2 * max + 1)
  assert.equal(started.length, 2 * max, 'a newcomer does not pass the queue')

  endIteration()
  assert.deepEqual(started, range(2 * max + 2))
  endIteration()
  assert.deepEqual(deferred, [], 'an idle queue does not wake the loop')
})

test('a cancelled handshake does not run, and takes no turn', () => {
  const { add, started, endIteration } = setUp()
  const cancels = range(3 * max).map(add)
  for (const cancel of cancels.slice(0, 2 * max)) cancel()
  endIteration()
  assert.deepEqual(started, [...range(max), ...range(3 * max).slice(2 * max)])
})

test('in a busy loop, handshakes get about as much time as the other work', () => {
  // Each handshake takes 2 ms.
  let otherMs = 0
  const { add, started, endIteration } = setUp((): number => otherMs + 2 * started.length)
  range(1000).forEach(add)

  const counts = [100, 1, 600].map((otherWorkMs) => {
    const before = started.length
    otherMs += otherWorkMs
    endIteration()
    return started.length - before
  })
  assert.deepEqual(counts, [50, max, 300])
})
