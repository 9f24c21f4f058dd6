// `npm run package`: builds this machine's Debian package, or any other packages of a release.

import { rmSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { Command, Option } from 'commander'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import { productRoot, productVersion } from '#platform/runtime/paths.ts'
import {
  allArchitectures,
  hostArchitecture,
  missingPackages,
  type Architecture,
} from './archives.ts'
import { buildPackageSet, packageFormats } from './package-set.ts'

const all = { format: packageFormats, arch: allArchitectures }
const dist = join(productRoot, 'dist')
const listOption = (name: keyof typeof all, help: string, initial: string): Option =>
  new Option(`--${name} <${name}...>`, help).choices(all[name]).default([initial], initial)

const program: Command = new Command('npm run package --')
  .description('Build packages of meshd')
  .addOption(listOption('format', 'Formats to build', 'deb'))
  .addOption(listOption('arch', 'Architectures to build', hostArchitecture))
  .addOption(new Option('--all', 'Build every format and architecture').implies(all))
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

try {
  // A user's `dist/meshd_*.deb` must not match an earlier build.
  if (program.getOptionValueSource('out') === 'default') {
    rmSync(dist, { recursive: true, force: true })
  }
  const packages = await buildPackageSet({
    formats: format,
    targets: arch,
    version,
    outDir: resolve(out),
    isCompressed: compress,
  })
  process.stdout.write(`${packages.join('\n')}\n`)
} catch (error) {
  process.stderr.write(`error: ${errorMessage(error)}\n`)
  process.exitCode = 1
}
