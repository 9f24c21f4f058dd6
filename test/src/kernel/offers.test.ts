import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Arena } from '../../../src/kernel/arena.ts'
import { nativeCalls } from '../../../src/kernel/calls.ts'
import { Offers } from '../../../src/kernel/offers.ts'

const calls = process.platform === 'linux' ? nativeCalls() : null
const skip = calls === null

test('the kernel holds few slabs while it needs few, and all once it has run out', { skip }, () => {
  assert.ok(calls !== null)
  const arena = new Arena(calls, { small: 8192, large: 0 })
  const offers = new Offers(calls, arena, { count: 256, isLarge: false })
  const heldAfter = (turns: number, eachTakes: number): number => {
    for (let turn = 0; turn < turns; turn++) {
      for (let at = 0; at < eachTakes; at++) offers.taken()
      offers.refill()
    }
    return offers.held
  }
  assert.equal(heldAfter(1, 0), 256)
  assert.equal(heldAfter(100, 20), 40)
  assert.equal(heldAfter(2000, 1), 8)
  assert.equal(heldAfter(1, 7), 14)
  assert.equal(heldAfter(1, 14), 256)
})
