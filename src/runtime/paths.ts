// The only module that locates the product's own files. A packaged build, whose files have other
// names and directories than those of a checkout, has to change this module and no other.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'

const root = join(import.meta.dirname, '../..')

/** Absolute paths of the scripts that are started as a process or a worker thread. */
export const entryScripts = {
  /** The daemon. `meshd dev` starts one for each node. */
  meshd: join(root, 'src/meshd/main.ts'),
  /** The main thread of the ingress process. */
  ingressMain: join(root, 'src/ingress/main.ts'),
  /** One worker thread of the ingress process. */
  ingressWorker: join(root, 'src/ingress/worker.ts'),
  /** The process behind the Docker socket that tasks mount. */
  socketRelay: join(root, 'src/containers/socket-relay/main.ts'),
} as const

/** Returns the absolute path of a source file of the built-in `meshd/whoami` server. */
export const whoamiSourcePath = (fileName: string): string =>
  join(root, 'src/containers/whoami', fileName)

/**
 * The version in `package.json`. It is read once at start, so a process keeps reporting the version
 * of its own code after an upgrade has replaced the files.
 */
export const productVersion: string = (
  JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as { readonly version: string }
).version
