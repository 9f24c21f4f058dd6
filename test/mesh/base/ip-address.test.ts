import assert from 'node:assert/strict'
import { isIP } from 'node:net'
import { test } from 'node:test'
import * as fc from '#test/support/fast-check.ts'
import {
  canonicalIp,
  isInRanges,
  isLoopbackIp,
  parseIpRange,
  sourceKeyOf,
} from '#mesh/base/ip-address.ts'

function matches(host: string, text: string): boolean {
  const range = parseIpRange(text)
  assert.ok(range !== null, text)
  return isInRanges(host, [range])
}

test('rejects ambiguous and malformed addresses and ranges', () => {
  const invalid = [
    ...['', '010.0.0.1', '10.0.0.01/8', '0x0a.0.0.1', '10.1', '167772161', '10.0.0.256'],
    ...['10.0.0.0/33', '10.0.0.0/', '10.0.0.0/08', '10.0.0.0/8/8', ' 10.0.0.1', '10.0.0.1\n'],
    ...['fe80::1%eth0', '00001::', '1::2::3', '::/129', '[::1]', '::ffff:010.0.0.1', ':', ':::'],
  ]
  assert.deepEqual(
    invalid.filter((text) => parseIpRange(text) !== null),
    [],
  )
})

test('accepts exactly the addresses that node:net accepts', async () => {
  const part = fc.constantFrom('0', '1', 'ffff', '00a', '12345', '', '1.2.3.4', '01.2.3.4')
  const text = fc.array(part, { minLength: 1, maxLength: 10 }).map((parts) => parts.join(':'))
  await fc.assert(
    fc.property(fc.oneof(text, fc.ipV4Extended(), fc.ipV6()), (address) => {
      assert.equal(canonicalIp(address) !== null, isIP(address) !== 0)
    }),
    { numRuns: 5000 },
  )
})

test('gives equal addresses the same canonical text', () => {
  assert.deepEqual(['FD00:0:0::07', '::ffff:10.0.0.1', '0::0', '::0.0.0.1'].map(canonicalIp), [
    'fd00::7',
    '10.0.0.1',
    '::',
    '::1',
  ])
})

test('matches hosts against ranges of their own family', () => {
  assert.equal(matches('10.1.2.3', '10.0.0.0/8'), true)
  assert.equal(matches('11.0.0.0', '10.0.0.0/8'), false)
  assert.equal(matches('::ffff:10.1.2.3', '10.0.0.0/8'), true)
  assert.equal(matches('10.1.2.3', '::ffff:10.0.0.0/104'), true)
  assert.equal(matches('fe80::1%eth0', 'fe80::/10'), true)
  assert.equal(matches('fd00::1', '0.0.0.0/0'), false)
  assert.equal(matches('', '0.0.0.0/0'), false)
})

test('recognises loopback addresses', () => {
  assert.deepEqual(['127.0.5.1', '::1', '0.0.0.0', '10.0.0.1'].filter(isLoopbackIp), [
    '127.0.5.1',
    '::1',
  ])
})

test('keys an IPv6 client by its /64 and an IPv4-mapped client by its IPv4 address', () => {
  assert.equal(sourceKeyOf('2001:db8::1'), sourceKeyOf('2001:0DB8:0:0:1:2:3:4'))
  assert.equal(sourceKeyOf('2001:db8::1'), sourceKeyOf('2001:db8:0:0:1:2:3:4'))
  assert.notEqual(sourceKeyOf('2001:db8::1'), sourceKeyOf('2001:db8::1:2:3:4:5'))
  assert.equal(sourceKeyOf('fe80::1%eth0'), sourceKeyOf('fe80::2%eth0'))
  assert.equal(sourceKeyOf('::ffff:192.0.2.1'), '192.0.2.1')
})
