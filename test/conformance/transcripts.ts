import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { ConfChangeCases } from './conf-change-cases.ts'
import { parseCases, type Case } from './data-driven.ts'
import { InteractionCases, unsupportedFeatureOf } from './interaction-cases.ts'
import { runQuorumCase } from './quorum-cases.ts'

/** The result of running one transcript file. */
export interface TranscriptResult {
  /** Relative to the folder that was run. */
  readonly file: string
  readonly cases: number
  /** The first mismatch, or null if all output matched. */
  readonly difference: string | null
}

/** Runs every `.txt` file in the folder and its subfolders. */
export function runTranscripts(folder: string): TranscriptResult[] {
  const files = globSync('**/*.txt', { cwd: folder, followSymlinks: true }).toSorted()
  return files.map((file) => runTranscript(file, readFileSync(join(folder, file), 'utf8')))
}

/** Runs the cases of one transcript until the first mismatch. */
export function runTranscript(file: string, text: string): TranscriptResult {
  let cases: Case[]
  try {
    cases = parseCases(text)
  } catch (error) {
    return { file, cases: 0, difference: String(error) }
  }
  const unsupported = cases.find((testCase) => unsupportedFeatureOf(testCase) !== null)
  if (unsupported !== undefined) {
    const difference = `line ${unsupported.line}: ${unsupportedFeatureOf(unsupported)}: left out here`
    return { file, cases: cases.length, difference }
  }
  const run = runnerFor(cases)
  for (const testCase of cases) {
    const expected = normalise(testCase.expected)
    const actual = normalise(attempt(run, testCase))
    if (actual !== expected) {
      return { file, cases: cases.length, difference: describe(testCase, expected, actual) }
    }
  }
  return { file, cases: cases.length, difference: null }
}

const quorumCommands = new Set(['committed', 'vote'])
const confChangeCommands = new Set(['simple', 'enter-joint', 'leave-joint'])

/** Chooses the runner by the first command, because file names and folders are arbitrary. */
function runnerFor(cases: readonly Case[]): (testCase: Case) => string {
  const first = cases[0]?.command ?? ''
  if (quorumCommands.has(first)) return runQuorumCase
  const state = confChangeCommands.has(first) ? new ConfChangeCases() : new InteractionCases()
  return (testCase) => state.run(testCase)
}

/** Returns a thrown error as output, so that it appears in the difference. */
function attempt(run: (testCase: Case) => string, testCase: Case): string {
  try {
    return run(testCase)
  } catch (error) {
    return String(error)
  }
}

/** Removes debug and info lines, which are specific to etcd, and trailing whitespace. */
function normalise(output: string): string {
  const lines = output.split('\n').filter((line) => !/^\s*(DEBUG|INFO) /.test(line))
  return lines.join('\n').trimEnd() || 'ok'
}

function describe(testCase: Case, expected: string, actual: string): string {
  const want = expected.split('\n')
  const got = actual.split('\n')
  const at = want.findIndex((line, index) => line !== got[index])
  const lineIndex = at < 0 ? want.length : at
  const command = [testCase.command, ...testCase.args.map(({ key }) => key)].join(' ')
  return [
    `line ${testCase.line}: ${command}, output line ${lineIndex + 1}`,
    `  expected: ${want[lineIndex] ?? '(end)'}`,
    `  actual:   ${got[lineIndex] ?? '(end)'}`,
  ].join('\n')
}
