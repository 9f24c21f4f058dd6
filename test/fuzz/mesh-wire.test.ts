import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Random } from '#mesh/base/random.ts'
import type { Transaction } from '#mesh/catalog/types.ts'
import type { Message } from '#mesh/raft/types.ts'
import { feedCodec, type FeedMessage } from '#mesh/wire/catalog-feed-message.ts'
import { encodeFrame, FrameSplitter, isRefused } from '#mesh/wire/frames.ts'
import {
  splitRaftMessage,
  decodeRaftMessage,
  encodeRaftMessage,
  RaftAssembler,
  maxRaftPartBytes,
} from '#mesh/wire/raft-message.ts'
import {
  decodeTransaction,
  encodeTransaction,
  proposeReplyCodec,
  type ProposeReply,
} from '#mesh/wire/transaction.ts'
import { mutate, randomBytes, pick } from '../support/fuzz-mutations.ts'
import { chunked, codecTarget, fuzzTest, type FuzzTarget } from '../support/fuzz.ts'

const blank: Message = {
  kind: 'append',
  to: 2,
  from: 1,
  term: 3,
  logTerm: 3,
  index: 9,
  commit: 8,
  vote: 0,
  entries: [],
  snapshot: null,
  reject: false,
  rejectHint: 0,
  context: new Uint8Array(),
}
const confState = {
  voters: [1, 2],
  votersOutgoing: [1],
  learners: [3],
  learnersNext: [],
  autoLeave: true,
}
const raftMessages: Message[] = [
  blank,
  {
    ...blank,
    entries: [
      { term: 3, index: 10, kind: 'normal', data: Buffer.from('an entry') },
      { term: 3, index: 11, kind: 'conf-change-v2', data: Buffer.from([1, 2, 3]) },
    ],
  },
  { ...blank, kind: 'heartbeat', context: Buffer.alloc(20, 7) },
  { ...blank, kind: 'vote-response', reject: true, rejectHint: 5 },
  {
    ...blank,
    kind: 'snapshot',
    snapshot: { meta: { index: 9, term: 3, confState }, data: Buffer.from('state') },
  },
]

const object = { kind: 'service', id: 'a', claims: ['name/a'], body: { Spec: { Name: 'a' } } }
const ref = { kind: 'service', id: 'a' }
const transactions: Transaction[] = [
  {
    request: 'r1',
    atMs: 12.5,
    changes: [
      { kind: 'create', object },
      { kind: 'update', object: { ...object, body: null }, ifVersion: 3 },
      { kind: 'delete', ref, ifVersion: null },
    ],
  },
]
const replies: ProposeReply[] = [
  { kind: 'done', result: { kind: 'applied', index: 7 } },
  { kind: 'not-leader' },
  { kind: 'unknown' },
  {
    kind: 'done',
    result: {
      kind: 'refused',
      index: 8,
      refusal: { code: 'catalog/version-conflict', ref, expected: 1, actual: 2 },
    },
  },
  {
    kind: 'done',
    result: {
      kind: 'refused',
      index: 9,
      refusal: { code: 'catalog/claim-taken', claim: 'c', holder: ref },
    },
  },
]
const stored = { ...object, version: 4, createdAtMs: 1, updatedAtMs: 2 }
const feedMessages: FeedMessage[] = [
  { kind: 'part', index: 4, reset: true, upserts: [stored], removals: [ref], isLast: true },
  { kind: 'heartbeat', index: 5 },
]

const numbers = [0, 1, 2 ** 32 - 1, 2 ** 32, Number.MAX_SAFE_INTEGER]

/** Encodes extreme integers with valid lengths, because a bad length would end decoding early. */
function raftWithAnyNumbers(random: Random): Uint8Array {
  const number = (): number => pick(numbers, random)
  const entries = Array.from({ length: random.below(6) }, () => ({
    term: number(),
    index: number(),
    kind: 'normal' as const,
    data: randomBytes(random, random.below(40)),
  }))
  const message = pick(raftMessages, random)
  const fields = { to: number(), from: number(), term: number(), index: number(), commit: number() }
  const bytes = encodeRaftMessage({ ...message, ...fields, entries })
  return random.below(2) === 0 ? bytes : mutate([bytes], random)
}

const frameLimitBytes = 1000

/** Any chunking must give the same frames, and buffer no more than was received. */
const frames: FuzzTarget = {
  name: 'frames',
  corpus: [
    encodeFrame(Buffer.from('one')),
    Buffer.concat([encodeFrame(Buffer.from('one')), encodeFrame(Buffer.alloc(0))]),
    Buffer.concat([0, 1, 999, 1000].map((length) => encodeFrame(Buffer.alloc(length, 7)))),
  ],
  decode: (bytes, random) => {
    const unchunked = new FrameSplitter(frameLimitBytes).push(bytes)
    const splitter = new FrameSplitter(frameLimitBytes)
    const payloads: Uint8Array[] = []
    for (const chunk of chunked(bytes, random)) {
      const result = splitter.push(chunk)
      assert.ok(splitter.bufferedBytes <= Math.min(bytes.length, frameLimitBytes + 4))
      if ('refused' in result) {
        assert.ok('refused' in unchunked)
        return false
      }
      payloads.push(...result)
    }
    assert.ok(!('refused' in unchunked))
    assert.deepEqual(payloads, unchunked)
    return true
  },
}

const partCorpus = [
  ...splitRaftMessage(Buffer.alloc(10, 1), 1),
  ...splitRaftMessage(Buffer.alloc(maxRaftPartBytes + 10, 2), 2).map((part) =>
    part.subarray(0, 600),
  ),
]

/** For parts in any order and shape, the assembler must buffer at most one message. */
const parts: FuzzTarget = {
  name: 'parts of raft messages',
  corpus: partCorpus,
  decode: (bytes, random) => {
    const assembler = new RaftAssembler()
    for (let round = 0; round < 4; round++) {
      const useFuzzInput = random.below(2) === 0
      const assembled = assembler.push(useFuzzInput ? bytes : pick(partCorpus, random))
      if (assembled === null) continue
      assert.ok(assembled.length <= 4 * (bytes.length + 600))
      const message = decodeRaftMessage(assembled)
      assert.ok(isRefused(message) || message.to >= 0)
    }
    return true
  },
}

const targets: readonly FuzzTarget[] = [
  frames,
  parts,
  {
    ...codecTarget('raft', raftMessages, { encode: encodeRaftMessage, decode: decodeRaftMessage }),
    make: raftWithAnyNumbers,
  },
  codecTarget('transaction', transactions, {
    encode: encodeTransaction,
    decode: decodeTransaction,
  }),
  codecTarget('propose reply', replies, proposeReplyCodec),
  codecTarget('catalog feed', feedMessages, feedCodec),
]

for (const target of targets) {
  test(`the decoder handles arbitrary bytes: ${target.name}`, (t) => {
    return fuzzTest(t, target)
  })
}
