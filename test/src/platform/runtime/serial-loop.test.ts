import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SerialLoop } from '#platform/runtime/serial-loop.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

test('a loop slows down in a long burst of requests, and is fast again after a rest', async () => {
  const clock = new FakeClock()
  let startedMs = 0
  const passes: number[] = []
  const pass = async () => void passes.push(clock.monotonicMs() - startedMs)
  const loop = new SerialLoop(clock, 100, pass, { passes: 3, intervalMs: 400 })

  const requestFor = async (ms: number) => {
    startedMs = clock.monotonicMs()
    for (let at = 0; at < ms; at += 10) {
      void loop.run()
      await clock.run(10)
    }
    await clock.run(5000)
    return passes.splice(0)
  }

  assert.deepEqual(await requestFor(1000), [0, 100, 200, 400, 800, 1200])
  assert.deepEqual(await requestFor(150), [0, 100, 200])
})
