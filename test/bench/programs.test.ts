import assert from 'node:assert/strict'
import { test } from 'node:test'
import { missingPrograms } from '#bench/ingress/programs.ts'

const allBut = (missing: string) => (program: string) => program !== missing

test('a benchmark runs without a missing peer and names its package', () => {
  assert.deepEqual(missingPrograms('ingress', allBut('caddy')), {
    canRun: true,
    notes: ['not compared with caddy; try: apt-get install caddy'],
  })
})

test('a missing load generator skips only the benchmarks that use it', () => {
  assert.deepEqual(missingPrograms('open-loop', allBut('h2load')), {
    canRun: false,
    notes: ['skipped, because it needs h2load; try: apt-get install nghttp2-client'],
  })
  assert.deepEqual(missingPrograms('ingress', allBut('h2load')), { canRun: true, notes: [] })
})
