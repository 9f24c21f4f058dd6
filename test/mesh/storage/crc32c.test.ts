import assert from 'node:assert/strict'
import { test } from 'node:test'
import { crc32c } from '#mesh/storage/crc32c.ts'

test('matches the check values of RFC 3720', () => {
  assert.equal(crc32c(Buffer.from('123456789')), 0xe3069283)
  assert.equal(crc32c(new Uint8Array(32)), 0x8a9136aa)
  assert.equal(crc32c(new Uint8Array(32).fill(0xff)), 0x62a8ab43)
})

test('chained parts give the checksum of the concatenation, for any split', () => {
  const data = Buffer.from('123456789')
  for (let at = 0; at <= data.length; at++) {
    assert.equal(crc32c(data.subarray(at), crc32c(data.subarray(0, at))), 0xe3069283)
  }
})
