// Request fields whose names a task may confuse, as in Traefik's `aliasHeadersStrategy`.
import { foldedNameByte } from '../http/message/char-classes.ts'
import type { EditableFields } from '../http/message/editable-fields.ts'

const dash = 0x2d

/**
 * Removes the fields whose names have punctuation other than `-`, and returns whether there were any.
 * CGI, PHP and WSGI read both `X_User` and `X.User` as `X-User` (RFC 3875 §4.1.18).
 */
export function removeAmbiguousHeaders(fields: EditableFields): boolean {
  let hasAlias = false
  for (let index = 0; index < fields.fieldCount; index++) {
    if (!isAlias(fields.bytes, fields.nameFrom(index), fields.nameTo(index))) continue
    fields.removeAt(index)
    hasAlias = true
  }
  return hasAlias
}

function isAlias(bytes: Uint8Array, from: number, to: number): boolean {
  for (let at = from; at < to; at++) {
    const byte = bytes[at] ?? 0
    if (byte !== dash && foldedNameByte[byte] === dash) return true
  }
  return false
}
