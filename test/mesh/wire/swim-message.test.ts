import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from '#test/support/fast-check.ts'
import { nodeId } from '#mesh/base/ids.ts'
import type { MemberUpdate, SwimMessage } from '#mesh/membership/message.ts'
import { isRefused } from '#mesh/wire/frames.ts'
import { decodeSwimMessage, encodeSwimMessage, swimSizes } from '#mesh/wire/swim-message.ts'

const id = fc
  .string({ unit: fc.constantFrom('a', 'b', 'z', '0', '9'), minLength: 25, maxLength: 25 })
  .map(nodeId)
const incarnation = fc.integer({ min: 0, max: 2 ** 52 })
const seq = fc.integer({ min: 0, max: 2 ** 32 - 1 })
const address = fc.constantFrom('10.0.0.1:7946', '[fd00::1]:7946', 'host.example:1')
const meta = fc.record({
  name: fc.string({ minLength: 1, maxLength: 20, unit: 'grapheme' }),
  gossipAddress: address,
  controlAddress: address,
  dataPathAddress: address,
})
const signature = fc.constantFrom('', 'A-_9'.repeat(21) + 'AA')
const update: fc.Arbitrary<MemberUpdate> = fc.oneof(
  fc.record({ kind: fc.constantFrom('alive', 'left'), node: id, incarnation, meta, signature }),
  fc.record({ kind: fc.constantFrom('suspect', 'dead'), node: id, incarnation, by: id }),
)
const request = fc.record({ requester: id, seq })
const body = fc.oneof(
  fc.record({ kind: fc.constantFrom('ping', 'ping-request'), seq, target: id }),
  fc.record({ kind: fc.constant('ping' as const), seq, target: id, request }),
  fc.record({ kind: fc.constantFrom('ack' as const, 'nack' as const), seq, subject: id }),
  fc.record({ kind: fc.constant('ack' as const), seq, subject: id, proof: signature }),
  fc.record({ kind: fc.constant('gossip' as const) }),
)
const sender = fc.record({ id, incarnation, health: fc.integer({ min: 0, max: 7 }) })
const message = fc
  .tuple(body, sender, fc.array(update, { maxLength: 4 }))
  .map(([body, sender, updates]): SwimMessage => ({ ...body, sender, updates: updates }))

/** Adds the prototypes that objects from fast-check lack. */
const plain = (sent: SwimMessage): SwimMessage => structuredClone(sent)

const sorted = (sent: SwimMessage): SwimMessage => {
  const order = ['alive', 'suspect', 'dead', 'left']
  const updates = sent.updates.toSorted((a, b) => order.indexOf(a.kind) - order.indexOf(b.kind))
  return { ...sent, updates: updates }
}

test('a message round-trips, with its updates sorted by kind', async () => {
  await fc.assert(
    fc.property(message, (sent) => {
      assert.deepEqual(decodeSwimMessage(encodeSwimMessage(sent)), sorted(plain(sent)))
    }),
    { numRuns: 200 },
  )
})

test('swimSizes never underestimates the encoded size', async () => {
  await fc.assert(
    fc.property(message, (sent) => {
      const bare = swimSizes.messageBytes({ ...sent, updates: [] })
      const updates = sent.updates.reduce((sum, one) => sum + swimSizes.updateBytes(one), 0)
      assert.ok(encodeSwimMessage(sent).length <= bare + updates)
    }),
    { numRuns: 100 },
  )
})

test('refuses invalid bytes without throwing', async () => {
  await fc.assert(
    fc.property(message, fc.nat(), fc.nat(255), (sent, at, byte) => {
      const bytes = encodeSwimMessage(sent)
      bytes[at % bytes.length] = byte
      assert.doesNotThrow(() => decodeSwimMessage(bytes))
    }),
    { numRuns: 200 },
  )
  for (const text of ['', '[]', '[1]', '{"kind":"ping"}', '[2,["gossip"]]', 'x'.repeat(5000)]) {
    assert.ok(isRefused(decodeSwimMessage(new TextEncoder().encode(text))), text)
  }
})

test('refuses an incarnation too high to be refuted', async () => {
  const [sent] = await fc.sample(message, { numRuns: 1, seed: 1 })
  assert.ok(sent !== undefined)
  const high = { ...sent, sender: { ...sent.sender, incarnation: Number.MAX_SAFE_INTEGER } }
  assert.ok(isRefused(decodeSwimMessage(encodeSwimMessage(high))))
})

test('refuses member metadata that is oversized or malformed', async () => {
  const [sent] = await fc.sample(message, { numRuns: 1, seed: 1 })
  assert.ok(sent !== undefined)
  const valid = { name: 'n', gossipAddress: 'n:1', controlAddress: 'n:2', dataPathAddress: 'n:3' }
  const isAccepted = (changes: Partial<typeof valid>): boolean => {
    const meta = { ...valid, ...changes }
    const alive = { kind: 'alive', node: sent.sender.id, incarnation: 1, meta } as const
    const updates = [{ ...alive, signature: '' }]
    return !isRefused(decodeSwimMessage(encodeSwimMessage({ ...sent, updates })))
  }
  assert.ok(isAccepted({}))
  assert.ok(!isAccepted({ gossipAddress: '\u0001'.repeat(170) }))
  assert.ok(!isAccepted({ gossipAddress: 'a host and no port' }))
  assert.ok(!isAccepted({ name: 'ä'.repeat(255), dataPathAddress: `${'a'.repeat(200)}:1` }))
})
