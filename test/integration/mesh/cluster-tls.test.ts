import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'

test('closing a connection in any way at any stage does not crash the process', () => {
  const program = join(import.meta.dirname, 'close-at-every-stage.ts')
  const args = ['--disable-warning=ExperimentalWarning', program]
  const result = spawnSync(process.execPath, args, { encoding: 'utf8', timeout: 120_000 })
  assert.equal(result.signal, null, result.stderr)
  assert.equal(result.status, 0, result.stderr)
  // A few connections are reset before the dial returns, and are not counted.
  assert.ok(Number.parseInt(result.stdout, 10) > 300, result.stdout)
})
