/**
 * Runs the test files that the arguments name in this one process, which then loads and optimizes
 * the code under test only once. Each file becomes a suite, so that its top-level hooks apply only
 * to its own tests. That needs a synchronous `require`: such a file cannot use top-level `await`.
 */
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { relative } from 'node:path'
import { after, describe } from 'node:test'

const require = createRequire(import.meta.url)

const originalEnv = { ...process.env }

/**
 * Restores the environment after a file, and fails the file if it left a change. Otherwise a later file
 * would fail in its place, and only if both happen to share a process.
 */
function restoreEnvironment(): void {
  const names = Object.keys({ ...originalEnv, ...process.env })
  const changed = names.filter((name) => process.env[name] !== originalEnv[name])

  for (const name of changed) delete process.env[name]
  Object.assign(process.env, originalEnv)
  assert.deepEqual(changed, [], `the file did not restore ${changed.join(', ')}`)
}

for (const file of process.argv.slice(2)) {
  describe(relative(process.cwd(), file), () => {
    require(file)
    after(restoreEnvironment)
  })
}
