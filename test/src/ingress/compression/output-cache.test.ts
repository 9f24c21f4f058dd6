import assert from 'node:assert/strict'
import { test } from 'node:test'
import { OutputCache, type CacheEntry } from '#ingress/compression/output-cache.ts'

function fill(cache: OutputCache, name: string): CacheEntry {
  const entry = cache.acquire(name, 100)
  assert.ok(entry)
  entry.complete()
  return entry
}

test('evicts the entry that was used least recently', () => {
  const cache = new OutputCache(200)
  for (const name of ['a', 'b', 'a', 'c']) cache.release(fill(cache, name))

  assert.equal(cache.acquire('a', 100)?.isComplete, true)
  assert.equal(cache.acquire('b', 100)?.isComplete, false)
})

test('counts an entry until its last reader has gone', () => {
  const cache = new OutputCache(100)
  const entry = fill(cache, 'a')
  assert.equal(cache.acquire('b', 100), null)
  cache.invalidate(entry)
  assert.equal(cache.acquire('b', 100), null)

  cache.release(entry)
  assert.notEqual(cache.acquire('b', 100), null)
})

test('lets one response fill an entry, and forgets the entry if that response fails', () => {
  const cache = new OutputCache(100)
  const entry = cache.acquire('a', 100)
  assert.ok(entry)
  assert.equal(cache.acquire('a', 100), null)

  cache.release(entry)
  assert.equal(cache.acquire('a', 100)?.isComplete, false)
})
