// The results that `--publish` has collected for one commit on one machine.
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { availableParallelism, cpus, release, totalmem } from 'node:os'
import { dirname, join } from 'node:path'
import { deserialize, serialize } from 'node:v8'
import type { BenchOutcome } from './run-benchmarks.ts'

/** The outcome of a benchmark, and the options with which it ran. */
export interface SavedOutcome extends BenchOutcome {
  readonly flags: readonly string[]
}

/** The files that make the product. A change of other files, such as the pages, does not end a run. */
const productPaths = ['bin', 'mesh', 'src', 'tools/packaging', 'package*.json', ':!*.md']

/** A run, which may take several commands. Another commit, Node or machine begins another run. */
export class SavedRun {
  /** The last commit that changed the product. */
  readonly commit: string
  readonly node = process.versions.node
  readonly machine = describeMachine()
  readonly outcomes: Map<string, SavedOutcome>
  readonly #checkout: string
  readonly #path: string

  /**
   * @param folder - Where the runs are kept.
   * @throws Error if the product has changes that are not committed.
   */
  constructor(checkout: string, folder: string) {
    this.#checkout = checkout
    this.commit = productCommitOf(checkout)
    // Virtual machines of one type differ in speed, and may start on other hardware each time.
    const boot = readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim()
    this.#path = join(folder, [this.commit, this.node, availableParallelism(), boot].join('-'))
    this.outcomes = existsSync(this.#path) ? deserialize(readFileSync(this.#path)) : new Map()
  }

  /**
   * Saves an outcome, which replaces an earlier one of that benchmark.
   *
   * @throws Error if the product has changed during the run.
   */
  add(name: string, outcome: SavedOutcome): void {
    if (productCommitOf(this.#checkout) !== this.commit) {
      throw new Error(`the product has changed since ${this.commit}, so ${name} is not published`)
    }
    this.outcomes.set(name, outcome)
    mkdirSync(dirname(this.#path), { recursive: true })
    writeFileSync(this.#path, serialize(this.outcomes))
  }
}

function productCommitOf(checkout: string): string {
  const git = (...args: string[]): string =>
    execFileSync('git', [...args, '--', ...productPaths], { cwd: checkout, encoding: 'utf8' })
  const changes = git('status', '--porcelain')
  if (changes !== '') {
    throw new Error(`published results name a commit, so first commit:\n${changes}`)
  }
  return git('log', '-1', '--format=%H').slice(0, 9)
}

function describeMachine(): string {
  const processor = `${availableParallelism()} cores (${cpus()[0]?.model.trim()})`
  const kernel = /^\d+\.\d+/.exec(release())?.[0]
  return `${processor}, ${Math.round(totalmem() / 2 ** 30)} GiB of memory and Linux ${kernel}`
}
