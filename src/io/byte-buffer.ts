import { copyBytes } from '../wire/copy-bytes.ts'

/** Memory, and how much of it is filled from its beginning. */
export interface ByteBuffer {
  readonly bytes: Uint8Array
  readonly length: number
}

export function copyFilled({ bytes, length }: ByteBuffer, into: Uint8Array, at: number): void {
  copyBytes(bytes, 0, length, into, at)
}

/** Not by `slice`: that of a Buffer is no copy. */
export const copyOf = ({ bytes, length }: ByteBuffer): Uint8Array =>
  new Uint8Array(bytes.subarray(0, length))
