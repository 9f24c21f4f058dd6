/**
 * Runs benchmarks in sequence: `npm run bench [-- name …]`. It exits with 1 if a result misses its target,
 * and with 2 if a benchmark was not measured. `--help` lists the names and options.
 */
import { homedir } from 'node:os'
import { join } from 'node:path'
import { productRoot } from '#platform/runtime/paths.ts'
import { parseArguments, usage, type BenchArguments } from './arguments.ts'
import { againstPrevious, benchmarks, further, wholeRun } from './benchmarks.ts'
import { writePages } from './pages.ts'
import { explainMissing, installRequirements, type BenchName } from './requirements.ts'
import { exitCodes, resultsOfProcess, runBenchmarks } from './run-benchmarks.ts'
import { SavedRun } from './saved-run.ts'

const namesOf = (group: object): BenchName[] => Object.keys(group) as BenchName[]

const help = usage({
  'a whole run, which is the default': namesOf(wholeRun),
  'only by name': namesOf(further),
  'only by name, against the previous release': namesOf(againstPrevious),
})

const args = process.argv.slice(2)
if (args.includes('--help')) console.log(help)
else if (args.includes('--install')) installRequirements()
else if (process.send !== undefined) await measureForParent(readArguments())
else process.exit(await runChosen(readArguments()))

/** Runs each benchmark in a process of its own. */
async function runChosen({
  names,
  flags,
  isPublishing,
  ...options
}: BenchArguments): Promise<number> {
  const cache = process.env['XDG_CACHE_HOME'] ?? join(homedir(), '.cache')
  const saved = isPublishing
    ? orExit(() => new SavedRun(productRoot, join(cache, 'meshd/bench-runs')))
    : null
  const chosen =
    names.length > 0
      ? namesOf(benchmarks).filter((name) => names.includes(name))
      : namesOf(wholeRun).filter((name) => saved?.outcomes.get(name)?.isWhole !== true)

  const publish = (): void => {
    if (saved !== null) writePages(productRoot, saved, namesOf({ ...wholeRun, ...further }))
  }
  if (chosen.length === 0) {
    console.log('this commit has been measured on this machine; name a benchmark to repeat it')
    publish()
  }

  const measurements = new Map(
    chosen.map((name) => [name, () => resultsOfProcess(import.meta.filename, [name, ...flags])]),
  )
  return await runBenchmarks(
    measurements,
    explainMissing(chosen, options),
    console.log,
    (name, outcome) => {
      orExit(() => saved?.add(name, { ...outcome, flags }))
      publish()
    },
  )
}

async function measureForParent({ names: [name], ...options }: BenchArguments): Promise<never> {
  for await (const result of await benchmarks[name as BenchName](options)) {
    await new Promise((resolve) => process.send?.(result, resolve))
  }
  process.exit(0)
}

function readArguments(): BenchArguments {
  return orExit(() => {
    const parsed = parseArguments(args, namesOf(benchmarks))
    const unpublished = parsed.names.filter((name) => name in againstPrevious)
    if (parsed.isPublishing && unpublished.length > 0) {
      throw new Error(
        `a comparison with an earlier release is not published: ${unpublished.join(', ')}`,
      )
    }
    return parsed
  }, `\n${help}`)
}

function orExit<T>(action: () => T, hint = ''): T {
  try {
    return action()
  } catch (error) {
    console.error(`${error instanceof Error ? error.message : String(error)}${hint}`)
    process.exit(exitCodes.notRun)
  }
}
