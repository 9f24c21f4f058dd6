import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { probeRing } from '#platform/kernel/uring/ring-probe.ts'
import { ciPlan, notInRotation, root, rotatingJobs } from './plan.ts'
import { findUntestedPromises, promises } from './promises.ts'
import { maxPartSeconds, packParts, scenarioPeriod, scenariosOfRotation } from './rotation.ts'
import { recordedSeconds } from './times.ts'

test('parts stay within their time, unless one file exceeds it', () => {
  const seconds = { a: 100, b: maxPartSeconds + 1, c: 60, d: 50, e: maxPartSeconds }
  assert.deepEqual(packParts(new Map(Object.entries(seconds))), [['b'], ['e'], ['a', 'd'], ['c']])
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

test('every job of the rotation has a recorded time of at most three minutes', () => {
  const names = rotatingJobs().map(({ name }) => name)
  assert.deepEqual(
    names.filter((name) => (recordedSeconds[name] ?? Infinity) > 180),
    [],
    'run `npm run test:long -- --record-times FILE`, split the file, or add it to `notInRotation`',
  )
  assert.deepEqual(
    Object.keys(notInRotation).filter((file) => !existsSync(join(root, file))),
    [],
  )
})

test(
  'CI runs the tests of the ingress on the node engine too',
  { skip: probeRing() ?? false },
  () => {
    const jobs = ciPlan(() => true, null).flatMap((lanes) => lanes.flatMap((lane) => lane.jobs))
    const files = jobs
      .filter(({ env }) => env['MESHD_INGRESS_ENGINE'] === 'node')
      .flatMap((job) => job.files)
    assert.ok(files.length >= 40, `only ${files.length} files`)
    assert.ok(files.includes('test/src/ingress/tcp/relay.test.ts'))
  },
)

test('a promise without a passed test is reported', () => {
  const names = Object.values(promises).map((start) => `${start}, and more`)
  assert.deepEqual(findUntestedPromises(names), [])
  const others = names.filter((name) => !name.includes('unlock key'))
  assert.match(findUntestedPromises(others).join('\n'), /^autolock: [^\n]*$/)
})
