/**
 * Runs the tests: `bin/node test/run.ts [--ci [--rotation N] | --long [--seed N] | --soak NAME]
 * [--record-times] [PATH …]`. `runner/plan.ts` describes the tiers. Paths restrict the run to those
 * files or folders.
 * The last line of the output is `N passed, N failed, N skipped`.
 */
import { spawnSync } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, relative, resolve } from 'node:path'
import { parseArgs } from 'node:util'
import {
  ciPlan,
  defaultPlan,
  longPlan,
  root,
  rotationJobs,
  soakPlan,
  type TestLane,
} from './runner/plan.ts'
import { findUntestedPromises } from './runner/promises.ts'
import { runJob, type JobResult } from './runner/run-job.ts'
import { recordSeconds } from './runner/times.ts'

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    ci: { type: 'boolean', default: false },
    long: { type: 'boolean', default: false },
    rotation: { type: 'string' },
    'record-times': { type: 'boolean', default: false },
    soak: { type: 'string', multiple: true, default: [] },
    seed: { type: 'string', default: String(randomInt(1000, 1_000_000_000)) },
  },
})
const paths = positionals.map((path) => relative(root, resolve(path)))
const isLong = values.long || values.soak.length > 0
/** A developer's machine may lack root, Docker or io_uring. A machine that decides may not. */
const allowsSkips = !values.ci && !isLong

const isWholeCi = values.ci && !isLong && paths.length === 0
const rotation = chooseRotation()

function chooseRotation(): number | null {
  if (values.rotation !== undefined) {
    if (values.ci && /^\d{1,9}$/.test(values.rotation)) return Number(values.rotation)
    console.error('--rotation takes a whole number, and needs --ci')
    process.exit(2)
  }
  if (!isWholeCi) return null
  const git = spawnSync('git', ['rev-list', '--count', 'HEAD'], { cwd: root, encoding: 'utf8' })
  const commits = git.status === 0 ? Number(git.stdout) : 0
  // Without the history the count would never change, so the day takes its place.
  return commits > 1 ? commits : Math.floor(Date.now() / 86_400_000)
}

const isSelected = (file: string): boolean =>
  paths.length === 0 || paths.some((path) => file === path || file.startsWith(`${path}/`))

function plan(): readonly (readonly TestLane[])[] {
  if (values.soak.length > 0) return soakPlan(values.soak, values.seed)
  if (values.long) return longPlan(values.seed, isSelected)
  return values.ci || paths.length > 0 ? ciPlan(isSelected, rotation) : defaultPlan()
}

const results: JobResult[] = []
const leftOut: string[] = []

async function runLane({ jobs, concurrency }: TestLane): Promise<void> {
  const queue = jobs.values()
  const work = async (): Promise<void> => {
    for (const job of queue) {
      if (process.uptime() > (job.latestStartSeconds ?? Infinity)) {
        leftOut.push(job.name)
        continue
      }
      const result = await runJob(job)
      process.stdout.write(`\n# ${timing(result)}\n${result.output}`)
      results.push(result)
    }
  }
  await Promise.all(Array.from({ length: concurrency }, work))
}

/** The daemons of the scenarios then run the code that users install, which also starts sooner. */
async function useRelease(): Promise<void> {
  const { buildRelease } = await import('#tools/packaging/release.ts')
  const directory = mkdtempSync(join(tmpdir(), 'meshd-release-'))
  process.once('exit', () => rmSync(directory, { recursive: true, force: true }))
  await buildRelease({ directory })
  process.env['MESH_TEST_DAEMON'] = join(directory, 'bin/meshd')
}

function timing({ job, seconds, cpuSeconds }: JobResult): string {
  const over = seconds > job.budgetSeconds ? ` (over its budget of ${job.budgetSeconds} s)` : ''
  const figures = [seconds, cpuSeconds].map((figure) => figure.toFixed(1).padStart(6))
  return `${figures[0]} s ${figures[1]} CPU s  ${job.name}${over}`
}

// The exit handlers stop the test processes.
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => process.exit(1))

if (isLong) console.log(`seed ${values.seed}`)
if (rotation !== null) {
  console.log(
    `rotation ${rotation}: ${rotationJobs(rotation)
      .map(({ name }) => name)
      .join(', ')}`,
  )
}
const stages = plan()
const jobs = stages.flat().flatMap((lane) => lane.jobs)
const startsDaemons = jobs.some(({ name }) => /^test\/(?:e2e|integration|long)\//.test(name))
// Only a run of chosen files uses the sources, whose stack traces are easier to read.
if (allowsSkips ? paths.length === 0 : startsDaemons) await useRelease()
for (const lanes of stages) await Promise.all(lanes.map(runLane))

const slowest = results
  .toSorted((a, b) => b.seconds - a.seconds)
  .filter((result, rank) => rank < 10 || result.seconds > result.job.budgetSeconds)
const skipped = results.flatMap((result) => result.skipped)
const failed = results.flatMap((result) => result.failed)
const passed = results.flatMap((result) => result.passed)
if (isWholeCi) failed.push(...findUntestedPromises(passed))
const cpuSeconds = results.reduce((sum, result) => sum + result.cpuSeconds, 0)

if (values['record-times']) {
  const isRecorded = ({ job, failed }: JobResult): boolean =>
    failed.length === 0 && (isLong || /^test\/(?:e2e|integration)\//.test(job.name))
  const times = results
    .filter(isRecorded)
    .map(({ job, seconds }) => [job.name, Math.ceil(seconds)] as const)
  recordSeconds(Object.fromEntries(times))
}

console.log(`\nslowest files:\n${slowest.map(timing).join('\n')}`)
for (const skip of skipped) console.log(`${allowsSkips ? '' : 'must not be '}skipped: ${skip}`)
for (const name of leftOut)
  console.log(`left out of the rotation, because the run was slow: ${name}`)
// Repeated here because often only the end of a long log is kept.
for (const failure of failed) console.log(`failed: ${failure}`)
if (isLong && failed.length > 0) console.log(`repeat this run with --seed ${values.seed}`)
if (rotation !== null) console.log(`repeat this run with --ci --rotation ${rotation}`)
console.log(`${Math.round(process.uptime())} s, ${Math.round(cpuSeconds)} CPU s`)
console.log(`${passed.length} passed, ${failed.length} failed, ${skipped.length} skipped`)
process.exitCode =
  passed.length > 0 && failed.length === 0 && (allowsSkips || skipped.length === 0) ? 0 : 1
