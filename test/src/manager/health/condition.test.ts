import assert from 'node:assert/strict'
import { test } from 'node:test'
import { detailOfError } from '#manager/health/condition.ts'

test('an error with an unknown cause names the command that shows the rest', () => {
  assert.equal(
    detailOfError('create v: invalid option: password=x', '`ps`'),
    '"create v: …"; the rest may quote a secret, so only `ps` shows it',
  )
  assert.equal(
    detailOfError('create v: x: permission denied', '`ps`'),
    '"create v: permission denied"',
  )
})
