import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { shareReads } from '#platform/runtime/shared-reads.ts'

test('the calls during a read share the next one, also if it fails', async () => {
  const reads: PromiseWithResolvers<string>[] = []
  const read = shareReads(() => (reads[reads.length] = Promise.withResolvers<string>()).promise)
  const first = read()
  await setImmediate()
  const later = [read(), read()]
  await setImmediate()
  assert.equal(reads.length, 1)

  reads[0]?.reject(new Error('lost'))
  await assert.rejects(first, /lost/)
  await setImmediate()
  reads[1]?.resolve('second')
  assert.deepEqual([await Promise.all(later), reads.length], [['second', 'second'], 2])
})
