const u32 = 2 ** 32

/**
 * Reads what a `ByteWriter` wrote. A failed read returns zero or no bytes and marks the reader as
 * failed, so that a decoder needs to check `isComplete` only once, at the end.
 */
export class ByteReader {
  readonly #bytes: Uint8Array
  readonly #view: DataView
  #offset = 0
  #hasFailed = false

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes
    this.#view = viewOf(bytes)
  }

  get bytesLeft(): number {
    return this.#bytes.length - this.#offset
  }

  /** Whether every read succeeded and no bytes remain. */
  get isComplete(): boolean {
    return !this.#hasFailed && this.bytesLeft === 0
  }

  byte(): number {
    const at = this.#skip(1)
    return at === null ? 0 : this.#view.getUint8(at)
  }

  uint53(): number {
    const at = this.#skip(8)
    if (at === null) return 0
    const value = this.#view.getUint32(at) * u32 + this.#view.getUint32(at + 4)
    return Number.isSafeInteger(value) ? value : this.fail(0)
  }

  /** Reads an item count. It fails if that many items of `bytesEach` cannot fit in the input. */
  count(bytesEach: number, max = Infinity): number {
    const count = this.uint53()
    return count <= max && count * bytesEach <= this.bytesLeft ? count : this.fail(0)
  }

  /** Reads a length-prefixed byte string. The result is a view of the input, not a copy. */
  lengthPrefixed(): Uint8Array {
    const at = this.#skip(4)
    const start = at === null ? null : this.#skip(this.#view.getUint32(at))
    return this.#bytes.subarray(start ?? this.#offset, this.#offset)
  }

  #skip(count: number): number | null {
    const at = this.#offset
    if (count > this.bytesLeft || this.#hasFailed) return this.fail(null)
    this.#offset += count
    return at
  }

  /** Marks the input as malformed, and returns `placeholder`. */
  fail<T>(placeholder: T): T {
    this.#hasFailed = true
    return placeholder
  }
}

/** Writes big-endian integers and byte strings to a buffer that grows as needed. */
export class ByteWriter {
  #bytes: Uint8Array
  #view: DataView
  #length = 0

  constructor(expectedBytes: number) {
    this.#bytes = Buffer.allocUnsafe(expectedBytes)
    this.#view = viewOf(this.#bytes)
  }

  byte(value: number): void {
    // Grow first, because that may replace the view.
    const at = this.#grow(1)
    this.#view.setUint8(at, value)
  }

  /** Writes an integer from 0 to 2^53 - 1 in eight bytes. */
  uint53(value: number): void {
    const at = this.#grow(8)
    this.#view.setUint32(at, value / u32)
    this.#view.setUint32(at + 4, value % u32)
  }

  /** Writes length(4) and the bytes. */
  lengthPrefixed(bytes: Uint8Array): void {
    const at = this.#grow(4 + bytes.length)
    this.#view.setUint32(at, bytes.length)
    this.#bytes.set(bytes, at + 4)
  }

  finish(): Uint8Array {
    return this.#bytes.subarray(0, this.#length)
  }

  /** Reserves `count` bytes and returns their offset. */
  #grow(count: number): number {
    const at = this.#length
    this.#length += count
    if (this.#length > this.#bytes.length) {
      const larger = Buffer.allocUnsafe(Math.max(this.#length, this.#bytes.length * 2))
      larger.set(this.#bytes)
      this.#bytes = larger
      this.#view = viewOf(larger)
    }
    return at
  }
}

const viewOf = ({ buffer, byteOffset, byteLength }: Uint8Array): DataView =>
  new DataView(buffer, byteOffset, byteLength)
