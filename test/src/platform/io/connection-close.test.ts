import assert from 'node:assert/strict'
import { beforeEach, test } from 'node:test'
import { abortWhenFlushed } from '#platform/io/connection-close.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

let clock: FakeClock
let unackedBytes: number
let aborts: number

beforeEach(() => {
  clock = new FakeClock()
  unackedBytes = 100
  aborts = 0
})

function startClosing(): void {
  abortWhenFlushed(clock, {
    progressBytes: () => 100 - unackedBytes,
    isFlushed: () => unackedBytes === 0,
    abort: () => (aborts += 1),
  })
}

test('aborts immediately, and only once, if the peer has all data', () => {
  unackedBytes = 0
  startClosing()
  assert.equal(aborts, 1)
  clock.advance(120_000)
  assert.equal(aborts, 1)
})

test('waits for as long as the peer makes progress', () => {
  startClosing()
  for (; unackedBytes > 0; unackedBytes -= 10) {
    clock.advance(20_000)
    assert.equal(aborts, 0)
  }
  clock.advance(1000)
  assert.equal(aborts, 1)
  clock.advance(120_000)
  assert.equal(aborts, 1)
})

test('aborts after 30 s without progress and then stops polling', () => {
  startClosing()
  clock.advance(29_000)
  assert.equal(aborts, 0)
  clock.advance(2000)
  assert.equal(aborts, 1)
  clock.advance(120_000)
  assert.equal(aborts, 1)
})
