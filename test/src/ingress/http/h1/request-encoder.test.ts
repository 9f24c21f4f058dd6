import assert from 'node:assert/strict'
import { test } from 'node:test'
import { HeadPool } from '../../../../../src/ingress/http/h1/head-pool.ts'

const textOf = ({ bytes, length }: { bytes: Uint8Array; length: number }): string =>
  Buffer.from(bytes).toString('latin1', 0, length)

test('a head is kept as it was, however long, and its memory is used again', () => {
  const pool = new HeadPool()
  const scratch = Buffer.alloc(50_000, 'a')
  const long = pool.keep({ bytes: scratch, length: 50_000 })
  const short = pool.keep({ bytes: scratch, length: 300 })
  scratch.fill('b')
  assert.equal(textOf(long), 'a'.repeat(50_000))
  assert.equal(textOf(short), 'a'.repeat(300))
  pool.giveKept(long)
  const next = pool.keep({ bytes: scratch, length: 3 })
  assert.equal(next, long)
  assert.equal(textOf(next), 'bbb')
})

test('the memory of a long head goes with it', () => {
  const pool = new HeadPool()
  const kept = pool.keep({ bytes: Buffer.alloc(50_000), length: 50_000 })
  pool.giveKept(kept)
  assert.ok(kept.bytes.length < 5000, `${kept.bytes.length} bytes are kept for nobody`)
  pool.keep({ bytes: Buffer.alloc(3), length: 3 })
  assert.ok(kept.bytes.length < 5000)
})
