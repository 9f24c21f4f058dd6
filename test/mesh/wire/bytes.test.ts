import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ByteReader, ByteWriter } from '#mesh/wire/bytes.ts'

test('values round-trip whichever write makes the buffer grow', () => {
  for (let expectedBytes = 0; expectedBytes <= 16; expectedBytes++) {
    const writer = new ByteWriter(expectedBytes)
    writer.uint53(2 ** 40)
    writer.byte(7)
    writer.lengthPrefixed(Uint8Array.of(1, 2, 3))
    const reader = new ByteReader(writer.finish())
    assert.equal(reader.uint53(), 2 ** 40)
    assert.equal(reader.byte(), 7)
    assert.deepEqual([...reader.lengthPrefixed()], [1, 2, 3])
    assert.ok(reader.isComplete)
  }
})
