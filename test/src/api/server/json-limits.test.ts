import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { measureJson } from '../../../../src/api/server/request-body.ts'

const bulk = (text: string) => measureJson(Buffer.from(text), 64)

test('entries and levels are those that walking the value finds', () => {
  fc.assert(
    fc.property(fc.json({ maxDepth: 5 }), (text) => {
      const { entries, depth } = bulk(text)
      const walked = walk(JSON.parse(text))
      // Keys may come twice in a text, and once in its value.
      assert.ok(entries >= walked.entries && depth >= walked.depth, text)
      if (JSON.stringify(JSON.parse(text)) === text) assert.deepEqual({ entries, depth }, walked)
    }),
  )
})

function walk(value: unknown): { entries: number; depth: number } {
  if (typeof value !== 'object' || value === null) return { entries: 0, depth: 0 }
  const inner = Object.values(value).map(walk)
  const entries = inner.reduce((sum, one) => sum + one.entries, Math.max(1, inner.length))
  return { entries, depth: 1 + Math.max(0, ...inner.map(({ depth }) => depth)) }
}

test('the largest list or object is told by its key', () => {
  const { largest: fullest } = bulk(
    '{"Name": "[,,,,,,\\",,", "Few": {"a":1,"b":2}, "Many" : [1,2,[],3], "c":0}',
  )
  assert.deepEqual(fullest, { key: 'Many', entries: 4 })
})

test('a text that ends too early, or is nested too deep, is measured as far as it matters', () => {
  assert.equal(bulk('{"Env": [1,2,3').entries, 4)
  assert.equal(bulk('"\\').entries, 0)
  assert.equal(bulk('['.repeat(1e6)).depth, 65)
})
