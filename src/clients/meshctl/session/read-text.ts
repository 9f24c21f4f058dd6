// Reads the text files that an operator names.
import { readFile } from 'node:fs/promises'
import { buffer } from 'node:stream/consumers'
import { decodeText, notText } from '#model/formats/text-file.ts'
import { fileError } from './command-error.ts'
import type { CliIo } from './session.ts'

/**
 * Returns the text in the bytes of a file.
 *
 * @throws CommandError (usage) if they cannot be decoded.
 */
export function textOfFile(file: string, bytes: Uint8Array): string {
  const text = decodeText(bytes)
  if (text === null) throw fileError(`cannot read ${file}`, notText)
  return text
}

/**
 * Reads a text file. With `io`, the name `-` means standard input.
 *
 * @throws CommandError (usage) if it cannot be read.
 */
export async function readText(file: string, io?: CliIo): Promise<string> {
  const reading = io && file === '-' ? buffer(io.input()) : readFile(file)
  const bytes = await reading.catch((error: unknown) => {
    throw fileError(`cannot read ${file}`, error)
  })
  return textOfFile(file, bytes)
}
