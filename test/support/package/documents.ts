// Takes commands from the documents, and builds the packages that they name.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { productRoot } from '#platform/runtime/paths.ts'
import { runProgram } from '../daemon.ts'

/** Debian's name of this machine's architecture. */
export const architecture = process.arch === 'arm64' ? 'arm64' : 'amd64'

/** Returns the indented lines of a document's section, for this machine's architecture. */
export function documentedCommands(path: string, heading: string): string[] {
  const sections = readFileSync(join(productRoot, path), 'utf8').split(/^## /m)
  const lines = sections.find((section) => section.startsWith(`${heading}\n`))?.split('\n') ?? []
  const commands = lines.filter((line) => line.startsWith('    '))
  assert.notDeepEqual(commands, [], `${path} has no commands under "${heading}"`)
  return commands.map((line) => line.trim().replaceAll('amd64', architecture))
}

/** Runs the script of `npm run package`, with its results in `outDir`. */
export async function buildPackages(outDir: string, ...flags: string[]): Promise<void> {
  const args = [join(productRoot, 'tools/packaging/build-packages.ts'), '--out', outDir, ...flags]
  const { code, stderr } = await runProgram(process.execPath, args, { timeoutMs: 1_200_000 })
  assert.equal(code, 0, stderr)
}
