// Asks rsync, restic and rclone for their versions.
import { stat } from 'node:fs/promises'
import { allProgramNeeds, explainVersion, programNeeds } from '#model/backup/programs.ts'
import type { ProgramNeed, ProgramProblems } from '#model/backup/programs.ts'
import { namedRemedy } from '#model/remedies.ts'
import type { NodeError } from '#model/node-errors.ts'
import { localRemedy } from '../host/system-traits.ts'
import { findProgram, runProgram } from '#platform/runtime/run-program.ts'

/** A program that can be used, with a version such as `3.2.7`, or else its problem. */
export type ProgramFinding =
  | { readonly path: string; readonly version: string }
  | { readonly problem: NodeError }

const runTimeoutMs = 60_000
/**
 * Time limit for a program to state its version to the doctor. The doctor waits 10 s for a node.
 */
const probeTimeoutMs = 8000
const maxDetailLength = 200

/** By name: the last version that a program has stated, with the identity of its file. */
const stated = new Map<string, { readonly file: string; readonly version: string }>()

/** Returns a text that changes when a file is replaced or written to, as by an upgrade of its package. */
async function identifyFile(path: string): Promise<string> {
  const found = await stat(path, { bigint: true }).catch(() => null)
  return [path, found?.dev, found?.ino, found?.size, found?.ctimeNs].join()
}

/** @param mayRecall - The program is not run if its file has stated a version before. */
async function inspectProgram(
  name: string,
  timeoutMs: number,
  mayRecall = false,
): Promise<ProgramFinding> {
  const path = await findProgram(name)
  if (path === null) {
    return {
      problem: {
        text: `${name} is not installed`,
        remedy: localRemedy(namedRemedy('install', name)),
      },
    }
  }

  const file = await identifyFile(path)
  const known = stated.get(name)
  if (mayRecall && known?.file === file) return { path, version: known.version }

  // rclone 1.53 creates its home folder, so this is a path that cannot be one.
  const options = { timeoutMs, maxOutputBytes: 65_536, env: { HOME: '/dev/null' } }
  const exit = await runProgram(path, [name === 'rsync' ? '--version' : 'version'], options)
  const version = /^\w+ +(?:version )?v?(\d+\.\d+\.\d+)/m.exec(String(exit.output))?.[1]
  if (exit.code === 0 && version !== undefined) {
    stated.set(name, { file, version })
    return { path, version }
  }

  stated.delete(name)
  const printed = `${exit.errors} ${String(exit.output)}`.replaceAll(/\s+/g, ' ').trim()
  const detail = printed.slice(0, maxDetailLength) || exit.ending
  const text = `${path} does not state its version: ${detail}`
  return { problem: { text, remedy: namedRemedy('reinstall', name) } }
}

function judge(need: ProgramNeed, found: ProgramFinding): ProgramFinding {
  const problem = 'version' in found ? explainVersion(need, found.version) : null
  return problem === null ? found : { problem }
}

/** Finds the program for a need, and checks its version. */
export const checkProgram = async (need: ProgramNeed): Promise<ProgramFinding> =>
  judge(need, await inspectProgram(programNeeds[need].program, runTimeoutMs, true))

/** Checks needs on this node, by default all. */
export async function probePrograms(needs = allProgramNeeds): Promise<ProgramProblems> {
  const found = new Map<string, Promise<ProgramFinding>>()
  const entries = needs.map(async (need) => {
    const finding = judge(
      need,
      await found.getOrInsertComputed(programNeeds[need].program, (name) =>
        inspectProgram(name, probeTimeoutMs),
      ),
    )
    return 'problem' in finding ? [[need, finding.problem] as const] : []
  })
  const problems = (await Promise.all(entries)).flat()
  if (problems.length === 0) return {}
  return {
    ...Object.fromEntries(problems.map(([need, { text }]) => [need, text])),
    remedies: Object.fromEntries(problems.map(([need, { remedy }]) => [need, remedy])),
  }
}
