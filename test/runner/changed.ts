// Selects the tests of `npm test -- --changed`. `docs/dev/contributing.md` states the rules.
import { execFileSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { entrySources } from '#platform/runtime/paths.ts'
import { InputGraph } from './inputs.ts'

/** The files that decide how every test runs. */
export const commonInputs: readonly string[] = [
  ...['package.json', 'package-lock.json', 'bin/node'],
  ...['batch', 'programs', 'reporter', 'run-job'].map((name) => `test/runner/${name}.ts`),
]

/** By test file: the files and folders that it starts or reads, but whose path its code does not spell out. */
export const unnamedInputs: Readonly<Record<string, readonly string[]>> = {
  'test/smoke/cluster.test.ts': [entrySources.meshd, entrySources.meshctl, 'bin'],
  'test/src/clients/meshctl/program.test.ts': [entrySources.meshctl],
  'test/tools/packaging/fresh-clone.test.ts': ['docs'],
  'test/tools/packaging/reference.test.ts': ['docs/reference'],
}

/** These tests read all sources and documents, so every change selects them. */
const readsEverything = (test: string): boolean => test.startsWith('test/tidy/')

export interface TestSelection {
  readonly tests: readonly string[]
  /** The changed files, other than documents and deleted files, that are an input of no selected test. */
  readonly untested: readonly string[]
}

/**
 * Returns the files of the checkout at `root` that differ from the last commit that `HEAD` shares with
 * `base`, and the untracked files that git does not ignore. A renamed file is listed under both names.
 *
 * @throws Error if git fails, as for an unknown `base`. git has then printed the reason.
 */
export function listChangedFiles(root: string, base: string): string[] {
  const git = (...args: string[]): string[] =>
    execFileSync('git', args, { cwd: root, encoding: 'utf8', stdio: ['ignore', 'pipe', 'inherit'] })
      .split('\0')
      .slice(0, -1)

  const tracked = git('diff', '-z', '--name-only', '--no-renames', '--merge-base', base, '--')
  const untracked = git('ls-files', '-z', '--others', '--exclude-standard')
  return [...new Set([...tracked, ...untracked])].toSorted()
}

/** Returns `a`, `a/b` and `a/b/c` for `a/b/c`. */
const withFolders = (path: string): string[] =>
  path.split('/').map((_, index, parts) => parts.slice(0, index + 1).join('/'))

/** Returns those of `tests` that have a changed file, or one of its folders, among their inputs. */
export function selectTests(
  root: string,
  tests: readonly string[],
  changed: readonly string[],
): TestSelection {
  if (changed.length === 0) return { tests: [], untested: [] }

  const graph = new InputGraph(root)
  const tested = new Set<string>()
  const selected = tests.filter((test) => {
    const inputs = graph.inputsOf([test, ...(unnamedInputs[test] ?? [])])
    const isInput = (path: string): boolean => inputs.has(path) || commonInputs.includes(path)
    const changedInputs = changed.filter((file) => withFolders(file).some(isInput))
    for (const file of changedInputs) tested.add(file)
    return changedInputs.length > 0 || readsEverything(test)
  })

  const needsTest = (file: string): boolean => !file.endsWith('.md') && existsSync(join(root, file))
  const untested = changed.filter((file) => !tested.has(file) && needsTest(file))
  return { tests: selected, untested }
}
