import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parsePublish } from '#clients/meshctl/flags/publish-flag.ts'
import {
  parseDurationNs,
  parseNanoCpus,
  parseSizeBytes,
  parseTimestamp,
  splitCsv,
  parseWords,
} from '#clients/meshctl/flags/value-parsers.ts'

const ports = (text: string): readonly object[] => parsePublish('--publish', text)

test('parses the short and the long syntax of --publish', () => {
  const web = { Protocol: 'tcp', TargetPort: 80, PublishedPort: 8080, PublishMode: 'ingress' }
  assert.deepEqual(ports('8080:80'), [web])
  assert.deepEqual(ports('published=8080,target=80'), [web])
  assert.deepEqual(ports('8080-8081:80'), [web, { ...web, PublishedPort: 8081 }])
  const { PublishedPort: _open, ...open } = web
  assert.deepEqual(ports('80'), [open])
  const bad = ['', '80:', ':80', '0:80', '80:70000', 'a=1', 'published=80', '80:80/', '1.2.3.4:1:1']
  for (const text of bad) assert.throws(() => ports(text), /invalid --publish/, text)
})

test('splits shell words and comma-separated fields, honouring quotes', () => {
  assert.deepEqual(parseWords('x', ` a 'b "c' "d 'e\\" f" g\\ h '' i"j"k `), [
    ...['a', 'b "c', `d 'e" f`, 'g h', '', 'ijk'],
  ])
  assert.deepEqual(parseWords('x', '  '), [])
  for (const open of [`'a`, '"a', 'a\\']) {
    assert.throws(() => parseWords('x', open), /invalid x/, open)
  }
  assert.deepEqual(splitCsv('x', 'a=1,"b=2,3",,"c""d"'), ['a=1', 'b=2,3', '', 'c"d'])
  for (const bad of ['a"b"', '"a', '"a"b']) {
    assert.throws(() => splitCsv('x', bad), /invalid x/, bad)
  }
})

test('parses durations, sizes and CPUs as Docker does', () => {
  assert.equal(parseDurationNs('x', '1m30s'), 90e9)
  assert.equal(parseDurationNs('x', '1.5s'), 1.5e9)
  assert.equal(parseDurationNs('x', '250ms'), 250e6)
  assert.equal(parseSizeBytes('x', '512m'), 512 * 1024 ** 2)
  assert.equal(parseSizeBytes('x', '1.5GiB'), 1.5 * 1024 ** 3)
  assert.equal(parseSizeBytes('x', '100'), 100)
  assert.equal(parseNanoCpus('x', '.5'), 5e8)
  for (const bad of ['', '1', '1x', 's', '1s2', '-1s']) {
    assert.throws(() => parseDurationNs('x', bad))
  }
  for (const bad of ['', 'm', '1q', '-1']) assert.throws(() => parseSizeBytes('x', bad))
  for (const bad of ['', '.', '1e3', '-1']) assert.throws(() => parseNanoCpus('x', bad))
})

const io = { nowMs: () => 1_000_000 } as Parameters<typeof parseTimestamp>[0]
const parse = (text: string): string | undefined => parseTimestamp(io, 'since', text)

test('parses a duration before now, a date, or Unix seconds', () => {
  assert.equal(parse('10m'), '400.000')
  assert.equal(parse('1m30s'), '910.000')
  assert.equal(parse('1767225600.5'), '1767225600.5')
  assert.equal(parse('2026-01-01T00:00:00Z'), '1767225600.000')
  assert.equal(parse('2026-01-01T02+02:00'), '1767225600.000')
  const local = (new Date(2026, 0, 1).getTime() / 1000).toFixed(3)
  assert.equal(parse('2026-01-01'), local)
  assert.equal(parse(''), undefined)
})

test('rejects a malformed timestamp', () => {
  for (const text of ['yesterday', '5 m', '2026-13-45T00:00:00Z']) {
    assert.throws(() => parse(text), /invalid --since/)
  }
})
