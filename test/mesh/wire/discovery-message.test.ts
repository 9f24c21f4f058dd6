import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from '#test/support/fast-check.ts'
import type { Json } from '#mesh/base/json.ts'
import { nodeId } from '#mesh/base/ids.ts'
import type { VersionRange } from '#mesh/discovery/types.ts'
import {
  decodePublishedRecords,
  decodeSyncRequest,
  decodeSyncResponse,
  differencesCodec,
  encodePublishedRecords,
  encodeSyncRequest,
  encodeSyncResponse,
  summaryCodec,
} from '#mesh/wire/discovery-message.ts'
import { encodeJson, isRefused } from '#mesh/wire/frames.ts'

const node = nodeId('n'.repeat(25))
const versionRange: fc.Arbitrary<VersionRange> = fc
  .tuple(
    fc.nat(1000),
    fc.nat(100),
    fc.array(fc.tuple(fc.string({ minLength: 1, maxLength: 20 }), fc.json({ maxDepth: 3 }))),
  )
  .map(([since, extra, values]) => ({
    node,
    epoch: 5,
    since,
    through: since + extra,
    isComplete: extra % 2 === 0,
    records: values.map(([key, value], at) => ({
      version: since + 1 + at,
      key,
      value: JSON.parse(value) as Json,
    })),
  }))

test('version ranges, requests and responses round-trip', async () => {
  await fc.assert(
    fc.property(versionRange, fc.boolean(), (range, isComplete) => {
      const digest = [{ node, epoch: 5, through: 9 }]
      const request = { groups: [0, 63], digest, ranges: [range] }
      assert.deepEqual(decodePublishedRecords(encodePublishedRecords(range)), range)
      assert.deepEqual(decodeSyncRequest(encodeSyncRequest(request)), request)
      const response = { digest, ranges: [range], isComplete }
      const summary = { salt: 7, sums: [0, 2 ** 32 - 1] }
      assert.deepEqual(summaryCodec.decode(summaryCodec.encode(summary)), summary)
      assert.deepEqual(differencesCodec.decode(differencesCodec.encode([3, 4])), [3, 4])
      assert.deepEqual(decodeSyncResponse(encodeSyncResponse(response)), response)
    }),
    { numRuns: 100 },
  )
})

test('refuses an invalid version range', () => {
  const invalid = [
    [node, 1, 5, 4, true, []],
    [node, 1, 5, 9, true, [[5, 'x', 1]]],
    ['short', 1, 0, 0, true, []],
    [node, -1, 0, 0, true, []],
    [node, 2 ** 53, 0, 0, true, []],
    [node, 1, 0, 1, true, [[1, '', 1]]],
    [node, 1, 0, 1, true, [[1, 'x'.repeat(2000), 1]]],
    { node },
  ]
  const accepted = [node, 1, 0, 1, true, [[1, 'x', 1]]]
  assert.ok(!isRefused(decodePublishedRecords(encodeJson(accepted))))
  for (const refused of invalid) {
    assert.ok(isRefused(decodePublishedRecords(encodeJson(refused))), JSON.stringify(refused))
  }
})

test('refuses deeply nested values and oversized frames', () => {
  const deep = `["${node}",1,0,1,true,[[1,"x",${'['.repeat(9000)}${']'.repeat(9000)}]]]`
  assert.ok(isRefused(decodePublishedRecords(new TextEncoder().encode(deep))))
  assert.ok(isRefused(decodePublishedRecords(new Uint8Array(200_000))))
})

test('decoding corrupted bytes never throws', async () => {
  await fc.assert(
    fc.property(versionRange, fc.nat(), fc.nat(255), (range, at, byte) => {
      const bytes = encodeSyncRequest({ groups: [1], digest: [], ranges: [range] })
      bytes[at % bytes.length] = byte
      assert.doesNotThrow(() => decodeSyncRequest(bytes))
    }),
    { numRuns: 200 },
  )
})
