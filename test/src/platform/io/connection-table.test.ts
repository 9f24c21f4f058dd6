import assert from 'node:assert/strict'
import { test } from 'node:test'
import { firstConnId, generationOf, slotOf, nextConnId } from '#platform/io/connection-table.ts'
import type { Conn } from '#platform/io/loop.ts'

test('successive connections in a slot get different ids', () => {
  const first = firstConnId(7)
  const second = nextConnId(first)
  assert.notEqual(second, first)
  assert.deepEqual([slotOf(first), slotOf(second)], [7, 7])
  assert.deepEqual([generationOf(first), generationOf(second)], [1, 2])
})

test('the generation wraps before it overflows a signed 32-bit word', () => {
  const word = new Int32Array(1)
  const nearWrap = (2 ** 31 - 3) * 2 ** 20 + 7
  let conn = nearWrap as Conn
  for (let step = 0; step < 6; step++) {
    word[0] = generationOf(conn)
    assert.equal(word[0], generationOf(conn))
    assert.equal(slotOf(conn), 7)
    conn = nextConnId(conn)
  }
  assert.equal(generationOf(conn), 4)
})
