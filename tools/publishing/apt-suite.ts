// Writes the signed index of one suite of the APT repository (wiki.debian.org/DebianRepository/Format).

import { hash } from 'node:crypto'
import { join } from 'node:path'
import { allArchitectures, debNameOf } from '../packaging/archives.ts'
import { run } from '../packaging/build-tools.ts'
import { writeTreeFile } from '../packaging/release.ts'
import { clearSign } from './signing.ts'

/** A version, and the folder that has its packages in `releases/VERSION`. */
export interface SuiteMember {
  readonly version: string
  readonly root: string
}

const onlySha256 = ['--no-md5', '--no-sha1', '--no-sha512']

/** Writes `dists/SUITE` below `root`. */
export async function writeSuite(
  root: string,
  suite: string,
  members: readonly SuiteMember[],
  fingerprint: string,
): Promise<void> {
  const folder = join(root, 'dists', suite)
  const write = (path: string, text: string): void => writeTreeFile(join(folder, path), text)

  for (const architecture of allArchitectures) {
    let index = ''
    for (const member of members) {
      const path = join('releases', member.version, debNameOf(member.version, architecture))
      index += await run('apt-ftparchive', [...onlySha256, 'packages', path], member.root)
    }
    write(`main/binary-${architecture}/Packages`, index)
    // apt asks for this name, so a cache cannot pair a signature with the index of another day.
    write(`main/binary-${architecture}/by-hash/SHA256/${hash('sha256', index)}`, index)
  }

  const fields = {
    Origin: 'meshd',
    Label: 'meshd',
    Suite: suite,
    Codename: suite,
    Components: 'main',
    Architectures: allArchitectures.join(' '),
    'Acquire-By-Hash': 'yes',
  }
  const options = Object.entries(fields).flatMap(([name, value]) => [
    '-o',
    `APT::FTPArchive::Release::${name}=${value}`,
  ])
  write('Release', await run('apt-ftparchive', [...onlySha256, ...options, 'release', folder]))
  write('InRelease', await clearSign(fingerprint, join(folder, 'Release')))
}
