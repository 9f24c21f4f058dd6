import assert from 'node:assert/strict'
import { beforeEach, test } from 'node:test'
import { ConnectTimeout } from '../../../../src/ingress/upstream/connect-timeout.ts'
import type { DialFailure, ByteStream } from '../../../../src/io/byte-stream.ts'
import { FakeClock } from '../../../support/fakes/fake-clock.ts'

const end: ByteStream = {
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
let endTurn: () => void
let heard: ('open' | DialFailure)[]
let cancels: number
let guard: ConnectTimeout
let cancel: () => void

beforeEach(() => {
  clock = new FakeClock()
  heard = []
  cancels = 0
  const handler = {
    onOpen: () => heard.push('open'),
    onFailed: (failure: DialFailure) => heard.push(failure),
  }
  const loop = { defer: (action: () => void) => void (endTurn = action) }
  endTurn = () => {}
  guard = new ConnectTimeout(handler, { clock, loop }, 3000)
  cancel = guard.attach(() => (cancels += 1))
})

test('fails and cancels a dial at the timeout', () => {
  clock.advance(2999)
  assert.deepEqual(heard, [])
  clock.advance(1)
  endTurn()
  assert.deepEqual([heard, cancels], [[{ kind: 'failed', cause: 'timed-out' }], 1])
  guard.onOpen(end)
  cancel()
  assert.deepEqual([heard.length, cancels], [1, 1])
})

test('passes on a result before the timeout, and nothing after it', () => {
  guard.onOpen(end)
  clock.advance(10_000)
  guard.onFailed({ kind: 'gone' })
  cancel()
  assert.deepEqual([heard, cancels], [['open'], 0])
})

test('accepts a result that arrives in the same loop iteration as the timeout', () => {
  clock.advance(10_000)
  guard.onOpen(end)
  endTurn()
  assert.deepEqual([heard, cancels], [['open'], 0])
})

test('reports nothing after the dial is cancelled', () => {
  cancel()
  clock.advance(10_000)
  guard.onFailed({ kind: 'gone' })
  assert.deepEqual([heard, cancels], [[], 1])
})
