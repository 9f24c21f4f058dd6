import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PackedLog } from '#api/recorders/packed-log.ts'

test('returns exactly the latest values, whether or not they are packed', () => {
  const log = new PackedLog<{ readonly name: string }>(450)
  const all = Array.from({ length: 1300 }, (_, at) => ({ name: `é${at}` }))
  for (const [at, value] of all.entries()) {
    log.push(value)
    if (at % 130 !== 0) continue
    log.pack(1)
    assert.deepEqual([log.first, log.next], [Math.max(0, at - 449), at + 1])
    assert.deepEqual(
      all.map((_, sequence) => log.at(sequence)),
      all.map((each, sequence) => (sequence <= at && sequence > at - 450 ? each : undefined)),
    )
  }
  assert.notEqual(log.at(log.first), all[log.first], 'the oldest value is a copy')
})
