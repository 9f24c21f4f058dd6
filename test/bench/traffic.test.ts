import assert from 'node:assert/strict'
import { test } from 'node:test'
import { gzipSync } from 'node:zlib'
import { formatResult } from '#bench/result.ts'
import { formatChart, resultsOf } from '#bench/traffic/report.ts'
import { verifyWork, type TrafficResponse } from '#bench/traffic/responses.ts'
import { trafficRows } from '#bench/traffic/traffic-rows.ts'

const page = (id: string, text = 'hello'): Buffer => Buffer.from(id.repeat(32) + text)
const gzipped = (body: Buffer, status = '200'): TrafficResponse => ({
  headers: { ':status': status, 'content-encoding': 'gzip' },
  body: gzipSync(body),
})

function verify(...responses: TrafficResponse[]): void {
  const expected = { 'content-encoding': /^gzip$/ }
  verifyWork({ site: 'compress', file: 'page.html', expected }, page('X'), responses)
}

test('refuses the responses of a proxy that did less work', () => {
  verify(gzipped(page('a')), gzipped(page('b')))

  assert.throws(() => verify(gzipped(page('a')), gzipped(page('a'))), /same in two responses/)
  assert.throws(() => verify(gzipped(page('a', 'hell'))), /wrong body/)
  assert.throws(() => verify(gzipped(page('a'), '502')), /"502" as :status/)
  assert.throws(
    () => verify({ headers: { ':status': '200' }, body: page('a') }),
    /content-encoding/,
  )
})

test('the chart of a run shows a lost row, and refuses a run without it', () => {
  const rows = trafficRows.filter(({ id }) => id === 'gzip-json' || id === 'resumed')
  const lines = rows.flatMap((row) => {
    const ours = { value: row.id === 'resumed' ? 100 : 440, bodyBytes: 1200 }
    return resultsOf(row, [ours], [{ value: 200, bodyBytes: 1000 }]).map(formatResult)
  })

  const chart = formatChart(rows, lines.join('\n  '))
  assert.match(chart, /x-axis \["resumed", "gzip-json"\]\n.* 0 --> 2.5\n +bar \[0.50, 2.20\]/)
  assert.ok(chart.includes('| 0.50 | 1.1 | 100 against 200 µs per connection |  |'), chart)
  assert.ok(chart.includes('| **2.20** | 0.7 | 440 against 200 µs per request | **1.20** |'), chart)

  assert.throws(() => formatChart(rows, lines.slice(1).join('\n')), /no result for gzip-json/)
})

test('the chart has every row of a run, also one without a target', () => {
  const sample = { value: 200, bodyBytes: 1000 }
  const lines = trafficRows.flatMap((row) => resultsOf(row, [sample], [sample]).map(formatResult))
  assert.match(
    formatChart(trafficRows, lines.join('\n')),
    /`cold-50` .* \| 1.00 \|  \| 200 against 200/,
  )
})
