// Byte constants and lookup tables for the HTTP grammar (RFC 9110 §5). A table holds 1 for each
// byte of its class, so that parsers can scan raw bytes without creating strings.
export const cr = 0x0d
export const lf = 0x0a
export const space = 0x20
export const tab = 0x09
export const comma = 0x2c
export const slash = 0x2f
export const colon = 0x3a
export const semicolon = 0x3b

/** RFC 9110 §5.6.2 `tchar`: the bytes of method names, field names and codings. */
export const isTokenByte: Uint8Array = tableOf(/[!#$%&'*+.^_`|~0-9A-Za-z-]/)

/** The bytes allowed within a line: tab, printable ASCII and `obs-text`, but no other controls. */
export const isTextByte: Uint8Array = tableOf(/[\t\x20-\x7e\x80-\xff]/)

/** The bytes of a request target: printable ASCII except space and `#`. */
export const isTargetByte: Uint8Array = tableOf(/[!-"$-~]/)

/** The bytes of a query. Clients such as curl leave UTF-8 unescaped there, and Traefik passes it. */
export const isQueryByte: Uint8Array = tableOf(/[!-~\x80-\xff]/)

/** RFC 3986 `reg-name` without percent-encoding, and without the comma that separates list items. */
export const isRegNameByte: Uint8Array = tableOf(/[A-Za-z0-9._~!$&'()*+;=-]/)

/** Each byte in lower case, with `-` for `_`. */
export const foldedByte: Uint8Array = Uint8Array.from({ length: 256 }, (_, byte) => {
  if (byte >= 0x41 && byte <= 0x5a) return byte + 0x20
  return byte === 0x5f ? 0x2d : byte
})

/**
 * Normalises a byte of a field name: lower case, and `-` for all punctuation. A variable of CGI
 * (RFC 3875 §4.1.18) has only letters, digits and `_`, so different names may end in the same one.
 */
export const foldedNameByte: Uint8Array = foldedByte.map((folded, byte) =>
  isTokenByte[byte] === 1 && !/[a-z\d]/.test(String.fromCharCode(folded)) ? 0x2d : folded,
)

/** The value of a hexadecimal digit, 255 for every other byte. */
export const hexValue: Uint8Array = Uint8Array.from({ length: 256 }, (_, byte) => {
  const digit = '0123456789abcdef'.indexOf(String.fromCharCode(byte).toLowerCase())
  return digit < 0 || byte >= 0x80 ? 255 : digit
})

/** Whether a byte is optional whitespace (RFC 9110 §5.6.3). */
export const isBlank = (byte: number | undefined): boolean => byte === space || byte === tab

/** Returns the position of the first byte that is not in the table `allowed`, or `to`. */
export function skipWhile(
  allowed: Uint8Array,
  bytes: Uint8Array,
  from: number,
  to: number,
): number {
  let at = from
  while (at < to && allowed[bytes[at] ?? 0] === 1) at++
  return at
}

/**
 * The views that `wordsOf` has made. They are cached, because the same few slabs are parsed
 * repeatedly.
 */
const wordViews = new WeakMap<Uint8Array, DataView>()

/** Returns a view for reading `bytes` four at a time. */
export function wordsOf(bytes: Uint8Array): DataView {
  const known = wordViews.get(bytes)
  if (known !== undefined) return known
  const words = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
  wordViews.set(bytes, words)
  return words
}

/**
 * Skips printable ASCII four bytes at a time, and may stop up to three bytes early. The subtraction
 * sets the high bit of a byte below 0x20, and the addition sets that of 0x7f.
 */
export function skipPrintable(words: DataView, from: number, to: number): number {
  let at = from
  for (; at + 4 <= to; at += 4) {
    const word = words.getInt32(at, true)
    if ((((word - 0x20202020) | (word + 0x01010101) | word) & 0x80808080) !== 0) break
  }
  return at
}

/** Encodes `text` with one byte for each character. */
export function ascii(text: string): Uint8Array {
  const bytes = new Uint8Array(text.length)
  for (let at = 0; at < text.length; at++) bytes[at] = text.charCodeAt(at)
  return bytes
}

/** Decodes a range of `bytes` with one character for each byte. */
export const latin1 = (bytes: Uint8Array, from = 0, to = bytes.length): string =>
  Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('latin1', from, to)

/** Returns the table of the bytes that match `pattern`. */
export function tableOf(pattern: RegExp): Uint8Array {
  return Uint8Array.from({ length: 256 }, (_, byte) =>
    pattern.test(String.fromCharCode(byte)) ? 1 : 0,
  )
}
