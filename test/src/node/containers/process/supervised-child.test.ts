import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  exitCodeOf,
  SpawnThrottle,
  stopSignalNumber,
} from '#node/containers/process/supervised-child.ts'

test("parses stop signals and reports exit codes in Docker's forms", () => {
  for (const text of ['SIGQUIT', 'quit', 'QUIT', '3']) assert.equal(stopSignalNumber(text), 3)
  for (const text of [null, 'SIGNONE', '999']) assert.equal(stopSignalNumber(text), 15)
  assert.equal(exitCodeOf(null, 'SIGKILL'), 137)
  assert.equal(exitCodeOf(4, null), 4)
})

test('SpawnThrottle admits one caller per event loop iteration, in order', async () => {
  const throttle = new SpawnThrottle()
  let iterations = 0
  let isDone = false
  const count = (): void => {
    iterations++
    if (!isDone) setImmediate(count)
  }
  const admitted: number[] = []
  const admittedAt: number[] = []
  setImmediate(count)
  await Promise.all(
    Array.from({ length: 50 }, async (_, number) => {
      await throttle.wait()
      admitted.push(number)
      admittedAt.push(iterations)
    }),
  )
  isDone = true
  assert.deepEqual(
    admitted,
    Array.from({ length: 50 }, (_, number) => number),
  )
  assert.equal(new Set(admittedAt).size, 50)
})
