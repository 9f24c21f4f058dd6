// The release with which some benchmarks compare, and from which the long upgrade tests start. It is built
// from the git history with its own dependencies, and kept in the user's cache directory.

import assert from 'node:assert/strict'
import { existsSync, mkdirSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { productRoot } from '#platform/runtime/paths.ts'
import { runProgram } from '../daemon.ts'
import { inRunnerNetwork } from '../namespaces.ts'

export const previousVersion = '1.4.0'
export const previousCommit = '6f854837f'
const cacheDir = process.env['XDG_CACHE_HOME'] ?? join(homedir(), '.cache')
/** The sources of the release, with their dependencies. */
export const previousCheckout: string = join(cacheDir, 'meshd-test', previousCommit)
/** The folder with `bin/meshd` and `bin/meshctl`. */
export const previousRelease: string = join(previousCheckout, 'release')
export const previousDaemon: string = join(previousRelease, 'bin/meshd')

/** It takes a lock, because all checkouts on this machine share the folder. */
const buildScript = `set -e
  exec 9>"$2/lock"; flock 9
  [ ! -e "$2/built" ] || exit 0
  git -C "$1" archive ${previousCommit} | tar -x -C "$2"
  cd "$2" && rm -rf release && bin/install
  bin/node -e "await (await import('./tools/packaging/release.ts')).buildRelease({ directory: '$2/release' })"
  touch built`

/** Builds `previousRelease`, unless it exists. The first time, that needs the npm registry. */
export async function buildPreviousRelease(): Promise<void> {
  if (existsSync(join(previousCheckout, 'built'))) return
  mkdirSync(previousCheckout, { recursive: true })
  const args = inRunnerNetwork('sh', '-c', buildScript, 'sh', productRoot, previousCheckout)
  const { code, stderr } = await runProgram('env', args, { timeoutMs: 600_000 })
  assert.equal(code, 0, stderr)
}

/** Builds the previous release's Debian package in `outDir`, with that release's own tools. */
export async function buildPreviousPackage(outDir: string): Promise<void> {
  await buildPreviousRelease()
  const args = [
    join(previousCheckout, 'tools/packaging/build-packages.ts'),
    '--no-compress',
    '--out',
    outDir,
  ]
  const { code, stderr } = await runProgram(join(previousCheckout, 'bin/node'), args, {
    timeoutMs: 600_000,
  })
  assert.equal(code, 0, stderr)
}
