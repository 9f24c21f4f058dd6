// The Debian packages that `node add` and `node upgrade` install: the user's files, the published
// release of this meshctl, or a build of this checkout.
import { execFile } from 'node:child_process'
import { existsSync, mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { promisify } from 'node:util'
import {
  packageBuilder,
  productVersion,
  releaseSource,
  type ReleaseSource,
} from '#platform/runtime/paths.ts'
import { fileError, invalidValue, usageError } from '../session/command-error.ts'
import type { CliIo } from '../session/session.ts'
import type { NamedMachine } from './node-plan.ts'

/** The paths of packages on this computer, or the release from which each machine downloads its package. */
export type PackageSupply = readonly string[] | ReleaseSource

const architectures = ['amd64', 'arm64']

/**
 * Returns the version of the files, or that of meshctl if there are none. It reads their names,
 * because the user's machine may lack dpkg.
 *
 * @throws CommandError (usage) if a file is missing or has another name, or if the versions differ.
 */
export function packageVersionOf(files: readonly string[]): string {
  const versions = files.map((file) => {
    const version = /^meshd_(\d[^_]+)_\w+\.deb$/.exec(basename(file))?.[1]
    if (version !== undefined && existsSync(file)) return version.replace('~', '-')
    throw invalidValue('--package', file, 'name an existing file meshd_VERSION_ARCH.deb')
  })
  if (new Set(versions).size > 1) throw usageError('the packages have different versions')
  return versions[0] ?? productVersion
}

/**
 * Returns the file or the release that has a package for the machine's architecture.
 *
 * @throws CommandError (usage) if there is none.
 */
export function packageFor(
  { name, architecture }: NamedMachine,
  supply: PackageSupply,
): string | ReleaseSource {
  if ('url' in supply) {
    if (architectures.includes(architecture ?? '')) return supply
    throw usageError(
      `${name} needs a package for ${architecture}`,
      'use a machine with amd64 or arm64',
    )
  }

  const found = supply.find((file) => file.endsWith(`_${architecture}.deb`))
  if (found !== undefined) return found
  const hint = 'build it in a checkout with `npm run package -- --arch ARCH`, and add --package'
  throw usageError(`${name} needs a package for ${architecture}`, hint)
}

/**
 * Returns the packages for the machines: the user's files, else the published release, else a build that lasts as long as `scope`.
 *
 * @throws CommandError (usage) if a machine's architecture has no package.
 */
export async function providePackages(
  machines: readonly NamedMachine[],
  given: readonly string[] | undefined,
  io: CliIo,
  scope: DisposableStack,
): Promise<PackageSupply> {
  const folder = scope.use(mkdtempDisposableSync(join(tmpdir(), 'meshctl-package-')))
  const supply = given ?? releaseSource ?? (await buildPackagesFor(machines, folder.path, io))
  for (const machine of machines) packageFor(machine, supply)
  return supply
}

/** Builds the machines' packages in `folder`, and returns their paths. Only a checkout can build any. */
async function buildPackagesFor(
  machines: readonly NamedMachine[],
  folder: string,
  io: CliIo,
): Promise<string[]> {
  const wanted = architectures.filter((it) => machines.some((m) => m.architecture === it))
  if (packageBuilder === null || wanted.length === 0) return []
  io.out(`Building meshd ${productVersion} for ${wanted.join(' and ')}\n`)
  // xz would take minutes, and the upload compresses in seconds.
  const args = [packageBuilder, '--no-compress', '--out', folder, '--arch', ...wanted]
  const { stdout } = await promisify(execFile)(process.execPath, args).catch(({ stderr }) => {
    throw fileError('cannot build the package', stderr)
  })
  return stdout.trim().split('\n')
}
