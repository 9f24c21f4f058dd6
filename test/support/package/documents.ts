// Takes commands from the documents, and builds the packages that they name.

import assert from 'node:assert/strict'
import { mkdtempDisposableSync, readFileSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import which from 'which'
import { productRoot, productVersion } from '#platform/runtime/paths.ts'
import { runProgram, type ProgramOutput } from '../daemon.ts'

/** Debian's name of this machine's architecture. */
export const architecture = process.arch === 'arm64' ? 'arm64' : 'amd64'

/** Returns the indented lines of a document's section, for a version and this architecture. */
export function documentedCommands(
  path: string,
  heading: string,
  version: string = productVersion,
): string[] {
  const sections = readFileSync(join(productRoot, path), 'utf8').split(/^## /m)
  const lines = sections.find((section) => section.startsWith(`${heading}\n`))?.split('\n') ?? []
  const commands = lines.filter((line) => line.startsWith('    '))
  assert.notDeepEqual(commands, [], `${path} has no commands under "${heading}"`)
  return commands.map((line) =>
    line.trim().replaceAll('VERSION', version).replaceAll('ARCH', architecture),
  )
}

/** Returns the commands of a text's `console` blocks, each with the lines that are shown as its output. */
export const consoleSteps = (text: string): { command: string; shown: string[] }[] =>
  [...text.matchAll(/```console\n([^]*?)```/g)]
    .flatMap(([, block = '']) => block.split(/^\$ /m).slice(1))
    .map((step) => {
      const [command = '', ...shown] = step.trim().split('\n')
      return { command, shown }
    })

/** Matches a line of shown output, in which numbers may differ and `…` stands for any text. */
export const patternOf = (line: string): RegExp =>
  new RegExp(
    line
      .trim()
      .replaceAll(/[$()*+.?[\\\]^{|}]/g, '\\$&')
      .replaceAll(/\b\d+/g, '\\d+')
      .replaceAll(/ *… */g, '.*')
      .replaceAll(/ +/g, ' +'),
  )

/** Runs the script of `npm run package`, with its results in `outDir`. */
export async function buildPackages(outDir: string, ...flags: string[]): Promise<void> {
  const args = [join(productRoot, 'tools/packaging/build-packages.ts'), '--out', outDir, ...flags]
  const { code, stderr } = await runProgram(process.execPath, args, { timeoutMs: 1_200_000 })
  assert.equal(code, 0, stderr)
}

/** Programs of Debian's essential packages that the scripts of a checkout call. */
const baseUtilities = ['sh', 'chmod', 'cmp', 'dirname', 'readlink', 'tar']

/** Runs `npm run package` with a PATH that has only Node, npm, base utilities and `programs`. */
export async function runPackageWithOnly(
  programs: readonly string[],
  ...flags: string[]
): Promise<ProgramOutput> {
  using bin = mkdtempDisposableSync(join(tmpdir(), 'meshd-path-'))
  for (const name of ['node', 'npm', ...baseUtilities, ...programs]) {
    symlinkSync(which.sync(name), join(bin.path, name))
  }
  const args = ['run', '--silent', '--prefix', productRoot, 'package', '--', ...flags]
  return await runProgram('npm', args, { env: { PATH: bin.path }, timeoutMs: 1_200_000 })
}
