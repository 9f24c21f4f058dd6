import assert from 'node:assert/strict'
import { test } from 'node:test'
import { WaitPeriod } from '#ingress/upstream/wait-period.ts'
import type { UpstreamReadiness } from '#wire/tables/route-table.ts'

const ready = { state: 'ready' } as const
const starting = (generation: number) => ({ state: 'starting', generation }) as const

/** Returns the period after these tables, each with its time in seconds. */
function periodAfter(...tables: (readonly [number, UpstreamReadiness | undefined])[]): WaitPeriod {
  const period = new WaitPeriod()
  for (const [seconds, readiness] of tables) period.update(readiness, 1000 * seconds, false)
  return period
}

const deadlineAt = (period: WaitPeriod, seconds: number, hasSilentHost = false): number =>
  period.deadlineOf(1000 * seconds, hasSilentHost) / 1000

test('all clients wait until 30 s after the table lost its last task', () => {
  const period = periodAfter([0, ready], [100, starting(0)], [110, starting(0)])
  assert.deepEqual(
    [100, 125, 500].map((seconds) => deadlineAt(period, seconds)),
    [130, 130, 130],
  )
})

test('a new task begins a new period, but no client waits over 60 s', () => {
  const period = periodAfter([0, ready], [100, starting(0)], [120, starting(7)], [145, starting(9)])
  assert.deepEqual([deadlineAt(period, 100), deadlineAt(period, 140)], [160, 175])
})

test('a service that is started, or leaves a crash loop, gets a period', () => {
  for (const state of ['stopped', 'failed'] as const) {
    const period = periodAfter([0, ready], [10, { state }])
    assert.equal(deadlineAt(period, 20), 20, state)
    period.update(starting(0), 100_000, false)
    assert.equal(deadlineAt(period, 100), 130, state)
  }
})

test('an outage that a client meets first has one period, whatever the table says later', () => {
  const period = periodAfter([0, ready])
  period.beginOutage(100_000)
  period.beginOutage(101_000)
  period.update(starting(3), 103_000, false)
  assert.equal(deadlineAt(period, 104), 130)
})

test('a task that is listed but refuses for good gets one period, and a connection ends that outage', () => {
  const period = periodAfter([0, ready])
  period.beginOutage(100_000)
  period.onNoHost(129_900)
  period.update(ready, 150_000, false)
  period.beginOutage(200_000)
  assert.equal(deadlineAt(period, 200), 130)

  period.onConnected()
  period.beginOutage(300_000)
  assert.equal(deadlineAt(period, 300), 330)
})

test('a port that has never accepted, and an upstream without a service, get a second', () => {
  assert.equal(deadlineAt(periodAfter([0, starting(0)], [5, starting(7)]), 6), 7)
  assert.equal(deadlineAt(periodAfter([0, undefined]), 6), 7)
})

test('after the start of the ingress, every port gets one period', () => {
  const period = new WaitPeriod()
  period.update(starting(0), 0, true)
  period.update(starting(7), 100_000, false)
  assert.deepEqual([deadlineAt(period, 2), deadlineAt(period, 100)], [30, 101])
})

test('a stand-alone container is waited for while its node is silent', () => {
  const period = periodAfter([0, undefined])
  period.beginOutage(100_000)
  assert.deepEqual([deadlineAt(period, 100, true), deadlineAt(period, 100)], [130, 101])
})

test('an outage whose clients all gave up early says nothing about the next outage', () => {
  const period = periodAfter([0, ready])
  period.beginOutage(100_000)
  period.onNoHost(103_000)
  period.beginOutage(200_000)
  assert.equal(deadlineAt(period, 200), 230)
})
