import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from '#test/support/fast-check.ts'
import {
  decodeConfChange,
  encodeConfChange,
  encodeConfChangeV1,
  isLeaveJoint,
  wantsJoint,
} from '#mesh/raft/confchange/conf-change.ts'
import { noBytes } from '#mesh/raft/message.ts'
import type { ConfChange } from '#mesh/raft/types.ts'

const asLiteral = { noNullPrototype: true } as const

const single = fc.record(
  {
    kind: fc.constantFrom('add-node', 'remove-node', 'update-node', 'add-learner'),
    node: fc.maxSafeNat(),
  },
  asLiteral,
)

const confChange: fc.Arbitrary<ConfChange> = fc.record(
  {
    transition: fc.constantFrom('auto', 'joint-implicit', 'joint-explicit'),
    changes: fc.array(single, { maxLength: 5 }),
    context: fc.uint8Array({ maxLength: 300 }).map((context) => Uint8Array.from(context)),
  },
  asLiteral,
)

const decode = (data: Uint8Array): ConfChange | null =>
  decodeConfChange({ kind: 'conf-change-v2', data })

const jointModeOf = (
  transition: ConfChange['transition'],
  changes: ConfChange['changes'],
): unknown => wantsJoint({ transition, changes, context: noBytes })

test('a conf change round-trips through its encoding', async () => {
  await fc.assert(
    fc.property(confChange, (change) => {
      const data = encodeConfChange(change)
      assert.deepEqual(decode(data), change)
    }),
  )
})

test('decodes a version 1 change as a simple version 2 change', async () => {
  await fc.assert(
    fc.property(single, fc.uint8Array({ maxLength: 20 }), (change, bytes) => {
      const context = Uint8Array.from(bytes)
      const data = encodeConfChangeV1(change, context)
      const expected = { transition: 'auto', changes: [change], context }
      assert.deepEqual(decodeConfChange({ kind: 'conf-change', data }), expected)
    }),
  )
})

test('decoding arbitrary bytes never throws', async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 60 }), (data) => {
      for (const kind of ['conf-change', 'conf-change-v2'] as const) {
        const change = decodeConfChange({ kind, data })
        if (change !== null) for (const { node } of change.changes) assert.ok(node >= 0)
      }
    }),
  )
})

test('returns null for truncated data and unknown enum values', () => {
  const changes = [{ kind: 'add-node' as const, node: 300 }]
  const data = encodeConfChange({ transition: 'auto', changes, context: noBytes })
  assert.equal(decode(data.slice(0, -1)), null)
  assert.equal(decode(Uint8Array.of(8, 7)), null)
  assert.equal(decode(Uint8Array.of(18, 4, 8, 9, 16, 1)), null)
  assert.equal(decodeConfChange({ kind: 'normal', data }), null)
})

test('encodes the same bytes as etcd', () => {
  const changes = [{ kind: 'remove-node' as const, node: 300 }]
  const data = encodeConfChange({ transition: 'joint-explicit', changes, context: noBytes })
  assert.deepEqual([...data], [0x08, 2, 0x12, 5, 0x08, 1, 0x10, 0xac, 0x02])
})

test('empty data decodes as the change that leaves a joint configuration', () => {
  const change = decodeConfChange({ kind: 'conf-change-v2', data: noBytes })
  assert.ok(change !== null && isLeaveJoint(change))
})

test('enters a joint configuration for several changes, or on request', () => {
  const one = { kind: 'add-node' as const, node: 1 }
  const two = { kind: 'add-node' as const, node: 2 }
  assert.equal(jointModeOf('auto', [one]), null)
  assert.deepEqual(jointModeOf('auto', [one, two]), { autoLeave: true })
  assert.deepEqual(jointModeOf('joint-implicit', [one]), { autoLeave: true })
  assert.deepEqual(jointModeOf('joint-explicit', [one]), { autoLeave: false })
})
