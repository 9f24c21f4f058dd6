import { readFileSync } from 'node:fs'
import type { TestEvent } from 'node:test/reporters'
import { inspect } from 'node:util'

/** What a test process reports to the runner when all its tests have ended. */
export interface Summary {
  /** Test names. */
  readonly passed: string[]
  /** Test names with their errors. */
  readonly failed: string[]
  /** Test names with the reasons. Includes skipped suites and `todo` tests. */
  readonly skipped: string[]
  /** Of the process and of the child processes that were waited for. */
  cpuSeconds: number
}

/** A test that timed out usually leaves handles open. Its hooks get this long to clean up. */
const exitAfterTimeoutMs = 30_000
const maxErrorLength = 2000

/** A `node:test` reporter that emits one `Summary` as JSON. */
// oxlint-disable-next-line import/no-default-export -- `--test-reporter` loads the default export
export default async function* summarize(events: AsyncIterable<TestEvent>): AsyncIterable<string> {
  const summary: Summary = { passed: [], failed: [], skipped: [], cpuSeconds: 0 }
  for await (const event of events) {
    if (event.type !== 'test:pass' && event.type !== 'test:fail') continue
    const { name, skip, todo, details } = event.data
    const reason = skip ?? todo ?? false
    if (reason !== false) summary.skipped.push(reason === true ? name : `${name} (${reason})`)
    else if (event.type === 'test:pass') {
      if (details.type !== 'suite') summary.passed.push(name)
    } else {
      const { error } = event.data.details
      const { failureType } = error as { readonly failureType?: string }
      if (failureType === 'subtestsFailed') continue
      summary.failed.push(`${name}\n${inspect(error.cause ?? error).slice(0, maxErrorLength)}`)
      if (failureType !== 'testTimeoutFailure') continue
      setTimeout(() => process.exit(1), exitAfterTimeoutMs).unref()
    }
  }
  yield JSON.stringify({ ...summary, cpuSeconds: cpuSeconds() })
}

/** The sum of `utime`, `stime`, `cutime` and `cstime`, which count hundredths (proc_pid_stat(5)). */
function cpuSeconds(): number {
  const stat = readFileSync('/proc/self/stat', 'utf8')
  const fields = stat.slice(stat.lastIndexOf(') ') + 2).split(' ')
  return fields.slice(11, 15).reduce((sum, ticks) => sum + Number(ticks), 0) / 100
}
