import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RetryBudget } from '#ingress/balancing/retry-budget.ts'

test('allows a burst, then retries for a fifth of the requests plus ten a second', () => {
  const budget = new RetryBudget()
  let retries = 0
  while (budget.tryRetry(0)) retries += 1
  assert.equal(retries, 100, 'the initial burst')
  for (let at = 0; at < 50; at++) budget.recordRequest()
  retries = 0
  while (budget.tryRetry(0)) retries += 1
  assert.ok(retries >= 9 && retries <= 10, `${retries}`)
  retries = 0
  while (budget.tryRetry(2000)) retries += 1
  assert.ok(retries >= 20 && retries <= 21, `${retries}`)
})
