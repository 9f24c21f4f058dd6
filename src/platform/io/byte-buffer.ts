/** A buffer whose first `length` bytes are in use. */
export interface ByteBuffer {
  readonly bytes: Uint8Array
  readonly length: number
}

/** Copies the used part of a buffer into `into` at offset `at`. */
export function copyFilled({ bytes, length }: ByteBuffer, into: Uint8Array, at: number): void {
  copyBytes(bytes, 0, length, into, at)
}

/**
 * Returns a copy of the used part. `slice` would not do, because on a `Buffer` it is only a view.
 */
export const copyOf = ({ bytes, length }: ByteBuffer): Uint8Array =>
  new Uint8Array(bytes.subarray(0, length))

/**
 * Smallest copy that uses `Buffer.prototype.copy`. For fewer bytes, a loop is faster than the call.
 */
const minNativeCopyBytes = 32

// oxlint-disable-next-line typescript/unbound-method -- `copy` accepts any Uint8Array as `this`
const { copy } = Buffer.prototype as Buffer

/**
 * Copies bytes like `target.set(source.subarray(start, end), targetStart)`, but without allocating
 * a view, which for up to 1 KiB takes longer than the copy. The caller ensures that `target` is
 * large enough.
 */
export function copyBytes(
  source: Uint8Array,
  start: number,
  end: number,
  target: Uint8Array,
  targetStart: number,
): void {
  if (end - start >= minNativeCopyBytes) copy.call(source, target, targetStart, start, end)
  else {
    for (let next = start; next < end; next++) {
      target[targetStart + next - start] = source[next] ?? 0
    }
  }
}

/** Reads a big-endian number of 32 bits. */
export function readUint32(bytes: Uint8Array, at: number): number {
  let value = 0
  for (let next = at; next < at + 4; next++) value = (value << 8) | (bytes[next] ?? 0)
  return value >>> 0
}

/** Writes a big-endian number of 32 bits. */
export function writeUint32(target: Uint8Array, at: number, value: number): void {
  target[at] = value >>> 24
  target[at + 1] = value >>> 16
  target[at + 2] = value >>> 8
  target[at + 3] = value
}
