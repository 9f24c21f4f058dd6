// Builds the folder of a release, from which the tarball and the .deb are made.

import { cpSync, linkSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import {
  bundledPath,
  entrySources,
  productRoot,
  productVersion,
  type ReleaseSource,
} from '#platform/runtime/paths.ts'
import { writeBundle } from './bundle.ts'

/** Where a release has its Node. It is not in `bin`, which users put on their `PATH`. */
export const nodePath = 'libexec/node'

/** Writes a file and the folders above it. One that starts with `#!` is executable. */
export function writeTreeFile(path: string, content: string | Buffer): void {
  mkdirSync(dirname(path), { recursive: true })
  const isScript = typeof content === 'string' && content.startsWith('#!')
  writeFileSync(path, content, { mode: isScript ? 0o755 : 0o644 })
}

/** Makes a hard link, or a copy if the paths are on different file systems. */
export function linkOrCopy(from: string, to: string): void {
  mkdirSync(dirname(to), { recursive: true })
  try {
    linkSync(from, to)
  } catch {
    cpSync(from, to)
  }
}

/** Reads a file of the checkout. */
export const readSourceFile = (path: string): string =>
  readFileSync(join(productRoot, path), 'utf8')

export interface ReleaseOptions {
  /** An empty or missing folder. */
  readonly directory: string
  /** The default is the version of the checkout. */
  readonly version?: string
  /** The Node binary to include; by default the running one. Null leaves it out. */
  readonly node?: string | null
  /** Where the release will be published. Its meshctl installs machines from there. */
  readonly source?: ReleaseSource | undefined
}

/** Builds a folder with `bin/meshd` and `bin/meshctl`, which runs from any place. */
export async function buildRelease(options: ReleaseOptions): Promise<void> {
  const { directory, version = productVersion, node = process.execPath } = options
  const write = (path: string, text: string): void => writeTreeFile(join(directory, path), text)
  await writeBundle(directory, version)
  const manifest = { name: 'meshd', version, type: 'module', releaseSource: options.source }
  write('package.json', `${JSON.stringify(manifest)}\n`)
  write('LICENSE', readSourceFile('LICENSE'))
  const scripts = { meshd: entrySources.meshd, meshctl: entrySources.meshctlLauncher }
  for (const program of ['meshd', 'meshctl'] as const) {
    // The checkout's launcher, so that both pass the same flags to Node.
    const launcher = readSourceFile(`bin/${program}`)
      .replace(/^.*bin\/from-npm.*\n/m, '')
      .replace('bin/node', nodePath)
      .replace(entrySources[program], bundledPath(scripts[program]))
    write(`bin/${program}`, launcher)
  }
  if (node !== null) linkOrCopy(node, join(directory, nodePath))
}
