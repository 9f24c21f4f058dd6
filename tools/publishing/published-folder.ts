// Adds a version to the published folder. `docs/dev/releasing.md` has the layout.

import { cpSync, existsSync, globSync, mkdtempDisposableSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { downloadScript, suiteOf } from '#clients/meshctl/provision/apt-source.ts'
import { installScript } from '#clients/meshctl/provision/install-script.ts'
import { errorMessage, oneLine } from '#mesh/base/mesh-error.ts'
import type { ReleaseSource } from '#platform/runtime/paths.ts'
import { allArchitectures, debNameOf } from '../packaging/archives.ts'
import { run } from '../packaging/build-tools.ts'
import { buildPackageSet, packageFormats } from '../packaging/package-set.ts'
import { readSourceFile, writeTreeFile } from '../packaging/release.ts'
import { writeSuite } from './apt-suite.ts'
import { exportSigningKey, signChecksums, verifyChecksums } from './signing.ts'
import { buildSite, siteFolders } from './site.ts'
import { isPublishable, recommendedVersion } from './versions.ts'

interface ReleaseRequest {
  /** The published folder. It may be missing before the first release. */
  readonly folder: string
  /** Its address, without a final slash. */
  readonly url: string
  readonly maintainer: string
  readonly fingerprint: string
  readonly version: string
  readonly isCompressed: boolean
  readonly report: (step: string) => void
}

/**
 * Builds a version in a temporary folder, and then copies it into the published folder.
 *
 * @throws Error if the version exists, if an earlier version was changed or has another key or
 *   address, or if a tool fails.
 */
export async function addRelease(request: ReleaseRequest): Promise<void> {
  const { folder, url, maintainer, fingerprint, version, isCompressed, report } = request
  const source = { url, key: await exportSigningKey(fingerprint) }
  const suite = suiteOf(version)

  const published = globSync('*', { cwd: join(folder, 'releases') }).filter(isPublishable)
  requireNewVersion(request, published)
  for (const other of published) {
    await requireUnchanged(request, other)
    await requireSameAddress(request, other)
  }
  const earlier = published.filter((other) => suiteOf(other) === suite).toSorted()

  using stage = mkdtempDisposableSync(join(tmpdir(), 'meshd-release-'))
  const root = join(stage.path, 'folder')
  const isRecommended = recommendedVersion([...published, version]) === version
  if (isRecommended) {
    report('Building the site')
    warnOfUnpreparedPages(request)
    await buildSite(root, url, version)
    writeTreeFile(join(root, 'install.sh'), installScriptOf(source, version))
  }

  report(`Building the packages of ${version}`)
  const outDir = join(root, 'releases', version)
  const publisher = { maintainer, source }
  await buildPackageSet({
    formats: packageFormats,
    targets: allArchitectures,
    version,
    publisher,
    outDir,
    isCompressed,
  })

  report(`Signing the suite ${suite}, with ${[...earlier, version].join(', ')}`)
  await signChecksums(fingerprint, outDir)
  const members = [...earlier.map((other) => ({ version: other, root: folder })), { version, root }]
  await writeSuite(root, suite, members, fingerprint)
  writeTreeFile(join(root, 'meshd.asc'), source.key)

  if (isRecommended) {
    for (const name of siteFolders) rmSync(join(folder, name), { recursive: true, force: true })
  }
  cpSync(root, folder, { recursive: true })
  report(`Publish ${folder} at ${url}/`)
}

/** Warns if the pages lack the release's address or key, and so still say that nothing is published. */
function warnOfUnpreparedPages({ url, fingerprint, report }: ReleaseRequest): void {
  const wantedByPage = { 'README.md': url, 'SECURITY.md': fingerprint.toUpperCase() }
  for (const [page, wanted] of Object.entries(wantedByPage)) {
    // gpg prints a fingerprint in groups.
    if (readSourceFile(page).replaceAll(' ', '').includes(wanted)) continue
    report(
      `warning: ${page} lacks ${wanted}, so the site may say that nothing is published; see step 2 of docs/dev/releasing.md`,
    )
  }
}

/** Refuses to replace a published version, or files that belong to no release. */
function requireNewVersion(
  { folder, version }: ReleaseRequest,
  published: readonly string[],
): void {
  if (published.includes(version)) {
    throw new Error(
      `${folder} has ${version} already\ntry: raise the version, because apt installs no version twice`,
    )
  }
  const isEmpty = globSync('*', { cwd: folder }).length === 0
  if (!isEmpty && !existsSync(join(folder, 'meshd.asc'))) {
    throw new Error(`${folder} has other files than releases\ntry: name an empty folder`)
  }
}

/** Checks an earlier version against its signature, because it may come from a web server that was broken into. */
async function requireUnchanged(
  { folder, fingerprint }: ReleaseRequest,
  version: string,
): Promise<void> {
  const path = join(folder, 'releases', version)
  const refuse = (why: string): never => {
    const hint = 'restore that folder from your own copy, or name the key of the earlier releases'
    throw new Error(`${path} is not what this key has signed\nwhy: ${oneLine(why)}\ntry: ${hint}`)
  }

  const covered = await verifyChecksums(fingerprint, path).catch((error: unknown) =>
    refuse(errorMessage(error)),
  )
  for (const name of allArchitectures.map((architecture) => debNameOf(version, architecture))) {
    if (!covered.includes(name)) refuse(`its checksums lack ${name}`)
  }
}

/** Refuses a new address. An upgrade would move every node there, and after a typo no correction could reach them. */
async function requireSameAddress({ folder, url }: ReleaseRequest, version: string): Promise<void> {
  const path = join(folder, 'releases', version, debNameOf(version, 'amd64'))
  const homepage = (await run('dpkg-deb', ['--field', path, 'Homepage'])).trim()
  if (homepage === `${url}/`) return
  throw new Error(`${version} was published at another address\ntry: --url ${homepage}`)
}

const installScriptOf = (source: ReleaseSource, version: string): string =>
  readSourceFile('tools/publishing/install.sh')
    .replaceAll('@VERSION@', version)
    .replaceAll('@URL@', source.url)
    .replace('@INSTALL@', () => installScript(downloadScript(source, version)).trim())
