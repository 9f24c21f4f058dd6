import assert from 'node:assert/strict'
import { test } from 'node:test'
import { describePeer } from '#ingress/http/message/forwarding.ts'
import { encodeRequest, saveHead } from '#ingress/http/h1/request-encoder.ts'
import { RequestParser } from '#ingress/http/h1/request-parser.ts'
import type { ByteBuffer } from '#platform/io/byte-buffer.ts'

const save = (encoded: ByteBuffer) => saveHead(encoded, { isHead: false, upgrade: '' })

const textOf = ({ bytes, length }: ByteBuffer): string =>
  Buffer.from(bytes).toString('latin1', 0, length)

test('saves a copy of a head of any size, and reuses a released head', () => {
  const scratch = Buffer.alloc(50_000, 'a')
  const long = save({ bytes: scratch, length: 50_000 })
  const short = save({ bytes: scratch, length: 300 })
  scratch.fill('b')
  assert.equal(textOf(long), 'a'.repeat(50_000))
  assert.equal(textOf(short), 'a'.repeat(300))
  long.release()
  const next = save({ bytes: scratch, length: 3 })
  assert.equal(next, long)
  assert.equal(textOf(next), 'bbb')
})

test('drops the buffer of a large head on release', () => {
  const saved = save({ bytes: Buffer.alloc(50_000), length: 50_000 })
  saved.release()
  assert.ok(saved.bytes.length < 5000, `${saved.bytes.length} bytes are retained`)
  save({ bytes: Buffer.alloc(3), length: 3 })
  assert.ok(saved.bytes.length < 5000)
})

test("takes the scheme of the forwarding headers and of absolute targets from the client's stream", () => {
  const request = Buffer.from('GET https://web/a HTTP/1.1\r\nHost: web\r\n\r\n')
  const parser = new RequestParser()
  parser.begin(1024, 'http')
  assert.equal(parser.parse(request, 0, request.length), 'invalid')
  parser.begin(1024, 'https')
  assert.equal(parser.parse(request, 0, request.length), 'complete')
  const address = { host: '192.0.2.1', port: 443 }
  const client = { remoteAddress: address, localAddress: address, scheme: 'https' } as const
  const head = textOf(
    encodeRequest(parser, {
      peer: describePeer(client, new Set()),
      via: Buffer.from('mesh'),
      requestIdPrefix: Buffer.from('id-'),
      requestNumber: 1,
    }),
  )
  assert.match(head, /^X-Forwarded-Proto: https\r$/m)
  assert.match(head, /^Forwarded: for=192\.0\.2\.1;host="web";proto=https\r$/m)
})
