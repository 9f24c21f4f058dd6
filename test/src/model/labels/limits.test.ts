import assert from 'node:assert/strict'
import { test } from 'node:test'
import { limitRows } from '#model/labels/ingress-options.ts'
import { findLimitError, limitedOptions } from '#model/labels/limits.ts'

test('the defaults that the help names are in effect', () => {
  for (const name of [
    'connect-timeout',
    'header-timeout',
    'body-timeout',
    'keep-alive-timeout',
    'max-header-size',
  ]) {
    const { parse, defaultValue } = limitRows.get(name) ?? assert.fail(name)
    assert.partialDeepStrictEqual(limitedOptions(), parse(defaultValue), name)
  }
})

test("the edge's former max-requests is refused with its successor, and has no effect if it is stored", () => {
  assert.match(findLimitError('max-requests', '4') ?? '', /set the label mesh\.max-requests/)
  assert.deepEqual(limitedOptions({ 'max-requests': '4' }), limitedOptions())
})
