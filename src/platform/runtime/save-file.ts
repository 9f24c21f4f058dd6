// Writes the files that a command gives to the operator, such as keys and snapshots.
import { closeSync, fsyncSync, openSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, resolve } from 'node:path'
import { orNull } from '#mesh/base/mesh-error.ts'

/**
 * Writes a file, which survives a power cut once this returns. It blocks, so it is not for the daemon.
 *
 * @param ifExists - `replace` is atomic. `fail` throws EEXIST.
 * @throws The error of the file system. No part of the content stays then.
 */
export function saveFile(
  path: string,
  content: string | Uint8Array,
  ifExists: 'replace' | 'fail',
  mode = 0o600,
): void {
  const written = ifExists === 'replace' ? `${path}.${process.pid}.part` : path
  if (written !== path) rmSync(written, { force: true })

  const file = openSync(written, 'wx', mode)
  try {
    writeFileSync(file, content, { flush: true })
    if (written !== path) renameSync(written, path)
  } catch (error) {
    rmSync(written, { force: true })
    throw error
  } finally {
    closeSync(file)
  }

  // The file's folder may be new too. Not every system can open or flush a folder.
  for (const folder of [dirname(path), resolve(path, '../..')]) {
    using files = new DisposableStack()
    orNull(() => fsyncSync(files.adopt(openSync(folder, 'r'), closeSync)))
  }
}
