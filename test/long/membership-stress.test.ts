import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'

/** `npm run test:long -- --soak membership` makes it fifty nodes and five minutes. */
test('nodes that join, restart and lose connections are whole again, and leak nothing', (t) => {
  // Here `node:test` would follow every promise, for a third of the processor that the nodes need.
  const program = join(import.meta.dirname, 'membership-stress.ts')
  const { stdout, stderr, status } = spawnSync(process.execPath, [program], { encoding: 'utf8' })
  for (const line of stdout.trim().split('\n')) t.diagnostic(line)
  assert.equal(status, 0, stderr)
})
