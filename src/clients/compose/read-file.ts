// How the pure loader gets the files of a project.
import { decodeText, notText } from '#model/formats/text-file.ts'
import { reject, type SourcePosition } from './syntax/diagnostics.ts'

/** Returns the content of a file, or the reason why it cannot be read. */
export type ReadFile = (path: string) => Uint8Array | string

/** The reason for a path at which there is no file. Only such a file may be left out as optional. */
export const noSuchFile = 'no such file'

/**
 * Reads a text file that the value at `at` names.
 *
 * @throws InvalidValueError if it cannot be read or decoded.
 */
export function readTextFile(readFile: ReadFile, path: string, at: SourcePosition): string {
  const content = readFile(path)
  const fail = (reason: string): never =>
    reject(at, `cannot read ${at.file === path ? 'the file' : path}: ${reason}`)
  return typeof content === 'string' ? fail(content) : (decodeText(content) ?? fail(notText))
}
