// Builds of this tree with higher versions, for the tests that upgrade it.

import { cpSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { productVersion } from '#platform/runtime/paths.ts'
import { buildRelease, linkOrCopy, nodePath } from '#tools/packaging/release.ts'

const [major, minor = 0, patch = 0] = productVersion.split(/[.-]/).map(Number)
const isPrerelease = productVersion.includes('-')

/** The next version of this minor release. For `1.2.0-rc.1`, it is `1.2.0`. */
export const nextPatchVersion = `${major}.${minor}.${isPrerelease ? patch : patch + 1}`

/** Returns the version that is a number of minor releases ahead. */
export const versionAfter = (releases: number): string => `${major}.${minor + releases}.0`

/**
 * Makes a release of this tree in `parent/VERSION`, and returns the path of its `meshd`. It copies the
 * test runner's release if there is one, which is faster than a build.
 */
export async function buildDaemonAs(version: string, parent: string): Promise<string> {
  const directory = join(parent, version)
  const bundledDaemon = process.env['MESH_TEST_DAEMON']
  if (bundledDaemon === undefined) {
    await buildRelease({ directory, version })
  } else {
    const base = join(bundledDaemon, '../..')
    cpSync(base, directory, { recursive: true, filter: (path) => !path.endsWith(nodePath) })
    linkOrCopy(join(base, nodePath), join(directory, nodePath))
    writeFileSync(join(directory, 'package.json'), JSON.stringify({ version, type: 'module' }))
  }
  return join(directory, 'bin/meshd')
}
