import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'

test('a connection may end in every way at every moment, and the process lives', () => {
  const program = join(import.meta.dirname, 'every-ending.ts')
  const words = ['--disable-warning=ExperimentalWarning', program]
  const ended = spawnSync(process.execPath, words, { encoding: 'utf8', timeout: 120_000 })
  assert.equal(ended.signal, null, ended.stderr)
  assert.equal(ended.status, 0, ended.stderr)
  // A few are reset before anybody is told of them.
  assert.ok(Number.parseInt(ended.stdout, 10) > 300, ended.stdout)
})
