import assert from 'node:assert/strict'
import { test } from 'node:test'
import { LogDeduplicator } from '#node/containers/docker/log.ts'
import type { LogLine, LogQuery } from '#model/container-status.ts'

const at = (number: number): string =>
  `2026-01-01T00:00:00.${String(number * 1000).padStart(9, '0')}Z`

const line = (number: number, stream: LogLine['stream'] = 'stdout'): LogLine => ({
  at: at(number),
  stream,
  attributes: '',
  text: Buffer.from(`${stream} ${number}`),
})

const following: LogQuery = {
  stdout: true,
  stderr: true,
  follow: true,
  tail: null,
  since: null,
  until: null,
}

/** Returns what a reader receives if the first request ends early and a second one resumes it. */
function readWithResume(written: readonly LogLine[], deliveredCount: number): LogLine[] {
  const delivered = new LogDeduplicator()
  const first = written.slice(0, deliveredCount)
  for (const each of first) delivered.add(each)
  const { since, follow, tail } = delivered.resumeQuery(following, at(0))
  assert.deepEqual([follow, tail], [false, null])
  const second = written.filter((each) => since === null || each.at >= since)
  return [...first, ...second.filter((each) => !delivered.consume(each))]
}

test('delivers every line exactly once, wherever the first request ended', () => {
  const written = Array.from({ length: 300 }, (_, index) => line(index))
  // Equal timestamps on both streams, lines out of order, and a line of several messages.
  written.splice(100, 0, line(99, 'stderr'), line(98, 'stderr'), line(97, 'stderr'))
  written.splice(200, 0, line(196), line(196))
  for (let deliveredCount = 0; deliveredCount <= written.length; deliveredCount++) {
    const read = readWithResume(written, deliveredCount)
    assert.equal(read.length, written.length, `after ${deliveredCount}`)
    assert.deepEqual(read.at(-1), written.at(-1))
  }
})

test('keeps the meaning of tail if the first request delivered nothing', () => {
  const delivered = new LogDeduplicator()
  const onlyNew = delivered.resumeQuery({ ...following, tail: 0 }, at(5))
  assert.deepEqual([onlyNew.tail, onlyNew.since], [null, at(5)])
  const lastTwo = delivered.resumeQuery({ ...following, tail: 2, since: at(1) }, at(5))
  assert.deepEqual([lastTwo.tail, lastTwo.since], [2, at(1)])
})

test('a line of many messages is neither repeated nor cut', () => {
  const written = [line(1), ...Array.from({ length: 200 }, () => line(2)), line(3)]
  for (const deliveredCount of [100, 201, 202]) {
    assert.equal(readWithResume(written, deliveredCount).length, written.length)
  }
})
