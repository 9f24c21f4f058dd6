/**
 * Prepares the test process of a mutant: replaces one source file with the text on standard input, and
 * ends the process at the first failed test. File descriptor 3 gets that test's `FailedTest`.
 */
import { readFileSync, writeSync } from 'node:fs'
import { registerHooks } from 'node:module'
import { afterEach, beforeEach, type TestContext } from 'node:test'

/** The first test that a mutant has failed. */
export interface FailedTest {
  readonly name: string
  readonly durationMs: number
}

const source = readFileSync(0, 'utf8')
registerHooks({
  load(url, context, nextLoad) {
    const loaded = nextLoad(url, context)
    return url === process.env['MESH_MUTATED_URL'] ? { ...loaded, source } : loaded
  },
})

let startedMs = 0
beforeEach(() => {
  startedMs = performance.now()
})
afterEach((context) => {
  const { name, passed } = context as TestContext
  if (passed) return
  const failed: FailedTest = { name, durationMs: performance.now() - startedMs }
  writeSync(3, JSON.stringify(failed))
  process.exit(1)
})
