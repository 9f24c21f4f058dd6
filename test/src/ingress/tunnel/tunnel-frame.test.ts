import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from '#test/support/fast-check.ts'
import { isFault } from '#mesh/base/mesh-error.ts'
import {
  decodeOpen,
  encodeCount,
  encodeOpen,
  encodeTunnelFrame,
  frameHeaderBytes,
  maxFramePayloadBytes,
  frameType,
  type OpenPayload,
} from '#ingress/tunnel/tunnel-frame.ts'
import { decodeAll, copyingDecoder, type CopiedFrame } from '#test/support/io/tunnel-frames.ts'

const open: OpenPayload = {
  task: 'kq1x3r8v5m2n7p4s6t9w0y1z2',
  generation: 4_294_967_301,
  targetPort: 8080,
  proxyProtocol: 'v2',
  client: { host: '192.0.2.7', port: 51234 },
  destination: { host: '2001:db8::1', port: 80 },
}

test('OPEN carries task, generation, port, PROXY version and both addresses', () => {
  assert.deepEqual(decodeOpen(encodeOpen(open)), open)
})

test('OPEN carries the protocol only for a UDP flow', () => {
  for (const proxyProtocol of ['none', 'v1', 'v2'] as const) {
    const flow: OpenPayload = { ...open, proxyProtocol, protocol: 'udp' }
    assert.deepEqual(decodeOpen(encodeOpen(flow)), flow)
  }
  assert.equal('protocol' in decodeOpen(encodeOpen(open)), false)
})

test('rejects an OPEN payload that is truncated or has trailing bytes', () => {
  const payload = encodeOpen(open)
  for (let cut = 0; cut < payload.length; cut++) {
    assert.throws(() => decodeOpen(payload.subarray(0, cut)), isMalformed, `cut at ${cut}`)
  }
  assert.throws(() => decodeOpen(Buffer.concat([payload, Buffer.from('x')])), isMalformed)
})

test('decodes the same frames in order, however the bytes are split into chunks', async () => {
  const frames = [
    encodeTunnelFrame(1, frameType.open, encodeOpen(open)),
    encodeTunnelFrame(0, frameType.ping, encodeCount(7)),
    encodeTunnelFrame(1, frameType.data, Buffer.from('hello')),
    encodeTunnelFrame(1, frameType.fin),
  ]
  const bytes = Buffer.concat(frames)
  const expected = decodeAll([bytes])
  assert.deepEqual(
    expected.map((frame) => [frame.stream, frame.type, frame.payload.length]),
    [
      [1, frameType.open, encodeOpen(open).length],
      [0, frameType.ping, 4],
      [1, frameType.data, 5],
      [1, frameType.fin, 0],
    ],
  )
  await fc.assert(
    fc.property(fc.array(fc.nat(bytes.length), { maxLength: 8 }), (cuts) => {
      const at = [0, ...cuts.sort((left, right) => left - right), bytes.length]
      const chunks = at.slice(1).map((end, index) => bytes.subarray(at[index], end))
      assert.deepEqual(decodeAll(chunks).map(toComparable), expected.map(toComparable))
    }),
  )
})

const invalidHeaders: Readonly<Record<string, Uint8Array>> = {
  'an unknown type': rawHeader(1, 77, 0),
  'a payload beyond the limit': rawHeader(1, frameType.data, maxFramePayloadBytes + 1),
  'DATA without data': rawHeader(1, frameType.data, 0),
  'FIN with a payload': rawHeader(1, frameType.fin, 1),
  'CREDIT of three bytes': rawHeader(1, frameType.credit, 3),
  'DATA on the connection itself': rawHeader(0, frameType.data, 1),
  'PING on a stream': rawHeader(1, frameType.ping, 4),
  'DRAIN without a task': rawHeader(0, frameType.drain, 0),
  'DROPPED on a stream': rawHeader(1, frameType.dropped, 25),
}

for (const [name, bytes] of Object.entries(invalidHeaders)) {
  test(`rejects ${name} before waiting for its payload`, () => {
    assert.throws(() => decodeAll([bytes]), isMalformed)
  })
}

test('throws only tunnel/malformed for arbitrary frames and OPEN payloads', async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 300 }), (noise) => {
      for (const read of [() => decodeAll([noise]), () => decodeOpen(noise)]) {
        try {
          read()
        } catch (error) {
          assert.ok(isMalformed(error))
        }
      }
    }),
  )
})

const toComparable = (frame: CopiedFrame): unknown => ({ ...frame, payload: [...frame.payload] })

/** Builds a frame header without validation. */
function rawHeader(stream: number, type: number, length: number): Uint8Array {
  const bytes = Buffer.alloc(8)
  bytes.writeUInt32BE(stream, 0)
  bytes.writeUInt8(type, 4)
  bytes.writeUIntBE(length, 5, 3)
  return bytes
}

const isMalformed = (error: unknown): boolean => isFault(error, 'tunnel/malformed')

test('reassembles a frame from single bytes whose buffer is reused', () => {
  const frame = encodeTunnelFrame(1, frameType.data, new Uint8Array(maxFramePayloadBytes).fill(7))
  const payloads: Uint8Array[] = []
  const decoder = copyingDecoder(({ payload }) => payloads.push(payload))
  const chunk = new Uint8Array(2)
  for (const byte of frame) decoder.push(chunk.fill(byte), 1)
  assert.equal(payloads[0]?.length, 4096)
  assert.ok(Buffer.concat(payloads).equals(Buffer.alloc(maxFramePayloadBytes, 7)))
})

test('delivers long DATA in parts as it arrives, and then the next frame', () => {
  const payload = Uint8Array.from({ length: maxFramePayloadBytes }, (_, at) => at % 251)
  const last = encodeTunnelFrame(1, frameType.fin)
  const bytes = Buffer.concat([encodeTunnelFrame(1, frameType.data, payload), last])
  const parts = decodeAll([bytes.subarray(0, 20_000), bytes.subarray(20_000, 20_001)])
  assert.deepEqual(
    parts.map((part) => part.payload.length),
    [20_000 - frameHeaderBytes, 1],
  )
  const all = decodeAll([bytes.subarray(0, 20_000), bytes.subarray(20_000)])
  assert.deepEqual(
    all.map(({ stream, type }) => [stream, type]),
    [
      [1, frameType.data],
      [1, frameType.data],
      [1, frameType.fin],
    ],
  )
  assert.ok(Buffer.concat(all.map((part) => part.payload)).equals(payload))
})
