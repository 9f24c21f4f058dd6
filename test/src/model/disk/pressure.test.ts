import assert from 'node:assert/strict'
import { test } from 'node:test'
import { pressureOf } from '#model/disk/pressure.ts'
import type { DiskPressure } from '#model/observed.ts'

const gib = 2 ** 30
const unlimited = { used: 0, free: 0 }

const levelAt = (percent: number, totalGib: number, former?: DiskPressure['level']) => {
  const used = (percent / 100) * totalGib * gib
  const space = { used, free: totalGib * gib - used }
  return pressureOf('/d', { space, inodes: unlimited }, former)?.level
}

test('a disk is high above 85 %, until it is below 80 %', () => {
  assert.deepEqual([levelAt(84, 20), levelAt(86, 20)], [undefined, 'high'])
  assert.deepEqual([levelAt(81, 20, 'high'), levelAt(79, 20, 'high')], ['high', undefined])
})

test('a disk is critical below both 5 % and 2 GiB, until it has a quarter more', () => {
  assert.deepEqual([levelAt(94, 20), levelAt(96, 20)], ['high', 'critical'])
  assert.deepEqual([levelAt(99, 1000), levelAt(99.9, 1000)], ['high', 'critical'])
  assert.deepEqual([levelAt(94, 20, 'critical'), levelAt(93, 20, 'critical')], ['critical', 'high'])
})

test('inodes count like space, and the worse of the two is reported', () => {
  const usage = { space: { used: 90 * gib, free: 10 * gib }, inodes: { used: 990, free: 10 } }
  assert.deepEqual(pressureOf('/d', usage), { level: 'critical', resource: 'inodes', path: '/d' })
})
