/**
 * Runs the tests: `bin/node test/run.ts [--changed [--base COMMIT] | --ci | --long [--seed N] | --soak NAME]
 * [--shard I/N] [--verbose] [--record-times] [--record-passed FILE] [PATH …]`. `runner/plan.ts` describes the tiers. Paths
 * restrict the run to those files or folders. `docs/dev/soak.md` has the further flags of `--soak cluster`.
 *
 * It prints a line for each folder, and a failure in full as soon as its job ends. Last come the failed
 * tests, the command that repeats their files, and `N passed, N failed, N skipped`.
 * With `--verbose`, and in the long tier, whose tests print their figures, it prints all output.
 */
import { randomInt } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, relative, resolve } from 'node:path'
import { parseArgs } from 'node:util'
import { listChangedFiles, selectTests } from './runner/changed.ts'
import {
  allFiles,
  ciPlan,
  defaultFiles,
  defaultPlan,
  jobsOfPlan,
  longPlan,
  needsHost,
  root,
  soakPlan,
  type TestLane,
} from './runner/plan.ts'
import { findUntestedPromises, longPromises, promises } from './runner/promises.ts'
import {
  formatCounts,
  formatFailure,
  formatRepeatCommand,
  formatTiming,
  FolderProgress,
} from './runner/report.ts'
import { runJob, type JobResult } from './runner/run-job.ts'
import { jobsOfShard, parseShard } from './runner/shard.ts'
import { recordSeconds } from './runner/times.ts'

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    changed: { type: 'boolean', default: false },
    base: { type: 'string' },
    ci: { type: 'boolean', default: false },
    long: { type: 'boolean', default: false },
    'record-times': { type: 'boolean', default: false },
    'record-passed': { type: 'string' },
    shard: { type: 'string', default: '1/1' },
    verbose: { type: 'boolean', default: false },
    soak: { type: 'string', multiple: true, default: [] },
    minutes: { type: 'string' },
    round: { type: 'string' },
    memory: { type: 'boolean', default: false },
    output: { type: 'string' },
    seed: { type: 'string', default: String(randomInt(1000, 1_000_000_000)) },
  },
})
const paths = positionals.map((path) => relative(root, resolve(path)))
const isLong = values.long || values.soak.length > 0
/** A developer's machine may lack root, Docker or io_uring. A machine that decides may not. */
const allowsSkips = !values.ci && !isLong

const isVerbose = values.verbose || isLong
const shard = parseShard(values.shard) ?? exitWithUsage('--shard takes I/N, such as 1/4')

const isWholeTier =
  !allowsSkips && values.soak.length === 0 && paths.length === 0 && shard.count === 1

function exitWithUsage(message: string): never {
  console.error(message)
  process.exit(2)
}

if (values.base !== undefined && !values.changed) exitWithUsage('--base needs --changed')
if (values.changed && (values.ci || isLong || paths.length > 0)) {
  exitWithUsage(
    '--changed selects among the files of `npm test`, so it takes no other tier and no path',
  )
}

// A soak and a plain `npm test` run some files at other sizes than those that have times.
const hasRecordedSizes = values.soak.length === 0 && (values.ci || values.long || paths.length > 0)
if (values['record-times'] && !hasRecordedSizes) {
  exitWithUsage('--record-times needs --ci, --long or paths, and does not work with --soak')
}

const isSelected = (file: string): boolean =>
  paths.length === 0 || paths.some((path) => file === path || file.startsWith(`${path}/`))

/** Passes the flags of `npm run soak` to its test. Without `--minutes`, a chosen round runs once. */
function clusterSoakSettings(): Record<string, string> {
  if (!values.soak.includes('cluster')) return {}
  const { round, memory, minutes = round && '0' } = values
  if (![minutes, round].every((text) => text === undefined || /^\d+$/.test(text))) {
    exitWithUsage('--minutes and --round take whole numbers')
  }
  const output = resolve(values.output ?? mkdtempSync(join(tmpdir(), 'meshd-soak-')))
  console.log(`timeline: ${join(output, 'timeline.log')}`)
  return {
    MESH_SOAK_OUTPUT: output,
    MESH_SOAK_MEMORY: String(memory),
    ...(minutes && { MESH_SOAK_MINUTES: minutes }),
    ...(round && { MESH_SOAK_ROUND: round }),
  }
}

/** Returns the test files of `--changed`, and prints what they leave out. Exits if nothing has changed. */
function selectChangedTests(base = 'HEAD'): readonly string[] {
  let changed: string[]
  try {
    changed = listChangedFiles(root, base)
  } catch {
    exitWithUsage(`no test ran: git could not list the changes since ${base}`)
  }
  if (changed.length === 0) {
    exitWithUsage(
      `no test ran: nothing has changed since ${base}; name an earlier commit with --base`,
    )
  }

  const { tests, untested } = selectTests(root, defaultFiles, changed)
  console.log(
    `changed files: ${changed.length}; test files: ${tests.length} of ${defaultFiles.length}`,
  )
  for (const file of untested) console.log(`no test of \`npm test\` uses ${file}`)
  return tests
}

