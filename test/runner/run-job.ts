import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, existsSync, mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs'
import { constants, setPriority, tmpdir } from 'node:os'
import { join } from 'node:path'
import { needsHost, root, type Job } from './plan.ts'
import { basicPath } from './programs.ts'
import type { Summary, TestResult } from './reporter.ts'
import { setSessionPriority } from './session-priority.ts'

export interface JobResult extends Summary {
  readonly job: Job
  readonly tests: readonly (TestResult & { readonly file: string })[]
  readonly seconds: number
  /** Standard output and standard error. */
  readonly output: string
}

/** The summary of a process that has ended without a report. */
const emptySummary: Summary = { tests: [], cpuSeconds: 0, rootSeconds: {} }

/** A file may take as long as this many of its slowest possible tests. */
const maxTestTimeouts = 4

/**
 * With root, each job gets a network namespace of its own: its ports, bridges and firewall rules
 * then touch neither other jobs nor the machine.
 */
const inNamespace = ['unshare', '--net', 'sh', '-c', 'ip link set lo up && exec "$@"', 'sh']
const prefix = spawnSync('env', [...inNamespace, 'true']).status === 0 ? inNamespace : []

const running = new Set<number>()
process.once('exit', () => running.forEach(killGroup))

/** Runs the files of `job` in one process. A crash, a hang or a file without tests is a failure. */
export async function runJob(job: Job): Promise<JobResult> {
  const dir = mkdtempSync(join(tmpdir(), 'meshd-test-'))
  const outputPath = join(dir, 'output')
  const summaryPath = join(dir, 'summary')
  const startedMs = performance.now()
  try {
    const exit = await runProcess(job, outputPath, summaryPath)
    const seconds = (performance.now() - startedMs) / 1000
    const output = readFileSync(outputPath, 'utf8')
    const text = existsSync(summaryPath) ? readFileSync(summaryPath, 'utf8') : ''
    const { tests, ...times } = text === '' ? emptySummary : (JSON.parse(text) as Summary)
    const [first = ''] = job.files
    const results = tests.map((test) => ({
      ...test,
      file: job.files.length > 1 ? test.root : first,
    }))
    const fail = (file: string, reason: string): void =>
      void results.push({ file, root: file, name: 'its process', outcome: 'failed', reason })
    const hasFailed = tests.some(({ outcome }) => outcome === 'failed')
    for (const file of job.files) {
      if (exit !== 0 && !hasFailed) fail(file, `ended with ${exit}`)
      else if (!results.some((result) => result.file === file)) fail(file, 'ran no test')
    }
    return { job, seconds, ...times, output, tests: results }
  } finally {
    rmSync(dir, { recursive: true })
  }
}

/** Resolves with the exit code, or with the name of the signal that ended the process. */
async function runProcess(
  job: Job,
  outputPath: string,
  summaryPath: string,
): Promise<number | string> {
  const paths = job.files.map((file) => join(root, file))
  const args = [
    ...(job.files.some(needsHost) ? [] : ['env', `PATH=${basicPath()}`]),
    ...[process.execPath, '--disable-warning=ExperimentalWarning'],
    `--test-timeout=${job.testTimeoutMs}`,
    ...['--test-reporter=spec', '--test-reporter-destination=stdout'],
    `--test-reporter=${join(import.meta.dirname, 'reporter.ts')}`,
    '--test-reporter-destination=stdout',
    ...(paths.length === 1 ? paths : [join(import.meta.dirname, 'batch.ts'), ...paths]),
  ]
  const output = openSync(outputPath, 'a')
  const child = spawn('env', [...prefix, ...args], {
    cwd: root,
    env: { ...process.env, ...job.env, MESH_TEST_SUMMARY: summaryPath },
    detached: true,
    stdio: ['ignore', output, output],
  })
  closeSync(output)
  await once(child, 'spawn')
  const pid = child.pid as number
  running.add(pid)
  if (job.isLowPriority) lowerPriority(pid)
  const timer = setTimeout(() => killGroup(pid), maxTestTimeouts * job.testTimeoutMs)
  const [code, signal] = (await once(child, 'exit')) as [number | null, string]
  clearTimeout(timer)
  running.delete(pid)
  return code ?? signal
}

function lowerPriority(pid: number): void {
  setPriority(pid, constants.priority.PRIORITY_BELOW_NORMAL)
  setSessionPriority(pid, constants.priority.PRIORITY_BELOW_NORMAL)
}

function killGroup(pid: number): void {
  try {
    process.kill(-pid, 'SIGKILL')
  } catch {
    // The group has ended already.
  }
}
