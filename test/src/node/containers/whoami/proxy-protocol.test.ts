import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from '#test/support/fast-check.ts'
import { parseProxyHeader } from '#node/containers/whoami/proxy-protocol.ts'

const v2 = (command: string, family: string, payload: Buffer): Buffer => {
  const head = Buffer.from(`0d0a0d0a000d0a515549540a${command}${family}0000`, 'hex')
  head.writeUInt16BE(payload.length, 14)
  return Buffer.concat([head, payload])
}

const cases: readonly [string | Buffer, string][] = [
  ['', 'incomplete'],
  ['P', 'incomplete'],
  ['PROXY TCP4 1.2.3.4', 'incomplete'],
  ['\r\n\r\n', 'incomplete'],
  ['GET / HTTP/1.1\r\n', 'absent'],
  ['PROPFIND / HTTP/1.1\r\n', 'absent'],
  ['PUT', 'absent'],
  ['PROXY TCP4 1.2.3.4 5.6.7.8 1 2\r\n', 'present'],
  ['PROXY TCP6 2001:db8::1 ::1 1 65535\r\n', 'present'],
  ['PROXY UNKNOWN whatever\r\n', 'present'],
  ['PROXY TCP4 1.2.3.4 5.6.7.8 1\r\n', 'malformed'],
  ['PROXY TCP4 1.2.3.4 5.6.7.8 1 65536\r\n', 'malformed'],
  ['PROXY TCP4 01.2.3.4 5.6.7.8 1 2\r\n', 'malformed'],
  ['PROXY TCP6 1.2.3.4 5.6.7.8 1 2\r\n', 'malformed'],
  ['PROXY UDP4 1.2.3.4 5.6.7.8 1 2\r\n', 'malformed'],
  [`PROXY ${'x'.repeat(120)}`, 'malformed'],
  [v2('31', '11', Buffer.alloc(12)), 'malformed'],
  [v2('21', '11', Buffer.alloc(11)), 'malformed'],
  [v2('21', '12', Buffer.alloc(12)), 'malformed'],
  [v2('21', '11', Buffer.alloc(1020)), 'malformed'],
  [v2('21', '11', Buffer.alloc(12)).subarray(0, 20), 'incomplete'],
  [v2('20', '11', Buffer.alloc(0)), 'present'],
]

test('classifies headers as absent, incomplete, present or malformed', () => {
  for (const [bytes, kind] of cases) {
    const label = JSON.stringify(bytes.toString('latin1'))
    assert.equal(parseProxyHeader(Buffer.from(bytes)).kind, kind, label)
  }
})

test('skips the TLVs of version 2, and compresses IPv6 addresses', () => {
  const payload = Buffer.alloc(36 + 7)
  payload.set(Buffer.from('20010db8000000000000000000000001', 'hex'))
  payload.writeUInt16BE(4711, 32)
  const header = parseProxyHeader(Buffer.concat([v2('21', '21', payload), Buffer.from('GET /')]))
  assert.deepEqual(header, { kind: 'present', length: 16 + 43, source: '[2001:db8::1]:4711' })
})

test('never throws or reports a length beyond its input', async () => {
  const start = fc.constantFrom('', 'PROXY ', 'PROXY TCP4 ', '\r\n\r\n\0\r\nQUIT\n!\x11')
  await fc.assert(
    fc.property(start, fc.uint8Array({ maxLength: 64 }), (head, tail) => {
      const bytes = Buffer.concat([Buffer.from(head, 'latin1'), tail])
      const header = parseProxyHeader(bytes)
      if (header.kind === 'present') assert.ok(header.length <= bytes.length)
    }),
  )
})
