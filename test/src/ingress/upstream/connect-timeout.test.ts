import assert from 'node:assert/strict'
import { beforeEach, test } from 'node:test'
import { ConnectTimeout } from '#ingress/upstream/connect-timeout.ts'
import type { DialFailure, ByteStream } from '#platform/io/byte-stream.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

const stream: ByteStream = {
  setHandler: () => {},
  send: () => true,
  ackedBytes: 0,
  pause: () => {},
  resume: () => {},
  shutdown: () => {},
  reset: () => {},
  resetAfterFlush: () => {},
}

let clock: FakeClock
let runDeferred: () => void
let results: ('open' | DialFailure)[]
let cancels: number
let timeout: ConnectTimeout
let cancel: () => void

beforeEach(() => {
  clock = new FakeClock()
  results = []
  cancels = 0
  const handler = {
    onOpen: () => results.push('open'),
    onFailed: (failure: DialFailure) => results.push(failure),
  }
  const loop = { defer: (action: () => void) => void (runDeferred = action) }
  runDeferred = () => {}
  timeout = new ConnectTimeout(handler, { clock, loop }, 3000)
  cancel = timeout.attach(() => (cancels += 1))
})

test('fails and cancels a dial at the timeout', () => {
  clock.advance(2999)
  assert.deepEqual(results, [])
  clock.advance(1)
  runDeferred()
  assert.deepEqual([results, cancels], [[{ kind: 'failed', cause: 'timed-out' }], 1])
  timeout.onOpen(stream)
  cancel()
  assert.deepEqual([results.length, cancels], [1, 1])
})

test('passes on a result before the timeout, and nothing after it', () => {
  timeout.onOpen(stream)
  clock.advance(10_000)
  timeout.onFailed({ kind: 'gone' })
  cancel()
  assert.deepEqual([results, cancels], [['open'], 0])
})

test('accepts a result that arrives in the same loop iteration as the timeout', () => {
  clock.advance(10_000)
  timeout.onOpen(stream)
  runDeferred()
  assert.deepEqual([results, cancels], [['open'], 0])
})

test('reports nothing after the dial is cancelled', () => {
  cancel()
  clock.advance(10_000)
  timeout.onFailed({ kind: 'gone' })
  assert.deepEqual([results, cancels], [[], 1])
})
