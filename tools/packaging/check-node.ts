// `npm run check:node`: exits with 1 if Node has a security release after the pinned version, and
// with 2 if that is not known. It is no part of `.ci/run`, whose verdict must not depend on the date.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import { productRoot } from '#platform/runtime/paths.ts'
import { downloadChangelog, nodePackage, securityReleasesAfter } from './node-releases.ts'

const manifest = JSON.parse(readFileSync(join(productRoot, 'package.json'), 'utf8')) as {
  readonly optionalDependencies: Readonly<Record<typeof nodePackage, string>>
}
const pinned = manifest.optionalDependencies[nodePackage]

try {
  const missed = securityReleasesAfter(pinned, downloadChangelog(pinned))
  if (missed.length === 0) {
    process.stdout.write(`npm has no security release of Node after ${pinned}\n`)
  } else {
    process.stderr.write(`error: Node ${pinned} lacks the security fixes of ${missed.join(', ')}\n`)
    process.stderr.write('try: follow "Updating Node" in docs/dev/releasing.md\n')
    process.exitCode = 1
  }
} catch (error) {
  process.stderr.write(`error: cannot check Node ${pinned}\nwhy: ${errorMessage(error)}\n`)
  process.exitCode = 2
}
