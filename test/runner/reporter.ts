import { readFileSync, writeFileSync } from 'node:fs'
import type { TestEvent } from 'node:test/reporters'

/** The outcome of one test. */
export interface TestResult {
  /** The outermost suite or test around it. In a batch, that is the path of its file. */
  readonly root: string
  readonly name: string
  /** `skipped` includes skipped suites and `todo` tests. */
  readonly outcome: 'passed' | 'failed' | 'skipped'
  /** The first line of the error, or the reason for the skip. It may be empty. */
  readonly reason: string
}

/** What a test process reports to the runner when all its tests have ended. */
export interface Summary {
  readonly tests: readonly TestResult[]
  /** Of the process and of the child processes that were waited for. */
  readonly cpuSeconds: number
  /** The duration of each outermost suite or test, by its name. */
  readonly rootSeconds: Readonly<Record<string, number>>
}

/** A test that timed out usually leaves handles open. Its hooks get this long to clean up. */
const exitAfterTimeoutMs = 30_000

/**
 * A `node:test` reporter that writes one `Summary` as JSON to the file `MESH_TEST_SUMMARY`, and prints
 * nothing. Node would open a destination in the background, while the first test counts descriptors.
 */
// oxlint-disable-next-line import/no-default-export -- `--test-reporter` loads the default export
export default async function* summarize(events: AsyncIterable<TestEvent>): AsyncIterable<string> {
  const tests: TestResult[] = []
  const rootSeconds: Record<string, number> = {}
  let root = ''
  for await (const event of events) {
    if (event.type === 'test:start' && event.data.nesting === 0) root = event.data.name
    if (event.type !== 'test:pass' && event.type !== 'test:fail') continue
    const { name, skip, todo, details, nesting } = event.data
    if (nesting === 0) rootSeconds[name] = details.duration_ms / 1000
    const reason = skip ?? todo ?? false
    if (reason !== false) {
      tests.push({ root, name, outcome: 'skipped', reason: reason === true ? '' : reason })
    } else if (event.type === 'test:pass') {
      if (details.type !== 'suite') tests.push({ root, name, outcome: 'passed', reason: '' })
    } else {
      const { error } = event.data.details
      const { failureType } = error as { readonly failureType?: string }
      if (failureType === 'subtestsFailed') continue
      tests.push({ root, name, outcome: 'failed', reason: error.message.split('\n', 1).join() })
      if (failureType !== 'testTimeoutFailure') continue
      setTimeout(() => process.exit(1), exitAfterTimeoutMs).unref()
    }
  }

  const summary: Summary = { tests, cpuSeconds: cpuSeconds(), rootSeconds }
  writeFileSync(process.env['MESH_TEST_SUMMARY'] ?? '', JSON.stringify(summary))
  yield ''
}

/** The sum of `utime`, `stime`, `cutime` and `cstime`, which count hundredths (proc_pid_stat(5)). */
function cpuSeconds(): number {
  const stat = readFileSync('/proc/self/stat', 'utf8')
  const fields = stat.slice(stat.lastIndexOf(') ') + 2).split(' ')
  return fields.slice(11, 15).reduce((sum, ticks) => sum + Number(ticks), 0) / 100
}