function plan(): readonly (readonly TestLane[])[] {
  if (values.soak.length > 0) return soakPlan(values.soak, values.seed, clusterSoakSettings())
  if (values.long) return longPlan(values.seed, isSelected)
  if (values.changed) return defaultPlan(selectChangedTests(values.base))
  return values.ci || paths.length > 0 ? ciPlan(isSelected) : defaultPlan()
}

const stages = plan()
const jobs = jobsOfShard(jobsOfPlan(stages), shard)
const unstarted = new Set(jobs)
const progress = new FolderProgress([...jobs])
const results: JobResult[] = []

const hasFailed = ({ tests }: JobResult): boolean =>
  tests.some(({ outcome }) => outcome === 'failed')

/** Prints how to repeat the failures of these jobs. */
function printRepeatHint(failed: readonly JobResult[]): void {
  const seed = `--seed ${values.seed}`
  if (values.soak.length > 0) return console.log(`repeat this run with ${seed}`)

  const flags = [...(values.ci ? ['--ci'] : []), ...(values.long ? ['--long', seed] : [])]
  console.log(`repeat with: ${formatRepeatCommand(failed, flags)}`)
}

async function runLane(lane: TestLane): Promise<void> {
  const work = async (): Promise<void> => {
    for (const job of lane.jobs) {
      if (!unstarted.delete(job)) continue
      // A person waits for chosen files, so they must not yield to other programs.
      const result = await runJob(paths.length > 0 ? { ...job, isLowPriority: false } : job)
      if (isVerbose) console.log(`\n# ${formatTiming(result)}\n${result.output}`)
      else if (hasFailed(result)) console.log(formatFailure(result))
      if (hasFailed(result)) printRepeatHint([result])
      for (const line of progress.add({ job, tests: result.tests })) console.log(line)
      results.push(result)
    }
  }
  await Promise.all(Array.from({ length: lane.concurrency }, work))
}

/** The daemons of the scenarios then run the code that users install, which also starts sooner. */
async function useRelease(): Promise<void> {
  const { buildRelease } = await import('#tools/packaging/release.ts')
  const directory = mkdtempSync(join(tmpdir(), 'meshd-release-'))
  process.once('exit', () => rmSync(directory, { recursive: true, force: true }))
  await buildRelease({ directory })
  process.env['MESH_TEST_DAEMON'] = join(directory, 'bin/meshd')
}

// The exit handlers stop the test processes.
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => process.exit(1))

if (isLong) console.log(`seed ${values.seed}`)
const startsDaemons = [...jobs].some(({ name }) => needsHost(name))
const hasChosenFiles = paths.length > 0 || values.changed
// Only a run of chosen files uses the sources, whose stack traces are easier to read.
if (allowsSkips ? !hasChosenFiles : startsDaemons) await useRelease()
for (const lanes of stages) await Promise.all(lanes.map(runLane))

if (values['record-times']) {
  const passedJobs = results.filter((result) => !hasFailed(result))
  recordSeconds(passedJobs, allFiles)
}

const tests = results.flatMap(({ job, tests }) =>
  tests.map((test) => ({ ...test, file: test.file + job.variant })),
)
const passed = tests.filter(({ outcome }) => outcome === 'passed').map(({ name }) => name)
if (values['record-passed']) writeFileSync(values['record-passed'], JSON.stringify(passed))
if (isWholeTier) {
  const file = 'test/runner/promises.ts'
  for (const name of findUntestedPromises(passed, isLong ? longPromises : promises)) {
    tests.push({ file, root: file, name, outcome: 'failed', reason: '' })
  }
}

if (isVerbose || values.ci) {
  const slowest = results.toSorted((a, b) => b.seconds - a.seconds)
  const named = slowest.filter(({ job, seconds }, rank) => rank < 10 || seconds > job.budgetSeconds)
  console.log(`\nslowest files:\n${named.map(formatTiming).join('\n')}`)
}
console.log()
for (const { file, name, outcome, reason } of tests) {
  if (outcome === 'passed') continue
  const label = outcome === 'skipped' && !allowsSkips ? 'must not be skipped' : outcome
  console.log(`${label}: ${file}: ${name}${reason === '' ? '' : ` (${reason})`}`)
}

const outcomes = new Set(tests.map(({ outcome }) => outcome))
const cpuSeconds = results.reduce((sum, result) => sum + result.cpuSeconds, 0)
if (results.some(hasFailed)) printRepeatHint(results)
console.log(`${Math.round(process.uptime())} s, ${Math.round(cpuSeconds)} CPU s`)
console.log(formatCounts(tests))
const isGreen =
  outcomes.has('passed') && !outcomes.has('failed') && (allowsSkips || !outcomes.has('skipped'))
process.exitCode = isGreen ? 0 : 1
