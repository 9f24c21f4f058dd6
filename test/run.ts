/**
 * Runs the tests: `bin/node test/run.ts [--ci | --long] [--seed N] [--soak NAME] [PATH …]`.
 * `runner/plan.ts` describes the tiers. Paths restrict the run to those files or folders.
 * The last line of the output is `N passed, N failed, N skipped`.
 */
import { randomInt } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, relative, resolve } from 'node:path'
import { parseArgs } from 'node:util'
import { ciPlan, defaultPlan, longPlan, root, soakPlan, type TestLane } from './runner/plan.ts'
import { runJob, type JobResult } from './runner/run-job.ts'

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    ci: { type: 'boolean', default: false },
    long: { type: 'boolean', default: false },
    soak: { type: 'string', multiple: true, default: [] },
    seed: { type: 'string', default: String(randomInt(1000, 1_000_000_000)) },
  },
})
const paths = positionals.map((path) => relative(root, resolve(path)))
const isLong = values.long || values.soak.length > 0
/** A developer's machine may lack root, Docker or io_uring. A machine that decides may not. */
const allowsSkips = !values.ci && !isLong

const isSelected = (file: string): boolean =>
  paths.length === 0 || paths.some((path) => file === path || file.startsWith(`${path}/`))

function plan(): readonly (readonly TestLane[])[] {
  if (values.soak.length > 0) return soakPlan(values.soak, values.seed)
  if (values.long) return longPlan(values.seed, isSelected)
  return values.ci || paths.length > 0 ? ciPlan(isSelected) : defaultPlan()
}

const results: JobResult[] = []

async function runLane({ jobs, concurrency }: TestLane): Promise<void> {
  const queue = jobs.values()
  const work = async (): Promise<void> => {
    for (const job of queue) {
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
const stages = plan()
const jobs = stages.flat().flatMap((lane) => lane.jobs)
if (values.ci && jobs.some(({ name }) => name.startsWith('test/e2e/'))) await useRelease()
for (const lanes of stages) await Promise.all(lanes.map(runLane))

const slowest = results
  .toSorted((a, b) => b.seconds - a.seconds)
  .filter((result, rank) => rank < 10 || result.seconds > result.job.budgetSeconds)
const skipped = results.flatMap((result) => result.skipped)
const failed = results.flatMap((result) => result.failed)
const passed = results.reduce((sum, result) => sum + result.passed, 0)
const cpuSeconds = results.reduce((sum, result) => sum + result.cpuSeconds, 0)

console.log(`\nslowest files:\n${slowest.map(timing).join('\n')}`)
for (const skip of skipped) console.log(`${allowsSkips ? '' : 'must not be '}skipped: ${skip}`)
// Repeated here because often only the end of a long log is kept.
for (const failure of failed) console.log(`failed: ${failure}`)
if (isLong && failed.length > 0) console.log(`repeat this run with --seed ${values.seed}`)
console.log(`${Math.round(process.uptime())} s, ${Math.round(cpuSeconds)} CPU s`)
console.log(`${passed} passed, ${failed.length} failed, ${skipped.length} skipped`)
process.exitCode =
  passed > 0 && failed.length === 0 && (allowsSkips || skipped.length === 0) ? 0 : 1
