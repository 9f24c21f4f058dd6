import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PendingRequests, type PendingRequest } from '#ingress/upstream/pending-requests.ts'
import { DisruptionTable } from '#model/traffic/disruption.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

/**
 * Releases 400 requests to a task that takes one from its accept queue every `serviceMs`. A SYN that
 * finds the queue full is dropped, and sent again after a second.
 */
function release(backlog: number, serviceMs: number, rttMs: number) {
  const clock = new FakeClock()
  const pending = new PendingRequests(clock, new DisruptionTable())
  const upstream = { serviceId: 'web' }
  const counts = { queued: 0, served: 0, dropped: 0 }

  const sendSyn = (request: PendingRequest): void => {
    if (counts.queued >= backlog) {
      counts.dropped += 1
      return void clock.after(1000, () => sendSyn(request))
    }
    counts.queued += 1
    clock.after(rttMs, () => {
      pending.delete(upstream, request, 0)
      pending.onDialled(upstream, true)
    })
  }
  for (let count = 0; count < 400; count++) {
    const request = {
      setIndex: 0,
      isDialling: false,
      checkDeadline: () => {},
      checkDial: () => {},
      retry: (): boolean => {
        if (request.isDialling) return false
        request.isDialling = true
        sendSyn(request)
        return true
      },
    }
    pending.add(upstream, request)
  }

  const startMs = clock.monotonicMs()
  while (counts.served < 400) {
    clock.advance(serviceMs)
    if (counts.queued === 0) continue
    counts.queued -= 1
    counts.served += 1
  }
  return { dropped: counts.dropped, tookMs: clock.monotonicMs() - startMs }
}

test('a task with a short accept queue sets the pace', () => {
  const { dropped, tookMs } = release(6, 20, 1)
  assert.ok(dropped < 800 && tookMs < 12_000, `${dropped} SYNs were dropped in ${tookMs} ms`)
})

test('a quick task gets the queue within a second, and a distant one within four', () => {
  assert.ok(release(4096, 1, 1).tookMs < 1000)
  assert.ok(release(4096, 1, 100).tookMs < 4000)
})
