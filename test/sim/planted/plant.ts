/** Plants a bug in a temporary copy of the sources and runs a simulation against it. */
import { spawn } from 'node:child_process'
import { cp, mkdir, mkdtemp, readFile, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import type { PlantedBug } from './bugs.ts'

const root = join(import.meta.dirname, '../../..')
const copiedPaths = ['mesh', 'src', 'test/sim', 'test/support', 'test/mesh/node', 'package.json']

/** The seeds that exposed the bug, the rule that each violated, and the cost of the search. */
export interface BugSearchResult {
  readonly failedSeeds: readonly number[]
  readonly rules: readonly string[]
  readonly failedAtCpuSeconds: readonly number[]
  readonly cpuSeconds: number
  readonly seeds: number
}

/** The search stops after this many failed seeds, or after this much CPU time. */
export interface BugSearchOptions {
  readonly failuresWanted: number
  readonly cpuSeconds: number
}

/** Simulates seeds from 1 upwards in a copy of the sources that contains the bug. */
export async function searchForBug(
  bug: PlantedBug,
  options: BugSearchOptions,
): Promise<BugSearchResult> {
  const folder = await mkdtemp(join(tmpdir(), 'meshd-planted-'))
  try {
    for (const path of copiedPaths) {
      await mkdir(dirname(join(folder, path)), { recursive: true })
      await cp(join(root, path), join(folder, path), { recursive: true })
    }
    await symlink(join(root, 'node_modules'), join(folder, 'node_modules'))
    await plant(bug, folder)
    if (bug.also) await plant({ ...bug, ...bug.also }, folder)
    return await runSearch(folder, options, simulationOf(bug))
  } finally {
    await rm(folder, { recursive: true })
  }
}

type SimulationName = 'control' | 'traffic' | 'releases' | 'hostile' | 'raft'

function simulationOf(bug: PlantedBug): SimulationName {
  if (bug.isAboutData ?? bug.isAboutBackups) return 'control'
  if (bug.isAboutTraffic) return 'traffic'
  if (bug.releaseRule) return 'releases'
  return bug.isAboutTrust ? 'hostile' : 'raft'
}

/** Applies the bug to the copy. Throws unless its text occurs exactly once. */
async function plant({ name, file, find, replace }: PlantedBug, folder: string): Promise<void> {
  const path = join(folder, file)
  const parts = (await readFile(path, 'utf8')).split(find)
  if (parts.length !== 2) throw new Error(`"${name}" does not apply to ${file} any more`)
  await writeFile(path, parts.join(replace))
}

async function runSearch(
  folder: string,
  options: BugSearchOptions,
  simulation: SimulationName,
): Promise<BugSearchResult> {
  const script = join(folder, 'test/sim/planted/bug-search.ts')
  const args = [script, String(options.failuresWanted), String(options.cpuSeconds), simulation]
  // The copy is short-lived, so keep it out of the compile cache.
  const env = { ...process.env, NODE_DISABLE_COMPILE_CACHE: '1' }
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'], env })
  let output = ''
  child.stdout.setEncoding('utf8').on('data', (text: string) => {
    output += text
  })
  await new Promise<void>((resolve, reject) => {
    child.once('error', reject)
    child.once('close', () => resolve())
  })
  return JSON.parse(output) as BugSearchResult
}
