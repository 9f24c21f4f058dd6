import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  formatRfc3339,
  formatRfc3339Nano,
  parseRfc3339,
  parseTimestampNs,
} from '#model/formats/rfc3339.ts'
import * as fc from '#test/support/fast-check.ts'

const dates = fc.date({
  min: new Date('0001-01-01T00:00:00.000Z'),
  max: new Date('9999-12-31T23:59:59.999Z'),
  noInvalidDate: true,
})

test('formats any date as an ISO string, and parses it back', async () => {
  await fc.assert(
    fc.property(dates, (date) => {
      const text = formatRfc3339(date.getTime())
      assert.equal(text, date.toISOString())
      assert.equal(parseRfc3339(text), date.getTime())
    }),
  )
})

test('parses offsets, nanoseconds and lower case', () => {
  const expected = Date.parse('2026-11-24T20:26:42.123Z')
  assert.equal(parseRfc3339('2026-11-24T22:26:42.123456789+02:00'), expected)
  assert.equal(parseRfc3339('2026-11-24t18:56:42.123z'), expected - 90 * 60_000)
  assert.equal(parseRfc3339('2026-11-24T18:56:42.123-01:30'), expected)
  assert.equal(parseRfc3339('2026-11-24T20:26:42Z'), expected - 123)
})

for (const text of ['', 'now', '2026-11-24', '2026-11-24 20:26:42Z', '2026-11-24T20:26:42']) {
  test(`rejects ${JSON.stringify(text)}`, () => assert.equal(parseRfc3339(text), null))
}

test('rejects a month or a day that does not exist', () => {
  assert.equal(parseRfc3339('2026-13-01T00:00:00Z'), null)
  assert.equal(parseRfc3339('2026-02-30T00:00:00Z'), null)
})

test('keeps the nanoseconds of a query timestamp in either form', () => {
  for (const text of ['86400.000000123', '1970-01-02T02:00:00.000000123+02:00']) {
    assert.equal(formatRfc3339Nano(parseTimestampNs(text) ?? 0n), '1970-01-02T00:00:00.000000123Z')
  }
})

test('clamps a time after the year 9999', () => {
  assert.equal(formatRfc3339(1e20), '9999-12-31T23:59:59.999Z')
  assert.equal(formatRfc3339Nano(10n ** 30n), '9999-12-31T23:59:59.999000000Z')
})
