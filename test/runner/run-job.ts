import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, existsSync, mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs'
import { constants, setPriority, tmpdir } from 'node:os'
import { join } from 'node:path'
import { root, type Job } from './plan.ts'
import type { Summary } from './reporter.ts'
import { setSessionPriority } from './session-priority.ts'

export interface JobResult extends Readonly<Summary> {
  readonly job: Job
  readonly seconds: number
  /** Standard output and standard error. */
  readonly output: string
}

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
    const empty = { passed: [], failed: [], skipped: [], cpuSeconds: 0 }
    const { failed, skipped, ...counts }: Summary =
      text === '' ? empty : (JSON.parse(text) as Summary)
    if (failed.length === 0 && exit !== 0) failed.push(`ended with ${exit}\n${output.slice(-2000)}`)
    if (counts.passed.length + failed.length + skipped.length === 0) failed.push('defines no test')
    const named = (line: string): string => `${job.name}: ${line}`
    return {
      job,
      seconds,
      output,
      ...counts,
      failed: failed.map(named),
      skipped: skipped.map(named),
    }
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
    ...[process.execPath, '--disable-warning=ExperimentalWarning'],
    `--test-timeout=${job.testTimeoutMs}`,
    ...['--test-reporter=spec', '--test-reporter-destination=stdout'],
    `--test-reporter=${join(import.meta.dirname, 'reporter.ts')}`,
    `--test-reporter-destination=${summaryPath}`,
    ...(paths.length === 1 ? paths : [join(import.meta.dirname, 'batch.ts'), ...paths]),
  ]
  const output = openSync(outputPath, 'a')
  const child = spawn('env', [...prefix, ...args], {
    cwd: root,
    env: { ...process.env, ...job.env },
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
