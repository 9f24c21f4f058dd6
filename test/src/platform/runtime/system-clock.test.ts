import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nextTickMs, systemClock } from '#platform/runtime/system-clock.ts'

const hourMs = 3_600_000

test('a delay beyond 32 bits does not fire at once', async () => {
  const fired: string[] = []
  const cancels = [
    systemClock.after(720 * hourMs, () => fired.push('after')),
    systemClock.after(Infinity, () => fired.push('infinite')),
    systemClock.every(720 * hourMs, () => fired.push('every')),
  ]
  await new Promise<void>((resolve) => systemClock.after(5, resolve))
  for (const cancel of cancels) cancel()
  assert.deepEqual(fired, [])
})

test('a delay beyond 32 bits fires at its end, and can be cancelled until then', (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const fired: string[] = []
  systemClock.after(720 * hourMs, () => fired.push('kept'))
  const cancel = systemClock.after(720 * hourMs, () => fired.push('cancelled'))
  t.mock.timers.tick(2 ** 31 - 1)
  t.mock.timers.tick(720 * hourMs - 2 ** 31)
  assert.equal(fired.length, 0)
  cancel()
  t.mock.timers.tick(1)
  assert.deepEqual(fired, ['kept'])
})

test('a periodic timer first fires after exactly one period', (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  let ticks = 0
  const stop = systemClock.every(hourMs, () => ticks++)
  t.mock.timers.tick(hourMs - 1)
  assert.equal(ticks, 0)
  t.mock.timers.tick(1)
  assert.equal(ticks, 1)
  stop()
})

test('ticks align with multiples of the period without ever coming early', () => {
  for (const periodMs of [100, 500, 1000]) {
    let dueMs = 1231
    for (let tick = 0; tick < 10; tick++) {
      const nextMs = nextTickMs(periodMs, dueMs, dueMs)
      assert.ok(nextMs - dueMs >= periodMs && nextMs - dueMs <= periodMs * 1.1)
      dueMs = nextMs
    }
    assert.equal(dueMs % periodMs, 0)
  }
})

test('a late tick is followed by one tick, not by a burst', () => {
  assert.equal(nextTickMs(100, 1300, 1299.5), 1400)
  assert.equal(nextTickMs(100, 1300, 1360), 1400)
  assert.equal(nextTickMs(100, 1300, 1380), 1500)
  assert.equal(nextTickMs(100, 1300, 5010), 5100)
})
