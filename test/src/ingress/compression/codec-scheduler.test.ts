import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CodecScheduler } from '#ingress/compression/codec-scheduler.ts'

test('spreads a burst of pages over loop iterations, in order', () => {
  const deferred: (() => void)[] = []
  const scheduler = new CodecScheduler({ defer: (action) => void deferred.push(action) })
  let order = ''

  for (const page of 'abcde') {
    scheduler.run(() => {
      order += page
      return 40_000
    })
  }
  for (const endIteration of deferred) {
    order += '|'
    endIteration()
  }

  assert.equal(order, 'ab|cd|e|')
})
