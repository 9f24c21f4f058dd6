import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from '#test/support/fast-check.ts'
import type { Transaction } from '#mesh/catalog/types.ts'
import { feedCodec } from '#mesh/wire/catalog-feed-message.ts'
import { isRefused } from '#mesh/wire/frames.ts'
import { decodeTransaction, encodeTransaction, proposeReplyCodec } from '#mesh/wire/transaction.ts'

const object = {
  kind: 'service',
  id: 'a',
  claims: ['name/a'],
  body: { deep: [1, null, { x: '' }] },
}
const ref = { kind: 'service', id: 'a' }

const transaction: Transaction = {
  request: 'r',
  atMs: 12.5,
  changes: [
    { kind: 'create', object },
    { kind: 'update', object: { ...object, body: null }, ifVersion: 3 },
    { kind: 'delete', ref, ifVersion: null },
  ],
}

test('a transaction round-trips', () => {
  assert.deepEqual(decodeTransaction(encodeTransaction(transaction)), transaction)
})

test('ignores unknown fields', () => {
  const newer = Buffer.from(JSON.stringify({ ...transaction, later: true }))
  assert.deepEqual(decodeTransaction(newer), transaction)
})

function refusalOf(value: unknown): string {
  const decoded = decodeTransaction(Buffer.from(JSON.stringify(value)))
  return isRefused(decoded) ? decoded.refused : 'accepted'
}

test('refuses an invalid transaction and names the invalid field', () => {
  assert.match(refusalOf({ ...transaction, atMs: 'now' }), /^atMs/)
  assert.match(refusalOf({ ...transaction, changes: [{ kind: 'rename' }] }), /^changes\.0/)
  const bodiless = { kind: 'service', id: 'a', claims: [] }
  const without = { kind: 'create', object: bodiless }
  assert.match(refusalOf({ ...transaction, changes: [without] }), /body/)
})

test('propose replies and feed messages round-trip', () => {
  const refusal = { code: 'catalog/claim-taken', claim: 'name/a', holder: ref } as const
  const reply = { kind: 'done', result: { kind: 'refused', index: 9, refusal } } as const
  assert.deepEqual(proposeReplyCodec.decode(proposeReplyCodec.encode(reply)), reply)
  const stored = { ...object, version: 4, createdAtMs: 1, updatedAtMs: 2 }
  const part = {
    kind: 'part',
    index: 4,
    reset: true,
    upserts: [stored],
    removals: [ref],
    isLast: false,
  } as const
  assert.deepEqual(feedCodec.decode(feedCodec.encode(part)), part)
})

test('decoding arbitrary bytes never throws', async () => {
  await fc.assert(
    fc.property(
      fc.oneof(
        fc.uint8Array(),
        fc.json().map((text) => Buffer.from(text)),
      ),
      (frame) => {
        decodeTransaction(frame)
        proposeReplyCodec.decode(frame)
        feedCodec.decode(frame)
      },
    ),
  )
})

const nested = (levels: number): string => `${'{"1":'.repeat(levels)}0${'}'.repeat(levels)}`

function withBodyOf(levels: number): Uint8Array {
  const change = JSON.stringify({ kind: 'create', object: { ...object, body: 0 } })
  const text = change.replace('"body":0', `"body":${nested(levels)}`)
  return Buffer.from(`{"request":"r","atMs":0,"changes":[${text}]}`)
}

test('refuses a body nested deeply enough to overflow the stack', () => {
  assert.ok(!isRefused(decodeTransaction(withBodyOf(90))))
  const decoded = decodeTransaction(withBodyOf(20_000))
  assert.ok(isRefused(decoded))
  assert.match(decoded.refused, /^changes\.0\.object\.body: must not be nested deeper/)
})

test('refuses a deeply nested body in a feed message', () => {
  const stored = { ...object, body: 0, version: 4, createdAtMs: 1, updatedAtMs: 2 }
  const part = { kind: 'part', index: 4, reset: true, upserts: [stored], removals: [] } as const
  const text = Buffer.from(feedCodec.encode({ ...part, isLast: true })).toString()
  const decodeNested = (levels: number) =>
    feedCodec.decode(Buffer.from(text.replace('"body":0', `"body":${nested(levels)}`)))
  assert.ok(!isRefused(decodeNested(90)))
  assert.ok(isRefused(decodeNested(20_000)))
})
