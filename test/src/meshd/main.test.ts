import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { runProgram } from '#test/support/daemon.ts'

const main = join(import.meta.dirname, '../../../src/meshd/main.ts')

test('a node refuses to start without node:ffi, and says why', async () => {
  const args = ['--no-experimental-ffi', main, 'up', '--data-dir', '/dev/null/never-opened']
  const { code, stderr } = await runProgram(process.execPath, args)
  assert.equal(code, 1)
  assert.match(stderr, /cannot run a node on this system\n.*needs node:ffi.*\n.*use Linux/)
})
