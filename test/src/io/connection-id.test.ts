import assert from 'node:assert/strict'
import { test } from 'node:test'
import { firstConnId, generationOf, slotOf, nextConnId } from '../../../src/io/connection-table.ts'
import type { Conn } from '../../../src/io/loop.ts'

test('the owners of a slot have numbers of their own', () => {
  const first = firstConnId(7)
  const second = nextConnId(first)
  assert.notEqual(second, first)
  assert.deepEqual([slotOf(first), slotOf(second)], [7, 7])
  assert.deepEqual([generationOf(first), generationOf(second)], [1, 2])
})

test('after two thousand million owners the kernel still gives back what it was told', () => {
  const word = new Int32Array(1)
  const beforeTheLast = (2 ** 31 - 3) * 2 ** 20 + 7
  let conn = beforeTheLast as Conn
  for (let owner = 0; owner < 6; owner++) {
    word[0] = generationOf(conn)
    assert.equal(word[0], generationOf(conn))
    assert.equal(slotOf(conn), 7)
    conn = nextConnId(conn)
  }
  assert.equal(generationOf(conn), 4)
})
