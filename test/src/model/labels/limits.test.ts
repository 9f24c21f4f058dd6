import assert from 'node:assert/strict'
import { test } from 'node:test'
import { limitRows } from '#model/labels/ingress-options.ts'
import { limitedOptions } from '#model/labels/limits.ts'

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
