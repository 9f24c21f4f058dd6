import assert from 'node:assert/strict'
import { test } from 'node:test'
import { gzipSync } from 'node:zlib'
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

test("the chart has the costs that are compared with Traefik's, with the best first", () => {
  const rows = trafficRows.filter(({ id }) => ['gzip-json', 'resumed', 'grpc'].includes(id))
  const results = rows.flatMap((row) => {
    const ours = { value: row.id === 'resumed' ? 100 : 440, bodyBytes: 1200 }
    return resultsOf(row, [ours], [{ value: 200, bodyBytes: 1000 }])
  })

  assert.match(
    formatChart(results),
    /x-axis \["resumed", "gzip-json"\]\n.* 0 --> 2.5\n +bar \[0.50, 2.20\]/,
  )
})
