import assert from 'node:assert/strict'
import { beforeEach, test } from 'node:test'
import { abortWhenFlushed } from '../../../src/io/connection-close.ts'
import { FakeClock } from '../../support/fakes/fake-clock.ts'

let clock: FakeClock
let left: number
let givenUp: number

beforeEach(() => {
  clock = new FakeClock()
  left = 100
  givenUp = 0
})

function giveUp(): void {
  abortWhenFlushed(clock, {
    progressBytes: () => 100 - left,
    isFlushed: () => left === 0,
    abort: () => (givenUp += 1),
  })
}

test('who has all is given up at once, once', () => {
  left = 0
  giveUp()
  assert.equal(givenUp, 1)
  clock.advance(120_000)
  assert.equal(givenUp, 1)
})

test('who goes on taking is waited for, however long it takes', () => {
  giveUp()
  for (; left > 0; left -= 10) {
    clock.advance(20_000)
    assert.equal(givenUp, 0)
  }
  clock.advance(1000)
  assert.equal(givenUp, 1)
  clock.advance(120_000)
  assert.equal(givenUp, 1)
})

test('who takes nothing any more is given up, and looked at no longer', () => {
  giveUp()
  clock.advance(29_000)
  assert.equal(givenUp, 0)
  clock.advance(2000)
  assert.equal(givenUp, 1)
  clock.advance(120_000)
  assert.equal(givenUp, 1)
})
