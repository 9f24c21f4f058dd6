// Builds the packages of one version into a folder, with their bill of materials and their checksums.

import { hash } from 'node:crypto'
import { cpSync, mkdirSync, mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { buildDeb, buildTarball, type Architecture, type ArchiveInputs } from './archives.ts'
import { buildClientPackage } from './client-package.ts'
import { buildRelease } from './release.ts'

/** The Debian package and the tarball of a node, and the npm package of the client. */
export const packageFormats: readonly string[] = ['deb', 'tar', 'npm']

interface PackageSetOptions extends Omit<ArchiveInputs, 'release' | 'workDir'> {
  readonly formats: readonly string[]
  readonly targets: readonly Architecture[]
}

/** Writes the packages, `sbom.cdx.json` and `SHA256SUMS`, and returns the paths of the packages. */
export async function buildPackageSet(options: PackageSetOptions): Promise<string[]> {
  const { formats, targets, version, publisher, outDir } = options
  using work = mkdtempDisposableSync(join(tmpdir(), 'meshd-package-'))
  const release = join(work.path, 'release')
  const inputs = { ...options, release, workDir: work.path }
  mkdirSync(outDir, { recursive: true })
  await buildRelease({ directory: release, version, node: null, source: publisher?.source })

  const packages: string[] = []
  for (const architecture of targets) {
    if (formats.includes('tar')) packages.push(await buildTarball(inputs, architecture))
    if (formats.includes('deb')) packages.push(await buildDeb(inputs, architecture))
  }
  if (formats.includes('npm')) packages.push(await buildClientPackage(inputs))

  const bill = join(outDir, 'sbom.cdx.json')
  cpSync(join(release, 'sbom.cdx.json'), bill)
  writeFileSync(join(outDir, 'SHA256SUMS'), [...packages, bill].map(checksumLine).join(''))
  return packages
}

const checksumLine = (path: string): string =>
  `${hash('sha256', readFileSync(path))}  ${basename(path)}\n`
