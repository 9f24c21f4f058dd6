import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  describeFault,
  MeshError,
  splitRemedy,
  truncateProblem,
  withRemedy,
} from '#mesh/base/mesh-error.ts'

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

test('splitRemedy returns the parts that withRemedy has joined', () => {
  const cases = [
    ['no space', ''],
    ['no suitable node (n1 is down)', 'start it (as root), or wait'],
    ['first line\nsecond line', 'read\nthe log'],
    ['no networks (no nft (try: install it))', 'use another node'],
    ['no nft (try: install it)', 'reboot'],
  ] as const
  for (const parts of cases) assert.deepEqual(splitRemedy(withRemedy(parts[0], parts[1])), parts)
})

test('a hint in the middle of a text stays in the problem', () => {
  const text = 'chains are missing (try: restart the engine): driver failed (exit status 1)'
  assert.deepEqual(splitRemedy(text, 'read the log'), [text, 'read the log'])
})

test('truncateProblem keeps the remedy if it fits, and never exceeds the limit', () => {
  const text = withRemedy('abcdefgh', 'x')
  assert.equal(truncateProblem(text, text.length), text)
  assert.equal(truncateProblem(text, 12), 'abc (try: x)')
  assert.equal(truncateProblem(text, 5), 'abcde')
  assert.equal(truncateProblem('abcdefgh', 3), 'abc')
})
