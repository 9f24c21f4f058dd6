// The text that the runner prints.
import { dirname } from 'node:path'
import { needsHost, type Job } from './plan.ts'
import type { TestResult } from './reporter.ts'
import type { JobResult } from './run-job.ts'

/** Returns `N passed, N failed, N skipped`. */
export function formatCounts(tests: readonly TestResult[]): string {
  const count = (wanted: string): string =>
    `${tests.filter(({ outcome }) => outcome === wanted).length} ${wanted}`
  return ['passed', 'failed', 'skipped'].map(count).join(', ')
}

/** Returns the time and the CPU time of a job, followed by its name. */
export function formatTiming({ job, seconds, cpuSeconds }: JobResult): string {
  const over = seconds > job.budgetSeconds ? ` (over its budget of ${job.budgetSeconds} s)` : ''
  const figures = [seconds, cpuSeconds].map((figure) => figure.toFixed(1).padStart(6))
  return `${figures[0]} s ${figures[1]} CPU s  ${job.name}${over}`
}

/** Returns the output of a job without the lines about passed tests. It has each error in full. */
export function formatFailure({ job, output }: JobResult): string {
  const lines = output.split('\n').filter((line) => !/^ *[✔▶] /.test(line))
  return `\n# ${job.name} failed\n${lines.join('\n')}`
}

/** Returns the command that runs the failed files of these jobs again, with the runner's `flags`. */
export function formatRepeatCommand(
  results: readonly Pick<JobResult, 'tests'>[],
  flags: readonly string[],
): string {
  const failed = results.flatMap(({ tests }) => tests).filter(({ outcome }) => outcome === 'failed')
  const files = new Set(failed.map(({ file }) => file))
  return ['npm test --', ...flags, ...files].join(' ')
}

/** The line of progress that counts a file: its folder, at most three levels below `test`, or a slow job. */
const lineOf = (job: Job, file: string): string =>
  needsHost(file) ? job.name : dirname(file).split('/', 4).join('/')

/** Reports each folder of tests once all its jobs have ended. */
export class FolderProgress {
  readonly #lines = new Map<string, { readonly jobs: Set<Job>; readonly tests: TestResult[] }>()

  constructor(jobs: readonly Job[]) {
    for (const job of jobs) {
      for (const name of job.files.map((file) => lineOf(job, file))) {
        const line = this.#lines.get(name) ?? { jobs: new Set(), tests: [] }
        line.jobs.add(job)
        this.#lines.set(name, line)
      }
    }
  }

  /** Returns the lines of the folders that this job completes. */
  add({ job, tests }: Pick<JobResult, 'job' | 'tests'>): string[] {
    const completed: string[] = []
    for (const [name, line] of this.#lines) {
      if (!line.jobs.delete(job)) continue
      line.tests.push(...tests.filter(({ file }) => lineOf(job, file) === name))
      if (line.jobs.size > 0) continue
      const hasFailed = line.tests.some(({ outcome }) => outcome === 'failed')
      completed.push(`${hasFailed ? 'FAIL' : 'ok  '} ${name}: ${formatCounts(line.tests)}`)
    }
    return completed
  }
}
