import assert from 'node:assert/strict'
import { test } from 'node:test'
import { skipPrintable, wordsOf } from '#ingress/http/message/char-classes.ts'

const isPrintable = (byte: number): boolean => byte >= 0x20 && byte < 0x7f

test('skips four bytes only if all are printable, for every pair of adjacent bytes', () => {
  const bytes = new Uint8Array(5).subarray(1)
  for (let at = 0; at < 3; at++) {
    for (let pair = 0; pair < 0x10000; pair++) {
      bytes.fill(0x20).set([pair >> 8, pair], at)
      assert.equal(skipPrintable(wordsOf(bytes), 0, 4), bytes.every(isPrintable) ? 4 : 0)
    }
  }
})
