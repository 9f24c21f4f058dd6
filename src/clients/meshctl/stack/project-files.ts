// Reads the local files of a stack, within a size limit, and warns of those outside its project.
import { closeSync, existsSync, openSync, readSync, realpathSync, statSync } from 'node:fs'
import { dirname, resolve } from 'node:path'
import { orNull } from '#mesh/base/mesh-error.ts'
import { readAtMost } from '#platform/runtime/read-at-most.ts'
import type { LoadOptions } from '../../compose/load.ts'
import { noSuchFile, type ReadFile } from '../../compose/read-file.ts'
import type { Diagnostics } from '../../compose/syntax/diagnostics.ts'
import { toCommandError } from '../session/command-error.ts'
import type { CliIo } from '../session/session.ts'

const maxFileBytes = 16 * 1024 * 1024
const tooLarge = 'it is larger than 16 MiB'

/** The paths that the operator gave on the command line. `-` is standard input. */
type NamedFiles = Pick<LoadOptions, 'files' | 'envFiles'>

/** The local files of a stack during one command. Each is read once, because a pipe allows no more. */
export class ProjectFiles {
  readonly #contents = new Map<string, Uint8Array | string>()

  /** Reads a file that the operator has chosen. */
  readonly read: ReadFile = (path) => this.#contents.getOrInsertComputed(path, readBounded)

  /** Returns the function that reads a project's files, and warns of those outside its folder. */
  async open(
    io: CliIo,
    { files, envFiles = [] }: NamedFiles,
    diagnostics: Diagnostics,
  ): Promise<ReadFile> {
    if (files.includes('-')) {
      this.#contents.set('-', (await readAtMost(io.input(), maxFileBytes)) ?? tooLarge)
    }
    const named = [...files, ...envFiles].map(realPathOf)
    const folders = files.map(projectFolderOf)
    const isOutside = (real: string): boolean =>
      !named.includes(real) && !folders.some((folder) => real.startsWith(folder))

    return (path) => {
      const content = this.read(path)
      const real = realPathOf(path)
      if (content.length > 0 && typeof content !== 'string' && path !== '-' && isOutside(real)) {
        const message = "the stack reads this file, which is outside the project's folder"
        diagnostics.warn({ file: real, line: 0, key: '' }, message)
      }
      return content
    }
  }
}

/**
 * Returns the real path of a Compose file's folder, with a trailing slash. For standard input and
 * pipes it is the working directory.
 */
function projectFolderOf(file: string): string {
  const isFile = file !== '-' && existsSync(file) && statSync(file).isFile()
  return realPathOf(isFile ? dirname(file) : '.').replace(/\/?$/, '/')
}

function realPathOf(path: string): string {
  return orNull(() => realpathSync(path)) ?? resolve(path)
}

/**
 * Reads a file of at most 16 MiB, or returns the reason why it cannot. The size that `stat` reports
 * is 0 for pipes and devices, so the bytes are counted.
 */
function readBounded(path: string): Uint8Array | string {
  try {
    using stack = new DisposableStack()
    const fd = stack.adopt(openSync(path, 'r'), closeSync)
    const buffer = Buffer.allocUnsafe(64 * 1024)
    const chunks: Buffer[] = []
    for (let size = 0; size <= maxFileBytes;) {
      const count = readSync(fd, buffer)
      if (count === 0) return Buffer.concat(chunks)
      chunks.push(Buffer.from(buffer.subarray(0, count)))
      size += count
    }
    return tooLarge
  } catch (error) {
    const { code = '' } = error as NodeJS.ErrnoException
    if (['ENOENT', 'ENOTDIR', 'EISDIR'].includes(code)) return noSuchFile
    return toCommandError(error).message.replace(/^E[A-Z]+: ([^,]*).*/s, '$1')
  }
}
