/** Length-prefixed framing for byte streams, and validated JSON decoding for all mesh protocols. */
import * as z from 'zod'

const headerBytes = 4

/** Prefixes the payload with its length, as a 32-bit big-endian integer. */
export function encodeFrame(payload: Uint8Array): Uint8Array {
  const frame = new Uint8Array(headerBytes + payload.length)
  new DataView(frame.buffer).setUint32(0, payload.length)
  frame.set(payload, headerBytes)
  return frame
}

/** The result of decoding invalid input. `refused` is the reason, for the log or for the sender. */
export interface FrameRefused {
  readonly refused: string
}

const initialAllocationBytes = 16 * 1024

/**
 * Splits a byte stream into frame payloads. An oversized frame is refused as soon as its header is
 * read. Memory grows with the bytes received, not with the declared length or the number of chunks.
 */
export class FrameSplitter {
  readonly #maxBytes: number
  readonly #header = new Uint8Array(headerBytes)
  #headerFilled = 0
  #length = 0
  #payload = new Uint8Array(0)
  #filled = 0
  #refused: string | null = null

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes
  }

  /** The bytes received of the current incomplete frame. */
  get bufferedBytes(): number {
    return this.#headerFilled + this.#filled
  }

  /** Returns the payloads that this chunk completes. After a refusal, all input is refused. */
  push(chunk: Uint8Array): Uint8Array[] | FrameRefused {
    if (this.#refused !== null) return { refused: this.#refused }
    const payloads: Uint8Array[] = []
    let at = 0
    while (at < chunk.length) {
      if (this.#headerFilled < headerBytes) at += this.#readHeader(chunk.subarray(at))
      else at += this.#readPayload(chunk.subarray(at))
      if (this.#headerFilled < headerBytes) continue
      if (this.#length > this.#maxBytes) return this.#refuse()
      if (this.#filled === this.#length) payloads.push(this.#finish())
    }
    return payloads
  }

  #readHeader(chunk: Uint8Array): number {
    const part = chunk.subarray(0, headerBytes - this.#headerFilled)
    this.#header.set(part, this.#headerFilled)
    this.#headerFilled += part.length
    if (this.#headerFilled === headerBytes) {
      this.#length = new DataView(this.#header.buffer).getUint32(0)
    }
    return part.length
  }

  /**
   * Adds bytes of `chunk` to the current payload, and returns how many it took. It copies them,
   * because the socket owns the chunk and a small view would pin a large slab.
   */
  #readPayload(chunk: Uint8Array): number {
    const part = chunk.subarray(0, this.#length - this.#filled)
    const needed = this.#filled + part.length
    if (needed > this.#payload.length) {
      const doubled = Math.max(needed, this.#payload.length * 2, initialAllocationBytes)
      const larger = new Uint8Array(Math.min(this.#length, doubled))
      larger.set(this.#payload.subarray(0, this.#filled))
      this.#payload = larger
    }
    this.#payload.set(part, this.#filled)
    this.#filled = needed
    return part.length
  }

  /** Returns the payload, in a buffer of exactly its length, and starts the next frame. */
  #finish(): Uint8Array {
    const payload = this.#payload
    this.#payload = new Uint8Array(0)
    this.#headerFilled = 0
    this.#filled = 0
    return payload
  }

  #refuse(): FrameRefused {
    this.#refused = `a frame of ${this.#length} bytes is longer than the limit of ${this.#maxBytes}`
    this.#headerFilled = 0
    return { refused: this.#refused }
  }
}

const encoder = new TextEncoder()
const decoder = new TextDecoder('utf-8', { fatal: true })

/** Encodes a value as UTF-8 JSON. */
export const encodeJson = (value: unknown): Uint8Array => encoder.encode(JSON.stringify(value))

/** Parses untrusted bytes as JSON and validates them against `schema`. It never throws. */
export function decodeJson<T>(schema: z.ZodType<T>, bytes: Uint8Array): T | FrameRefused {
  let value: unknown
  try {
    value = JSON.parse(decoder.decode(bytes))
  } catch {
    return { refused: 'not JSON' }
  }
  const parsed = schema.safeParse(value)
  if (parsed.success) return parsed.data
  const [first] = parsed.error.issues
  const path = first === undefined ? '' : first.path.join('.')
  return { refused: `${path === '' ? 'message' : path}: ${first?.message ?? 'not understood'}` }
}

/** Like `decodeJson`, but refuses input longer than `maxBytes` without parsing it. */
export function decodeBounded<T>(
  schema: z.ZodType<T>,
  bytes: Uint8Array,
  maxBytes: number,
): T | FrameRefused {
  if (bytes.length > maxBytes) return { refused: `longer than ${maxBytes} bytes` }
  return decodeJson(schema, bytes)
}

/** The encoder and validating decoder of a message that is sent as plain JSON. */
export interface JsonCodec<T> {
  readonly encode: (message: T) => Uint8Array
  readonly decode: (bytes: Uint8Array) => T | FrameRefused
}

/** Creates the codec of a schema without transforms. Its decoder refuses more than `maxBytes`. */
export function jsonCodec<T>(schema: z.ZodType<T>, maxBytes = Infinity): JsonCodec<T> {
  return { encode: encodeJson, decode: (bytes) => decodeBounded(schema, bytes, maxBytes) }
}

/** Whether a decoder refused its input. */
export const isRefused = (result: unknown): result is FrameRefused =>
  typeof result === 'object' && result !== null && 'refused' in result

/**
 * Whether `value` is nested at most `levels` deep. `JSON.parse` accepts any depth, but recursive
 * code would later overflow the stack and end the process. Check all free-form input with this.
 */
export function isNestedWithin(value: unknown, levels: number): boolean {
  if (typeof value !== 'object' || value === null) return true
  if (levels === 0) return false
  for (const inner of Array.isArray(value) ? value : Object.values(value)) {
    if (typeof inner === 'object' && !isNestedWithin(inner, levels - 1)) return false
  }
  return true
}
