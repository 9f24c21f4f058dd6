import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'

/** `npm run test:long -- --soak membership` runs it with 50 nodes for five minutes. */
test('the mesh recovers from joins, restarts and broken connections without leaks', (t) => {
  // A separate process, because `node:test` tracks every promise, which costs a third of the CPU.
  const program = join(import.meta.dirname, 'membership-stress.ts')
  const { stdout, stderr, status } = spawnSync(process.execPath, [program], { encoding: 'utf8' })
  for (const line of stdout.trim().split('\n')) t.diagnostic(line)
  assert.equal(status, 0, stderr)
})
