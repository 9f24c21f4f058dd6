// The HPACK coder of nghttp2, which the Node binary exports. It is the reference for the fuzz test.
import assert from 'node:assert/strict'
import type { FieldPairs } from '../src/ingress/http/h2/raw-peer.ts'

const ffi = process.getBuiltinModule('node:ffi')
const native = ffi.dlopen(null, {
  nghttp2_hd_inflate_new: { return: 'int32', arguments: ['pointer'] },
  nghttp2_hd_inflate_del: { return: 'void', arguments: ['pointer'] },
  nghttp2_hd_inflate_end_headers: { return: 'int32', arguments: ['pointer'] },
  nghttp2_hd_inflate_hd2: {
    return: 'int64',
    arguments: ['pointer', 'pointer', 'pointer', 'pointer', 'uint64', 'int32'],
  },
  nghttp2_hd_deflate_new: { return: 'int32', arguments: ['pointer', 'uint64'] },
  nghttp2_hd_deflate_del: { return: 'void', arguments: ['pointer'] },
  nghttp2_hd_deflate_change_table_size: { return: 'int32', arguments: ['pointer', 'uint64'] },
  nghttp2_hd_deflate_hd: {
    return: 'int64',
    arguments: ['pointer', 'pointer', 'uint64', 'pointer', 'uint64'],
  },
}).functions

/** `nghttp2_nv` is five words: the name, the value, their lengths, and flags. */
const pairBytes = 40
const inflateFinal = 1
const inflateEmit = 2

// Native code reads these by address, so they live as long as the module.
const handle = Buffer.alloc(8)
const flags = Buffer.alloc(4)
const pairs = Buffer.alloc(64 * pairBytes)
const input = Buffer.alloc(256 * 1024)
const output = Buffer.alloc(256 * 1024)
const inputAddress = ffi.getRawPointer(input)

/** Decodes the blocks of one connection. The result ends with null at the first invalid block. */
export function inflate(blocks: readonly Uint8Array[]): (FieldPairs | null)[] {
  assert.equal(native.nghttp2_hd_inflate_new(handle), 0)
  const inflater = handle.readBigUInt64LE()
  const results: (FieldPairs | null)[] = []
  for (const block of blocks) {
    results.push(inflateBlock(inflater, block))
    if (results.at(-1) === null) break
  }
  native.nghttp2_hd_inflate_del(inflater)
  return results
}

/** Encodes the field lists of one connection. Before each, the table may get another size. */
export function deflate(lists: readonly { fields: FieldPairs; tableBytes?: number }[]): Buffer[] {
  assert.equal(native.nghttp2_hd_deflate_new(handle, 4096n), 0)
  const deflater = handle.readBigUInt64LE()
  const blocks = lists.map(({ fields, tableBytes }) => {
    if (tableBytes !== undefined) {
      native.nghttp2_hd_deflate_change_table_size(deflater, BigInt(tableBytes))
    }
    pairs.fill(0)
    let at = 0
    for (const [index, pair] of fields.entries()) {
      for (const [part, text] of pair.entries()) {
        pairs.writeBigUInt64LE(inputAddress + BigInt(at), index * pairBytes + 8 * part)
        pairs.writeBigUInt64LE(BigInt(text.length), index * pairBytes + 16 + 8 * part)
        at += input.write(text, at, 'latin1')
      }
    }
    const capacity = BigInt(output.length)
    const count = BigInt(fields.length)
    const length = native.nghttp2_hd_deflate_hd(deflater, output, capacity, pairs, count)
    assert.ok(length >= 0n)
    return Buffer.from(output.subarray(0, Number(length)))
  })
  native.nghttp2_hd_deflate_del(deflater)
  return blocks
}

function inflateBlock(inflater: bigint, block: Uint8Array): FieldPairs | null {
  input.set(block)
  const fields: [string, string][] = []
  for (let at = 0n; ;) {
    const rest = BigInt(block.length) - at
    const used = native.nghttp2_hd_inflate_hd2(inflater, pairs, flags, inputAddress + at, rest, 1)
    if (used < 0n) return null
    at += used
    if ((flags.readInt32LE() & inflateEmit) !== 0) fields.push([textAt(0), textAt(8)])
    if ((flags.readInt32LE() & inflateFinal) !== 0) break
  }
  native.nghttp2_hd_inflate_end_headers(inflater)
  return fields
}

function textAt(offset: number): string {
  const length = Number(pairs.readBigUInt64LE(16 + offset))
  if (length === 0) return ''
  return ffi.toBuffer(pairs.readBigUInt64LE(offset), length).toString('latin1')
}
