import assert from 'node:assert/strict'
import { test } from 'node:test'
import { HandshakeQueue, maxHandshakesPerIteration as max } from '#mesh/base/handshake-queue.ts'

function setUp() {
  const deferred: (() => void)[] = []
  const queue = new HandshakeQueue((action) => deferred.push(action))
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
