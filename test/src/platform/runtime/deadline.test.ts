import assert from 'node:assert/strict'
import { getEventListeners } from 'node:events'
import { test } from 'node:test'
import { deadline, DeadlineError, untilAborted, withDeadline } from '#platform/runtime/deadline.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

const never = (): Promise<never> => new Promise(() => {})

test('a deadline aborts at its limit, with the default reason or its own', () => {
  const clock = new FakeClock()
  using plain = deadline(clock, 2000)
  using named = deadline(clock, 2000, new AbortController().signal, () => new Error('too slow'))
  clock.advance(1999)
  assert.deepEqual([plain.signal.aborted, plain.isExpired], [false, false])
  clock.advance(1)
  assert.deepEqual(plain.signal.reason, new DeadlineError('no response within 2 s'))
  assert.deepEqual(named.signal.reason, new Error('too slow'))
  assert.ok(plain.isExpired && named.isExpired)
})

test('a disposed deadline never expires, and still follows its parent', () => {
  const clock = new FakeClock()
  const parent = new AbortController()
  const limit = deadline(clock, 1000, parent.signal)
  limit[Symbol.dispose]()
  clock.advance(1000)
  assert.equal(limit.signal.aborted, false)
  parent.abort('stopping')
  assert.deepEqual([limit.signal.reason, limit.isExpired], ['stopping', false])
})

test('work that ignores its signal is abandoned at the limit, or with the parent', async () => {
  const clock = new FakeClock()
  const parent = new AbortController()
  const slow = withDeadline(clock, 1000, never, parent.signal)
  const slower = withDeadline(clock, 5000, never, parent.signal)
  clock.advance(1000)
  parent.abort(new Error('stopping'))
  await Promise.all([assert.rejects(slow, DeadlineError), assert.rejects(slower, /stopping/)])
  await assert.rejects(
    untilAborted(parent.signal, () => assert.fail('it started')),
    /stopping/,
  )
})

test('work that has ended leaves no timer and no listener', async () => {
  const clock = new FakeClock()
  const signals: AbortSignal[] = []
  const run = (work: () => Promise<number>): Promise<number> =>
    withDeadline(clock, 1000, (signal) => {
      signals.push(signal)
      return work()
    })
  assert.equal(await run(async () => 7), 7)
  await assert.rejects(
    run(() => Promise.reject(new Error('refused'))),
    /refused/,
  )
  await assert.rejects(
    run(() => assert.fail('at once')),
    /at once/,
  )
  clock.advance(1000)
  assert.equal(signals.length, 3)
  for (const signal of signals) {
    assert.deepEqual([signal.aborted, getEventListeners(signal, 'abort')], [false, []])
  }
})
