import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  caDigest,
  generateJoinSecret,
  formatJoinToken,
  isSameSecret,
  parseJoinToken,
} from '#mesh/identity/join-token.ts'
import { TestCluster } from './test-cluster.ts'

test('a token round-trips through its text form', () => {
  const digest = caDigest(new TestCluster().ca.caCertificatePem)
  const secret = generateJoinSecret()
  const text = formatJoinToken({ caDigest: digest, secret })
  assert.match(text, /^SWMTKN-1-[0-9a-z]{50}-[0-9a-z]{25}$/)
  assert.deepEqual(parseJoinToken(` ${text}\n`), { caDigest: digest, secret })
})

test('the error for a malformed token names the wrong part', () => {
  const digest = 'd'.repeat(50)
  const secret = 's'.repeat(25)
  const refusals: [string, RegExp][] = [
    ['', /starts with/],
    [`TOKEN-1-${digest}-${secret}`, /starts with/],
    [`SWMTKN-2-${digest}-${secret}`, /version 2/],
    [`SWMTKN-1-${digest}`, /four parts/],
    [`SWMTKN-1-${digest}-${secret}-x`, /four parts/],
    [`SWMTKN-1-${digest.slice(1)}-${secret}`, /third part/],
    [`SWMTKN-1-${digest}-${secret.slice(1)}`, /fourth part/],
    [`SWMTKN-1-${digest}-${secret.slice(1)}S`, /fourth part/],
  ]
  for (const [text, reason] of refusals) {
    const parsed = parseJoinToken(text)
    assert.ok('refused' in parsed, text)
    assert.match(parsed.refused, reason)
  }
})

test('CA digests and generated secrets are unique', () => {
  const one = new TestCluster()
  const other = new TestCluster()
  assert.notEqual(caDigest(one.ca.caCertificatePem), caDigest(other.ca.caCertificatePem))
  assert.notEqual(generateJoinSecret(), generateJoinSecret())
})

test('compares secrets of equal and different lengths', () => {
  assert.equal(isSameSecret('abc', 'abc'), true)
  assert.equal(isSameSecret('abc', 'abd'), false)
  assert.equal(isSameSecret('abc', 'abcd'), false)
})
