import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from '#test/support/fast-check.ts'
import type { Message } from '#mesh/raft/types.ts'
import { isRefused } from '#mesh/wire/frames.ts'
import {
  splitRaftMessage,
  decodeRaftMessage,
  encodeRaftMessage,
  RaftAssembler,
  maxRaftPartBytes,
} from '#mesh/wire/raft-message.ts'

const uint53 = fc.nat({ max: Number.MAX_SAFE_INTEGER })
const bytes = fc.uint8Array({ maxLength: 40 })
const ids = fc.array(uint53, { maxLength: 4 })
const entry = fc.record({
  term: uint53,
  index: uint53,
  kind: fc.constantFrom('normal' as const, 'conf-change' as const, 'conf-change-v2' as const),
  data: bytes,
})
const snapshot = fc.record({
  meta: fc.record({
    index: uint53,
    term: uint53,
    confState: fc.record({
      voters: ids,
      votersOutgoing: ids,
      learners: ids,
      learnersNext: ids,
      autoLeave: fc.boolean(),
    }),
  }),
  data: bytes,
})
const message: fc.Arbitrary<Message> = fc.record({
  kind: fc.constantFrom('append' as const, 'vote' as const, 'snapshot' as const),
  to: uint53,
  from: uint53,
  term: uint53,
  logTerm: uint53,
  index: uint53,
  entries: fc.array(entry, { maxLength: 5 }),
  commit: uint53,
  vote: uint53,
  snapshot: fc.option(snapshot),
  reject: fc.boolean(),
  rejectHint: uint53,
  context: bytes,
})

/** Converts Buffers and Uint8Arrays to plain arrays, so that they compare equal. */
const plain = (value: unknown): unknown =>
  JSON.parse(
    JSON.stringify(value, (_, inner: unknown) => {
      const isBuffer = typeof inner === 'object' && inner !== null && 'data' in inner
      if (isBuffer && 'type' in inner && inner.type === 'Buffer') return inner.data
      return inner instanceof Uint8Array ? [...inner] : inner
    }),
  )

test('a message round-trips', async () => {
  await fc.assert(
    fc.property(message, (sent) => {
      const received = decodeRaftMessage(encodeRaftMessage(sent))
      assert.ok(!isRefused(received))
      assert.deepEqual(plain(received), plain(sent))
    }),
  )
})

test('decoding corrupted bytes never throws', async () => {
  await fc.assert(
    fc.property(
      message,
      fc.array(fc.tuple(fc.nat(), fc.nat({ max: 255 }))),
      fc.nat(),
      (sent, changes, cut) => {
        const frame = Uint8Array.from(encodeRaftMessage(sent))
        for (const [at, byte] of changes) frame[at % frame.length] = byte
        decodeRaftMessage(frame.subarray(0, cut % (frame.length + 1)))
      },
    ),
  )
})

test('refuses a message that is truncated or has trailing bytes', async () => {
  await fc.assert(
    fc.property(message, (sent) => {
      const frame = encodeRaftMessage(sent)
      assert.ok(isRefused(decodeRaftMessage(frame.subarray(0, frame.length - 1))))
      assert.ok(isRefused(decodeRaftMessage(Buffer.concat([frame, new Uint8Array(1)]))))
    }),
  )
})

test('refuses local message kinds', async () => {
  for (const kind of ['hup', 'beat', 'propose', 'snapshot-status'] as const) {
    const [sample] = await fc.sample(message, { numRuns: 1 })
    assert.ok(sample)
    assert.ok(isRefused(decodeRaftMessage(encodeRaftMessage({ ...sample, kind }))))
  }
})

test('reassembles parts in order, and yields nothing if one is missing', () => {
  const long = new Uint8Array(maxRaftPartBytes * 2 + 5).map((_, at) => at % 251)
  const parts = splitRaftMessage(long, 7)
  assert.equal(parts.length, 3)
  const assembler = new RaftAssembler()
  const received = parts.map((part) => assembler.push(part))
  assert.deepEqual(received.slice(0, 2), [null, null])
  assert.ok(Buffer.from(long).equals(received[2] ?? new Uint8Array()))
  const [first, , last] = parts
  assert.ok(first && last)
  assert.deepEqual(
    [first, last].map((part) => assembler.push(part)),
    [null, null],
  )
})

test('short messages pass between the parts of a long one', () => {
  const long = new Uint8Array(maxRaftPartBytes + 1)
  const [one, two] = splitRaftMessage(long, 1)
  const [short] = splitRaftMessage(Uint8Array.of(1, 2, 3), 2)
  assert.ok(one && two && short)
  const assembler = new RaftAssembler()
  assert.equal(assembler.push(one), null)
  assert.deepEqual([...(assembler.push(short) ?? [])], [1, 2, 3])
  assert.equal(assembler.push(two)?.length, long.length)
})
