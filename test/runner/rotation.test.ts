import assert from 'node:assert/strict'
import { test } from 'node:test'
import { longFiles, notInRotation, rotationJobs } from './plan.ts'
import { findUntestedPromises, promises } from './promises.ts'
import { maxPartSeconds, packParts, scenarioPeriod, scenariosOfRotation } from './rotation.ts'
import { recordedSeconds } from './times.ts'

test('parts stay within their time, and leave out only a file that exceeds it', () => {
  const seconds = { a: 100, b: maxPartSeconds + 1, c: 60, d: 50, e: maxPartSeconds }
  assert.deepEqual(packParts(new Map(Object.entries(seconds))), [['e'], ['a', 'd'], ['c']])
})

test('consecutive rotations choose each long scenario once', () => {
  const scenarios = Array.from({ length: 20 }, (_, index) => index)
  const chosen = Array.from({ length: scenarioPeriod }, (_, at) =>
    scenariosOfRotation(scenarios, 900 + at),
  )
  assert.deepEqual(
    chosen.flat().toSorted((a, b) => a - b),
    scenarios,
  )
})

test('every long file has a recorded time, and rotates unless it is too slow or has a reason', () => {
  const untimed = longFiles.filter((file) => !(file in recordedSeconds))
  assert.deepEqual(untimed, [], 'run: npm run test:long -- --record-times FILE')
  assert.deepEqual(
    Object.keys(notInRotation).filter((file) => !longFiles.includes(file)),
    [],
  )
  const rotated = new Set(
    longFiles.flatMap((_, rotation) => rotationJobs(rotation).flatMap(({ files }) => files)),
  )
  const isExempt = (file: string): boolean =>
    file in notInRotation || (recordedSeconds[file] ?? 0) > maxPartSeconds
  assert.deepEqual(
    longFiles.filter((file) => rotated.has(file) === isExempt(file)),
    [],
  )
})

test('a promise without a passed test is reported', () => {
  const names = Object.values(promises).map((start) => `${start}, and more`)
  assert.deepEqual(findUntestedPromises(names), [])
  const others = names.filter((name) => !name.includes('unlock key'))
  assert.match(findUntestedPromises(others).join('\n'), /^autolock: [^\n]*$/)
})
