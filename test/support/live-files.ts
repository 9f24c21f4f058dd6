// Reads the files of a running program, which may rename or delete one at any time.
import { closeSync, fstatSync, openSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

/** A file as it was when it was opened. */
export interface LiveFile {
  readonly path: string
  readonly bytes: Buffer
  readonly permissions: number
}

/** Reads each file below a directory. One that has gone since the listing is left out. */
export function readLiveFiles(directory: string): LiveFile[] {
  const entries = readdirSync(directory, { withFileTypes: true, recursive: true })
  return entries.filter((it) => it.isFile()).flatMap((it) => read(join(it.parentPath, it.name)))
}

function read(path: string): LiveFile[] {
  let fd: number | undefined
  try {
    fd = openSync(path, 'r')
    return [{ path, bytes: readFileSync(fd), permissions: fstatSync(fd).mode & 0o777 }]
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return []
    throw error
  } finally {
    if (fd !== undefined) closeSync(fd)
  }
}
