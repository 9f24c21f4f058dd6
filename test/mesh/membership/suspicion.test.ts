import assert from 'node:assert/strict'
import { test } from 'node:test'
import { suspicionMinMs, suspicionTimeoutMs } from '#mesh/membership/suspicion.ts'

test('the suspicion timeout falls from its maximum to its minimum with confirmations', () => {
  const [none, one, two, many] = [0, 1, 2, 5].map((confirmations) =>
    suspicionTimeoutMs({ confirmations, confirmationsNeeded: 2, minMs: 1200, maxMs: 7200 }),
  )
  assert.deepEqual([none, two, many], [7200, 1200, 1200])
  assert.ok(one !== undefined && one > 1200 && one < 7200)
})

test('the suspicion timeout is the minimum if no other member can confirm', () => {
  const alone = { confirmations: 0, confirmationsNeeded: 0, minMs: 1200, maxMs: 7200 }
  assert.equal(suspicionTimeoutMs(alone), 1200)
})

test('the minimum suspicion timeout is 1.2 s up to 100 members and grows slowly beyond', () => {
  const shortest = [1, 5, 100, 1000].map((members) =>
    suspicionMinMs({ mult: 3, probePeriodMs: 400, members }),
  )
  assert.deepEqual(shortest, [1200, 1200, 1200, 2400])
})
