// `npm run package`: builds the tarballs, the Debian packages and the npm package.

import { createHash } from 'node:crypto'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join, resolve } from 'node:path'
import { Command, Option } from 'commander'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import { productRoot, productVersion } from '#platform/runtime/paths.ts'
import {
  architectures,
  buildDeb,
  buildNpmPackage,
  buildTarball,
  type Architecture,
} from './archives.ts'
import { buildRelease } from './release.ts'

const listOption = (flags: string, help: string, choices: readonly string[]): Option =>
  new Option(flags, help).choices(choices).default(choices, 'all')

const program: Command = new Command('npm run package --')
  .description('Build the packages of a release')
  .addOption(listOption('--format <format...>', 'Formats to build', ['deb', 'tar', 'npm']))
  .addOption(listOption('--arch <arch...>', 'Architectures to build', Object.keys(architectures)))
  .option('--version <version>', 'Version of the packages', productVersion)
  .option('--out <dir>', 'Folder for the results', join(productRoot, 'dist'))
  .option('--no-compress', 'Do not compress, which is much faster')
  .parse()
const { format, arch, version, out, compress } = program.opts<{
  format: string[]
  arch: Architecture[]
  version: string
  out: string
  compress: boolean
}>()
if (!/^\d+\.\d+\.\d+(?:-[\da-z.]+)?$/i.test(version)) {
  program.error('error: --version must be a semantic version such as 1.2.3 or 1.2.3-rc.1')
}

// The modes in the archives must not depend on the user's settings.
process.umask(0o022)
const outDir = resolve(out)
const workDir = mkdtempSync(join(tmpdir(), 'meshd-package-'))
const release = join(workDir, 'release')
const inputs = { release, version, workDir, outDir, isCompressed: compress }
const checksums: string[] = []

function report(archive: string): void {
  const digest = createHash('sha256').update(readFileSync(archive)).digest('hex')
  checksums.push(`${digest}  ${basename(archive)}\n`)
  process.stdout.write(`${archive}\n`)
}

try {
  mkdirSync(outDir, { recursive: true })
  await buildRelease({ directory: release, version, node: null })
  for (const architecture of arch) {
    if (format.includes('tar')) report(await buildTarball(inputs, architecture))
    if (format.includes('deb')) report(await buildDeb(inputs, architecture))
  }
  if (format.includes('npm')) report(await buildNpmPackage(inputs))
  writeFileSync(join(outDir, 'SHA256SUMS'), checksums.join(''))
} catch (error) {
  process.stderr.write(`error: ${errorMessage(error)}\n`)
  process.exitCode = 1
} finally {
  rmSync(workDir, { recursive: true, force: true })
}
