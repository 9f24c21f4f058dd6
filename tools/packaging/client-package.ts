// Builds the npm package of meshctl: plain JavaScript for the user's own Node, on any system.

import { join } from 'node:path'
import type { ArchiveInputs } from './archives.ts'
import { run } from './build-tools.ts'
import { writeClientBundle } from './bundle.ts'
import { manPage } from './command-pages.ts'
import { readSourceFile, writeTreeFile } from './release.ts'

/** Builds `meshctl-VERSION.tgz`, and returns its path. It has no dependency and no install script. */
export async function buildClientPackage(inputs: ArchiveInputs): Promise<string> {
  const { version, publisher, workDir, outDir } = inputs
  const root = join(workDir, 'meshctl')
  const write = (path: string, text: string): void => writeTreeFile(join(root, path), text)

  await writeClientBundle(root, version)

  const manifest = {
    name: 'meshctl',
    version,
    description: 'The client of meshd, a container orchestrator for Docker Swarm users',
    license: 'Apache-2.0',
    author: publisher?.maintainer,
    homepage: publisher?.source.url,
    type: 'module',
    bin: { meshctl: 'bin/meshctl.js' },
    man: ['man/meshctl.1'],
    engines: { node: '>=26' },
    releaseSource: publisher?.source,
  }
  write('package.json', `${JSON.stringify(manifest, null, 2)}\n`)
  write('bin/meshctl.js', readSourceFile('tools/packaging/client/meshctl.js'))
  write('man/meshctl.1', manPage('meshctl', version))
  write('LICENSE', readSourceFile('LICENSE'))

  const name = await run('npm', ['pack', '--silent', '--pack-destination', outDir], root)
  return join(outDir, name.trim())
}
