import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseByteSize, parseGoDuration } from '#model/formats/units.ts'

const durations: readonly (readonly [text: string, ms: number | null])[] = [
  ['0', 0],
  ['10s', 10_000],
  ['1m30s', 90_000],
  ['1h', 3_600_000],
  ['1.5h', 5_400_000],
  ['.5s', 500],
  ['2.s', 2000],
  ['300ms', 300],
  ['1500us', 1.5],
  ['1500µs', 1.5],
  ['-2s', -2000],
  ['+2s', 2000],
  ['1h2m3s4ms', 3_723_004],
  ['', null],
  ['10', null],
  ['s', null],
  ['.s', null],
  ['10 s', null],
  ['10s ', null],
  ['1d', null],
  ['1s2', null],
  ['--1s', null],
  ['1s-2s', null],
]

for (const [text, ms] of durations) {
  test(`parses ${JSON.stringify(text)} as ${ms === null ? 'malformed' : `${ms} ms`}`, () => {
    assert.equal(parseGoDuration(text), ms)
  })
}

test('accepts days only on request', () => {
  assert.equal(parseGoDuration('1d12h', { allowDays: true }), 36 * 3_600_000)
})

test('parses sizes as powers of 1024, and rejects malformed and unsafe ones', () => {
  const sizes = ['512', '16k', '1.5gb', '64 MiB', '1p'].map(parseByteSize)
  assert.deepEqual(sizes, [512, 2 ** 14, 1.5 * 2 ** 30, 2 ** 26, 2 ** 50])
  for (const text of ['', 'k', '-1', '1q', '1e3', '8p']) {
    assert.equal(parseByteSize(text), null, text)
  }
})
