/**
 * Runs mutation tests: `bin/node test/mutation/run.ts FOLDER [--seed N] [AREA …]`. FOLDER has Stryker's
 * instrumenter, and gets the list of killed mutants, which later runs skip. See `docs/dev/contributing.md`.
 */
import { spawnSync } from 'node:child_process'
import { hash } from 'node:crypto'
import { appendFileSync, globSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { parseArgs } from 'node:util'
import { root } from '../runner/plan.ts'
import { areas, type MutationArea } from './areas.ts'
import type { FailedTest } from './preload.ts'

/** One change of a source file, as Stryker describes it. Lines and columns count from 0. */
interface StrykerMutant {
  readonly id: string
  readonly status?: 'Ignored'
  readonly replacement: string
  readonly location: Record<'start' | 'end', { readonly line: number; readonly column: number }>
}

interface StrykerModule {
  readonly Instrumenter: new (logger: object) => {
    instrument(
      files: object[],
      options: object,
    ): Promise<{ files: [{ content: string }]; mutants: StrykerMutant[] }>
  }
}

interface Mutant {
  readonly file: string
  /** The file's text with all its mutants, each behind a switch. */
  readonly source: string
  /** The value of the switch that turns this mutant on. */
  readonly id: string
  /** A hash of the change, which stays the same when other lines of the file change. */
  readonly key: string
  readonly description: string
}

interface MutantVerdict {
  /** `unclear` means that a busy machine could have caused the failure. */
  readonly outcome: 'killed' | 'survived' | 'unclear'
  readonly reason: string
}

/** The CPU time after which a mutant counts as an endless loop. Unlike elapsed time, it ignores load. */
const maxCpuSeconds = 20
const maxElapsedMs = 90_000
/** The longest failed test that counts as a kill. A slower test may have run into a timeout. */
const maxFailureMs = 4000

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { seed: { type: 'string', default: '1' } },
})
const [folder, ...chosen] = positionals
if (folder === undefined || chosen.some((name) => !(name in areas))) {
  console.error(`usage: run.ts FOLDER [--seed N] [${Object.keys(areas).join(' | ')} …]`)
  process.exit(2)
}

const killedPath = resolve(folder, 'killed.txt')
const killedEarlier = readFileSync(killedPath, { encoding: 'utf8', flag: 'a+' })
const { Instrumenter } = createRequire(killedPath)('@stryker-mutator/instrumenter') as StrykerModule
const instrumenter = new Instrumenter({ debug() {}, info() {}, isDebugEnabled: () => false })

function findFiles(pattern: string): string[] {
  const files = globSync(pattern, { cwd: root }).toSorted()
  if (files.length === 0) throw new Error(`no file matches ${pattern}; update areas.ts`)
  return files
}

const shorten = (code: string): string => code.replaceAll(/\s+/g, ' ').slice(0, 100)

/** Lists the mutants of a file. Strings stay as they are, because most are messages or checked by types. */
async function mutantsOf(file: string): Promise<Mutant[]> {
  const content = readFileSync(join(root, file), 'utf8')
  const lines = content.split('\n')
  const { files, mutants } = await instrumenter.instrument(
    [{ name: file, content, mutate: true }],
    { plugins: null, ignorers: [], excludedMutations: ['StringLiteral'] },
  )

  const occurrences = new Map<string, number>()
  return mutants
    .filter(({ status }) => status === undefined)
    .map(({ id, replacement, location: { start, end } }) => {
      const lastLine = lines[end.line]?.slice(0, end.column)
      const text = [...lines.slice(start.line, end.line), lastLine].join('\n')
      const change = `${shorten(text.slice(start.column))}  →  ${shorten(replacement)}`
      const occurrence = (occurrences.get(change) ?? 0) + 1
      occurrences.set(change, occurrence)

      const key = hash('sha1', `${file} ${change} ${occurrence}`)
      const description = `${file}:${start.line + 1}: ${change}`
      return { file, source: files[0].content, id, key, description }
    })
}

const isSampled = ({ key }: Mutant, share: number): boolean =>
  hash('sha1', `${values.seed} ${key}`, 'buffer').readUInt32BE() < share * 2 ** 32

/** Runs test files against a mutant, in one process. */
function runTests({ file, source, id }: Mutant, tests: readonly string[]): MutantVerdict {
  const limits = `ulimit -c 0 && ulimit -S -t ${maxCpuSeconds} && exec "$@"`
  const node = [process.execPath, '--import=./test/mutation/preload.ts', 'test/runner/batch.ts']
  const paths = tests.map((test) => join(root, test))
  // A process that ends at a failure leaves its temporary files behind.
  const scratch = mkdtempSync(join(tmpdir(), 'meshd-mutant-'))
  const { status, signal, output } = spawnSync('sh', ['-c', limits, 'sh', ...node, ...paths], {
    cwd: root,
    env: {
      ...process.env,
      TMPDIR: scratch,
      MESH_MUTATED_URL: pathToFileURL(join(root, file)).href,
      __STRYKER_ACTIVE_MUTANT__: id,
    },
    input: source,
    encoding: 'utf8',
    stdio: ['pipe', 'ignore', 'ignore', 'pipe'],
    timeout: maxElapsedMs,
    killSignal: 'SIGKILL',
  })
  rmSync(scratch, { recursive: true })

  if (status === 0) return { outcome: 'survived', reason: '' }
  if (signal === 'SIGXCPU') return { outcome: 'killed', reason: 'an endless loop' }
  if (signal !== null) return { outcome: 'unclear', reason: signal }
  if (!output[3]) return { outcome: 'killed', reason: 'an error outside a test' }
  const { name, durationMs } = JSON.parse(output[3]) as FailedTest
  return { outcome: durationMs > maxFailureMs ? 'unclear' : 'killed', reason: name }
}

function judge(mutant: Mutant, { tests }: MutationArea): MutantVerdict {
  for (const pattern of tests) {
    const verdict = runTests(mutant, findFiles(pattern))
    if (verdict.outcome !== 'survived') return verdict
  }
  return { outcome: 'survived', reason: '' }
}

async function runArea(name: string, area: MutationArea): Promise<void> {
  const all = (await Promise.all(area.sources.flatMap(findFiles).map(mutantsOf))).flat()
  const sample = all.filter((mutant) => isSampled(mutant, area.share))
  const pending = sample.filter(({ key }) => !killedEarlier.includes(key))

  // A test that fails anyway would kill every mutant.
  const baseline = pending[0] && judge({ ...pending[0], id: 'none' }, area)
  if (baseline && baseline.outcome !== 'survived') {
    throw new Error(`the tests of ${name} fail without a mutant: ${baseline.reason}`)
  }

  const counts = { killed: sample.length - pending.length, survived: 0, unclear: 0 }
  for (const mutant of pending) {
    const { outcome, reason } = judge(mutant, area)
    const line = `${mutant.description}${reason && `  (${reason})`}`
    counts[outcome]++
    if (outcome === 'killed') appendFileSync(killedPath, `${mutant.key} ${line}\n`)
    else console.log(`${outcome}: ${line}`)
  }
  const totals = Object.entries(counts).map(([outcome, count]) => `${count} ${outcome}`)
  console.log(`${name}: ${sample.length} of ${all.length} mutants: ${totals.join(', ')}`)
}

for (const [name, area] of Object.entries(areas)) {
  if (chosen.length === 0 || chosen.includes(name)) await runArea(name, area)
}
