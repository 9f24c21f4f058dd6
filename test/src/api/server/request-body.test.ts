import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from '#test/support/fast-check.ts'
import { measureJson } from '#api/server/request-body.ts'

const measure = (text: string) => measureJson(Buffer.from(text), 64)

test('counts the same entries and depth as a walk of the parsed value', async () => {
  await fc.assert(
    fc.property(fc.json({ maxDepth: 5 }), (text) => {
      const { entries, depth } = measure(text)
      const walked = walk(JSON.parse(text))
      // A key can occur twice in the text, but only once in the parsed value.
      assert.ok(entries >= walked.entries && depth >= walked.depth, text)
      if (JSON.stringify(JSON.parse(text)) === text) assert.deepEqual({ entries, depth }, walked)
    }),
  )
})

function walk(value: unknown): { entries: number; depth: number } {
  if (typeof value !== 'object' || value === null) return { entries: 0, depth: 0 }
  const inner = Object.values(value).map(walk)
  const entries = inner.reduce((sum, item) => sum + item.entries, Math.max(1, inner.length))
  return { entries, depth: 1 + Math.max(0, ...inner.map(({ depth }) => depth)) }
}

test('reports the largest array or object by its key', () => {
  const { largest: fullest } = measure(
    '{"Name": "[,,,,,,\\",,", "Few": {"a":1,"b":2}, "Many" : [1,2,[],3], "c":0}',
  )
  assert.deepEqual(fullest, { key: 'Many', entries: 4 })
})

test('measures truncated text, and stops beyond the depth limit', () => {
  assert.equal(measure('{"Env": [1,2,3').entries, 4)
  assert.equal(measure('"\\').entries, 0)
  assert.equal(measure('['.repeat(1e6)).depth, 65)
})
