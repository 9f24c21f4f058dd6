/**
 * Runs the test files that the arguments name in this one process, which then loads and optimizes
 * the code under test only once. Each file becomes a suite, so that its top-level hooks apply only
 * to its own tests. That needs a synchronous `require`: such a file cannot use top-level `await`.
 */
import { createRequire } from 'node:module'
import { relative } from 'node:path'
import { describe } from 'node:test'

const require = createRequire(import.meta.url)

for (const file of process.argv.slice(2)) {
  describe(relative(process.cwd(), file), () => void require(file))
}
