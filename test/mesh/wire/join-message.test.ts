import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decodeJson, encodeJson, isRefused } from '#mesh/wire/frames.ts'
import { joinReply, joinRequest, type JoinRequest } from '#mesh/wire/join-message.ts'

const request: JoinRequest = {
  version: 2,
  secret: 'a'.repeat(25),
  certificateRequest: {
    peerId: `12D3Koo${'W'.repeat(45)}`,
    publicKey: 'cHVibGlj',
    tlsProof: 'dGxz',
    peerProof: 'cGVlcg==',
    pkcs10Proof: 'cGVlcg==',
  },
  name: 'n1',
  gossipAddress: ':7946',
  controlAddress: '10.0.0.1:2377',
  dataPathAddress: '[2001:db8::1]:4789',
  nowMs: 1,
  nonce: '0123456789abcdef0123456789abcdef',
  availability: 'active',
  description: { Hostname: 'n1', Platform: { OS: 'linux' } },
}

/** Encodes the request with raw JSON text as its description. */
function withDescription(description: string): Uint8Array {
  const text = JSON.stringify({ ...request, description: 0 })
  return Buffer.from(text.replace('"description":0', `"description":${description}`))
}

const nested = (open: string, close: string, depth: number): string =>
  `{"a":${open.repeat(depth)}1${close.repeat(depth)}}`

test('a join request round-trips', () => {
  assert.deepEqual(decodeJson(joinRequest, encodeJson(request)), request)
})

test('refuses a description nested deeply enough to overflow the stack', () => {
  for (const [open, close] of [
    ['[', ']'],
    ['{"1":', '}'],
    ['{"toJSON":', '}'],
  ] as const) {
    const decoded = decodeJson(joinRequest, withDescription(nested(open, close, 9000)))
    assert.ok(isRefused(decoded), open)
    assert.match(decoded.refused, /^description: /)
  }
})

test('accepts a realistic description, and refuses an oversized one or an array', () => {
  assert.ok(!isRefused(decodeJson(joinRequest, withDescription(nested('{"a":', '}', 20)))))
  const large = withDescription(JSON.stringify({ a: 'x'.repeat(17_000) }))
  assert.ok(isRefused(decodeJson(joinRequest, large)))
  assert.ok(isRefused(decodeJson(joinRequest, withDescription('[]'))))
})

test('validates join replies', () => {
  assert.ok(isRefused(decodeJson(joinReply, encodeJson({ kind: 'accepted' }))))
  const refused = { kind: 'refused', reason: 'bad token' } as const
  assert.deepEqual(decodeJson(joinReply, encodeJson(refused)), refused)
})
