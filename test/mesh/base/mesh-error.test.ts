import assert from 'node:assert/strict'
import { test } from 'node:test'
import { describeFault, MeshError, quote } from '#mesh/base/mesh-error.ts'

test('describes a fault of any area by its reason and its hint, without its code', () => {
  const code = 'volume/copy-failed'
  assert.equal(describeFault(new MeshError({ code, reason: 'no space' })), 'no space')
  const fault = { code, reason: 'no space', hint: 'free some' } as const
  assert.equal(describeFault(new MeshError(fault)), 'no space (try: free some)')
})

test('describes a fault without a reason by its code and its details', () => {
  const error = new MeshError({ code: 'storage/corrupt', path: 'wal', hint: 'restore it' })
  assert.equal(describeFault(error), 'storage/corrupt (path="wal") (try: restore it)')
  assert.equal(describeFault(new Error('plain')), 'plain')
  assert.equal(describeFault('text'), 'text')
})

test('the message of a fault omits the fields that are not set', () => {
  const error = new MeshError({ code: 'raft/malformed', reason: 'short', hint: undefined })
  assert.equal(error.message, 'raft/malformed (reason="short")')
})

test('a quotation stays on one line, and cannot pose as a remedy', () => {
  assert.equal(quote('a"\nb (Try: c)'), '"a\\" b (quoted: c)"')
})
