/**
 * Runs the tests: `bin/node test/run.ts [--e2e | --unit] [file …]`. Two files at a time: unit tests
 * first, then clusters that mostly wait. What only computes has what these leave of the machine; what
 * measures the machine, or fills it, runs alone in the end. What is about the ingress runs on both of
 * its loops. The last line of the output counts: `N passed, N failed, N skipped`.
 */
import { globSync } from 'node:fs'
import { basename, join, relative } from 'node:path'
import { run } from 'node:test'
import { spec } from 'node:test/reporters'
import { inspect } from 'node:util'
import { chooseEngine, type Engine } from '../src/ingress/loop/engine.ts'
import { runOnLeftovers } from './support/leftover-run.ts'

const root = join(import.meta.dirname, '..')
const words = process.argv.slice(2)

/**
 * End-to-end tests that count on the machine (deadlines of seconds, load, memory), and those that
 * fill it with several stories at a time.
 */
const alone = new Set([
  'drain',
  'engines',
  'failure',
  'ingress-load',
  'linearizable',
  'many-services',
  'membership-stress',
  'ring-soak',
  'starvation',
  'swarm',
])
/** They take longest, so they begin first: no lane then ends long after the other one. */
const longest = ['membership', 'processes', 'recovery', 'authority', 'roles']

/** Clusters whose clients meet all that the ingress does, in little time. */
const served = new Set(['http', 'ingress-load', 'ingress-view'])

/** All that is written over the loop, but not the loops themselves. */
const isOverLoop = (file: string): boolean =>
  laneOf(file) === 'unit'
    ? file.includes('test/src/ingress/') && !file.includes('test/src/ingress/loop/')
    : served.has(basename(file, '.test.ts'))

type Lane = 'unit' | 'computed' | 'together' | 'alone'

function laneOf(file: string): Lane {
  if (/test\/(sim|fuzz)\//.test(file)) return 'computed'
  if (!file.includes('test/e2e/')) return 'unit'
  return alone.has(basename(file, '.test.ts')) ? 'alone' : 'together'
}

function isWanted(file: string): boolean {
  const isEndToEnd = file.includes('test/e2e/')
  if (words.includes('--e2e')) return isEndToEnd
  return !words.includes('--unit') || !isEndToEnd
}

/** 0 for the first of `longest`, and so on; the others come after them. */
function rank(file: string): number {
  const at = longest.indexOf(basename(file, '.test.ts'))
  return at < 0 ? longest.length : at
}

function select(): string[] {
  const named = words.filter((word) => !word.startsWith('--'))
  const all = globSync('test/**/*.test.ts', { cwd: root }).toSorted()
  return (named.length > 0 ? named : all)
    .map((file) => (file.startsWith('/') ? file : join(root, file)))
    .filter(isWanted)
    .toSorted((a, b) => rank(a) - rank(b))
}

const count = { passed: 0, failed: 0, skipped: 0 }
/** What is still to be done, and says so in its test. */
const known: string[] = []
/** Told once more in the end: of a long output, often only that is kept. */
const failures: string[] = []
const seconds = new Map<string, number>()

async function runFiles(files: string[], concurrency: number, loop: Engine): Promise<void> {
  if (files.length === 0) return
  const stream = run({
    files,
    concurrency,
    timeout: 1_200_000,
    cwd: root,
    env: { ...process.env, MESHD_INGRESS_ENGINE: loop },
    execArgv: ['--disable-warning=ExperimentalWarning'],
  })
  stream.on('test:pass', (event) => {
    if (event.details.type === 'suite') return
    if (event.skip !== undefined) count.skipped++
    else count.passed++
  })
  stream.on('test:fail', (event) => {
    if (event.todo !== undefined) return void known.push(event.name)
    const { type, error } = event.details
    if (type !== 'suite') count.failed++
    failures.push(`${event.name} (${loop})\n${inspect(error.cause ?? error).slice(0, 2000)}`)
  })
  stream.on('test:summary', ({ file, duration_ms: durationMs }) => {
    if (file === undefined) return
    const name = relative(root, file)
    seconds.set(name, (seconds.get(name) ?? 0) + durationMs / 1000)
  })
  for await (const text of stream.compose(spec())) process.stdout.write(text as string)
}

const files = select()
const inLane = (lane: Lane): string[] => files.filter((file) => laneOf(file) === lane)
/** What a node takes by itself. */
const usual = chooseEngine('auto').engine

async function runLane(lane: Lane): Promise<void> {
  const atOnce = lane === 'alone' ? 1 : 2
  await runFiles(inLane(lane), atOnce, usual)
  if (usual === 'ring') await runFiles(inLane(lane).filter(isOverLoop), atOnce, 'net')
}

// What runs beside us has a session of its own, and ends when we exit.
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => process.exit(1))

const [computed] = await Promise.all([
  runOnLeftovers(inLane('computed'), root),
  runLane('unit').then(() => runLane('together')),
])
await runLane('alone')
count.passed += computed.passed
count.failed += computed.failed
count.skipped += computed.skipped

const slowest = [...seconds].toSorted(([, a], [, b]) => b - a).slice(0, 15)
for (const [file, took] of slowest) console.log(`${took.toFixed(1).padStart(7)} s  ${file}`)
for (const failure of failures) console.log(`failed: ${failure}`)
for (const name of known) console.log(`still to be done: ${name}`)
console.log(`${count.passed} passed, ${count.failed} failed, ${count.skipped} skipped`)
process.exit(count.failed > 0 || count.passed === 0 ? 1 : 0)
