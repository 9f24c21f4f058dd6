import assert from 'node:assert/strict'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, relative } from 'node:path'
import { test } from 'node:test'
import { root } from '#test/runner/plan.ts'
import { runJob } from '#test/runner/run-job.ts'

test('opens no file in the process of a test, whose descriptors the test may count', async () => {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'meshd-job-'))
  const path = join(folder.path, 'files.test.mjs')
  writeFileSync(
    path,
    `import assert from 'node:assert/strict'
     import { readdirSync, statSync } from 'node:fs'
     import { test } from 'node:test'
     import { setTimeout } from 'node:timers/promises'
     test('has only its output', async () => {
       await setTimeout(200)
       const isFile = (fd) => statSync('/proc/self/fd/' + fd, { throwIfNoEntry: false })?.isFile()
       assert.deepEqual(readdirSync('/proc/self/fd').filter(isFile), ['1', '2'])
     })`,
  )

  const { tests, output } = await runJob({
    name: 'files',
    files: [relative(root, path)],
    variant: '',
    env: {},
    budgetSeconds: 5,
    testTimeoutMs: 60_000,
    isLowPriority: false,
  })

  const outcomes = tests.map(({ name, outcome }) => [name, outcome])
  assert.deepEqual(outcomes, [['has only its output', 'passed']], output)
})
