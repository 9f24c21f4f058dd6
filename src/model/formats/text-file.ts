// Turns the bytes of a file that a person has saved into text.
import { getBOMEncoding } from '@exodus/bytes/encoding-lite.js'

/** Why `decodeText` returns null, as the end of "cannot read FILE: …". */
export const notText = 'it is neither UTF-8 nor UTF-16 with a byte order mark; save it as UTF-8'

/** Returns the text of a file with every line end as `\n`, or null if it cannot be decoded. */
export function decodeText(bytes: Uint8Array): string | null {
  try {
    const text = new TextDecoder(getBOMEncoding(bytes) ?? 'utf-8', { fatal: true }).decode(bytes)
    return text.includes('\0') ? null : text.replaceAll(/\r\n?/g, '\n')
  } catch {
    return null
  }
}
