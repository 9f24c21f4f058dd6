// Differential fuzzing of HPACK against nghttp2, in both directions.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom, type Random } from '#mesh/base/random.ts'
import { DecodedFields, maxListBytes } from '#ingress/http/hpack/decoded-fields.ts'
import { HpackDecoder } from '#ingress/http/hpack/hpack-decoder.ts'
import { HpackEncoder } from '#ingress/http/hpack/hpack-encoder.ts'
import { staticTable } from '#ingress/http/hpack/static-table.ts'
import type { FieldPairs } from '../src/ingress/http/h2/raw-peer.ts'
import { pick, randomBytes } from '../support/fuzz-mutations.ts'
import { fuzzTest, withFuzzSeeds } from '../support/fuzz.ts'
import { deflate, inflate } from './nghttp2.ts'

const list = new DecodedFields()
const latin1 = (bytes: Uint8Array): string => Buffer.from(bytes).toString('latin1')

/** Like `inflate`. `isComplete` is false if a block has exceeded the limits of a field list. */
function decode(blocks: readonly Uint8Array[]) {
  const decoder = new HpackDecoder()
  const results: (FieldPairs | null)[] = []
  for (const block of blocks) {
    list.begin(maxListBytes)
    const isValid = decoder.decode(block, 0, block.length, list)
    if (list.isTooLarge) return { results, isComplete: false }
    if (!isValid) return { results: [...results, null], isComplete: true }
    results.push(
      Array.from({ length: list.count }, (_, index) => [
        latin1(list.bytes.subarray(list.lineFrom(index), list.valueFrom(index) - 2)),
        latin1(list.bytes.subarray(list.valueFrom(index), list.valueTo(index))),
      ]),
    )
  }
  return { results, isComplete: true }
}

function randomFields(random: Random): FieldPairs {
  return Array.from({ length: random.below(6) }, () => {
    const [name, value] =
      random.below(2) === 0 ? pick(staticTable, random) : [`x-${random.below(4)}`, '']
    const text = 'text '.repeat(pick([0, 1, 1, 25, 250], random))
    const tail = latin1(randomBytes(random, random.below(3)))
    return [name, random.below(3) === 0 ? value : text + tail]
  })
}

const prefix = (block: Buffer): Buffer => Buffer.of(block.length >> 8, block.length & 0xff)

/** A fuzz input is a sequence of blocks, each after its 16-bit length. */
function randomConnection(random: Random, blocks: number): Buffer {
  const lists = Array.from({ length: blocks }, () => ({
    fields: randomFields(random),
    ...(random.below(12) === 0 && { tableBytes: pick([0, 100, 4096, 4096], random) }),
  }))
  return Buffer.concat(deflate(lists).flatMap((block) => [prefix(block), block]))
}

function splitBlocks(bytes: Uint8Array): Uint8Array[] {
  const blocks: Uint8Array[] = []
  for (let at = 0; at + 2 <= bytes.length; at += 2 + (blocks.at(-1)?.length ?? 0)) {
    blocks.push(bytes.subarray(at + 2, at + 2 + 256 * (bytes[at] ?? 0) + (bytes[at + 1] ?? 0)))
  }
  return blocks
}

test('decodes every Huffman code and every static entry as nghttp2 does', () => {
  // The padding makes Huffman coding the shorter form, so that nghttp2 chooses it.
  const symbols = Array.from(
    { length: 256 },
    (_, byte) => `${String.fromCharCode(byte)}000000000000`,
  )
  const lists = symbols.map((value) => ({ fields: [['x', value] as const] }))
  const blocks = deflate(lists)
  assert.ok(blocks.every((block) => !block.includes('000')))
  assert.deepEqual(
    decode(blocks).results,
    lists.map(({ fields }) => fields),
  )
  const indexes = [Uint8Array.from({ length: 61 }, (_, at) => 0x81 + at)]
  assert.deepEqual(decode(indexes).results, inflate(indexes))
})

test('gives up on a block whose literals expand far beyond any head', () => {
  const entry = Buffer.from(`\x40\x64${'n'.repeat(100)}\0`, 'latin1')
  const isDecoded = (references: number): boolean => {
    const block = Buffer.concat([entry, Buffer.alloc(2 * references, Buffer.of(0x40 | 62, 0))])
    list.begin(1024)
    return new HpackDecoder().decode(block, 0, block.length, list)
  }
  assert.deepEqual([isDecoded(1000), isDecoded(3000)], [true, false])
})

test('agrees with nghttp2 on which blocks are valid, and on their fields', (context) => {
  const seeded = new SeededRandom(1)
  return fuzzTest(
    context,
    {
      name: 'hpack',
      corpus: [1, 1, 1, 2, 2, 3, 5, 8, 40].map((blocks) => randomConnection(seeded, blocks)),
      make: (random) => randomConnection(random, pick([1, 1, 2, 2, 2, 4, 4, 20], random)),
      decode: (bytes) => {
        const blocks = splitBlocks(bytes)
        const { results, isComplete } = decode(blocks)
        assert.deepEqual(results, inflate(isComplete ? blocks : blocks.slice(0, results.length)))
        return !results.includes(null)
      },
    },
    0.5,
  )
})

test('encodes blocks that nghttp2 decodes to the same fields', () =>
  withFuzzSeeds('hpack encoder', (inputs, seed) => {
    const random = new SeededRandom(seed)
    const encoder = new HpackEncoder()
    for (let count = 0; count < inputs; count++) {
      const status = pick([200, 100 + random.below(500)], random)
      const fields = randomFields(random)
      encoder.begin()
      encoder.status(status)
      for (const [name, value] of fields) {
        const line = Buffer.from(name.toUpperCase() + value, 'latin1')
        encoder.field(line, 0, name.length, name.length, line.length)
      }
      const decoded = inflate([encoder.bytes.subarray(0, encoder.length)])
      assert.deepEqual(decoded, [[[':status', String(status)], ...fields]])
    }
  }))
