// `npm run package`: builds this machine's Debian package, or any other packages of a release.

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
  hostArchitecture,
  missingPackages,
  type Architecture,
} from './archives.ts'
import { buildRelease } from './release.ts'

const all = { format: ['deb', 'tar', 'npm'], arch: Object.keys(architectures) }
const dist = join(productRoot, 'dist')
const listOption = (name: keyof typeof all, help: string, initial: string): Option =>
  new Option(`--${name} <${name}...>`, help).choices(all[name]).default([initial], initial)

const program: Command = new Command('npm run package --')
  .description('Build packages of meshd')
  .addOption(listOption('format', 'Formats to build', 'deb'))
  .addOption(listOption('arch', 'Architectures to build', hostArchitecture))
  .addOption(
    new Option('--all', 'Build a full release: every format and architecture').implies(all),
  )
  .option('--version <version>', 'Version of the packages', productVersion)
  .option('--out <dir>', 'Folder for the results; the default one is emptied first', dist)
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
const missing = missingPackages(format, arch)
if (missing.length > 0) {
  program.error(`error: this build needs more packages\ntry: apt install ${missing.join(' ')}`)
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
  // A user's `dist/meshd_*.deb` must not match an earlier build.
  if (program.getOptionValueSource('out') === 'default') {
    rmSync(dist, { recursive: true, force: true })
  }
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
