import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { TaskRecord } from '#model/observed.ts'
import { formatPortList, parsePortList } from '#model/formats/port-list.ts'
import { packTargets, portsOfRecord } from '#model/task-ports.ts'

test('a port list joins consecutive ports, and rejects malformed or huge ranges', () => {
  assert.equal(formatPortList([443, 81, 80, 82, 80]), '80-82,443')
  assert.deepEqual(parsePortList('80-82,443'), [80, 81, 82, 443])
  assert.equal(parsePortList('1-4000')?.length, 4000)
  for (const list of ['0', '80,', '82-80', '65536', '1-4001', 'a']) {
    assert.equal(parsePortList(list), null, list)
  }
})

test('the targets of a container and of a process pack to one entry, and unpack unchanged', () => {
  const container = { 80: '[fd00::2]:80', 81: '[fd00::2]:81', 443: '[fd00::2]:443' }
  const process = { 80: '127.0.0.1:4711', 81: '127.0.0.1:4711', 443: '127.0.0.1:4711' }
  for (const [address, targets] of [
    ['[fd00::2]', container],
    ['127.0.0.1:4711', process],
  ] as const) {
    const packed = packTargets(address, new Set([80, 81, 443]))
    assert.deepEqual(Object.keys(packed), ['80-81,443'])
    assert.deepEqual(portsOfRecord({ targets: packed } as TaskRecord).targets, targets)
  }
})
