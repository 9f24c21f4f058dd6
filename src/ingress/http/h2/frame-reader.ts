import { copyBytes } from '#platform/io/byte-buffer.ts'
import { ObjectPool } from '#platform/io/object-pool.ts'
import {
  errorCodes,
  frameFlags,
  frameHeaderBytes,
  frameTypes,
  maxPayloadBytes,
  readInt31,
  settingBytes,
} from './frame.ts'

const { noError, protocolError, frameSizeError } = errorCodes
const priorityBytes = 5
const noBytes = new Uint8Array(0)

/**
 * The pool of buffers for frames that span several reads. A connection holds a buffer only while a
 * frame is incomplete.
 */
const buffers = new ObjectPool(() => new Uint8Array(frameHeaderBytes + maxPayloadBytes), 64)

/**
 * Splits received bytes into frames, and applies the rules of RFC 9113 §6 that need no state. A frame
 * that arrives in one read is not copied. The fields describe the last complete frame.
 */
export class FrameReader {
  type = 0
  flags = 0
  streamId = 0
  /** The size of the payload with its padding, which is what flow control counts. */
  length = 0
  /** The payload without padding and priority is `bytes[from, to)`, until the next call. */
  bytes: Uint8Array = noBytes
  from = 0
  to = 0
  /** The position after the bytes that the last call has consumed. */
  endsAt = 0
  /** After `invalid`: the code of the connection error. */
  errorCode: number = noError
  #buffer: Uint8Array<ArrayBuffer> | null = null
  #bufferedBytes = 0

  /** Consumes input up to the end of the next frame. `invalid` is final. */
  read(bytes: Uint8Array, from: number, to: number): 'complete' | 'incomplete' | 'invalid' {
    if (this.#bufferedBytes === 0 && to - from >= frameHeaderBytes) {
      if (!this.#readHeader(bytes, from)) return 'invalid'
      this.endsAt = from + frameHeaderBytes + this.length
      if (this.endsAt <= to) return this.#readPayload(bytes, from + frameHeaderBytes)
    }
    const buffer = (this.#buffer ??= buffers.acquire())
    this.endsAt = from
    if (!this.#fill(buffer, frameHeaderBytes, bytes, to)) return 'incomplete'
    if (!this.#readHeader(buffer, 0)) return 'invalid'
    if (!this.#fill(buffer, frameHeaderBytes + this.length, bytes, to)) return 'incomplete'
    this.#bufferedBytes = 0
    return this.#readPayload(buffer, frameHeaderBytes)
  }

  /** Gives up the last frame's memory. Call it when there is no more input for now. */
  release(): void {
    this.bytes = noBytes
    if (this.#buffer === null || this.#bufferedBytes > 0) return
    buffers.release(this.#buffer)
    this.#buffer = null
  }

  has(flag: number): boolean {
    return (this.flags & flag) !== 0
  }

  /** Copies input until the buffer has `size` bytes. Returns whether it has them. */
  #fill(buffer: Uint8Array, size: number, bytes: Uint8Array, to: number): boolean {
    const length = Math.max(0, Math.min(size - this.#bufferedBytes, to - this.endsAt))
    copyBytes(bytes, this.endsAt, this.endsAt + length, buffer, this.#bufferedBytes)
    this.endsAt += length
    this.#bufferedBytes += length
    return this.#bufferedBytes >= size
  }

  #readHeader(bytes: Uint8Array, at: number): boolean {
    this.length = ((bytes[at] ?? 0) << 16) | ((bytes[at + 1] ?? 0) << 8) | (bytes[at + 2] ?? 0)
    this.type = bytes[at + 3] ?? 0
    this.flags = bytes[at + 4] ?? 0
    this.streamId = readInt31(bytes, at + 5)
    if (this.length <= maxPayloadBytes) return true
    this.errorCode = frameSizeError
    return false
  }

  #readPayload(bytes: Uint8Array, from: number): 'complete' | 'invalid' {
    this.bytes = bytes
    this.from = from
    this.to = from + this.length
    this.errorCode = this.#validate()
    return this.errorCode === noError ? 'complete' : 'invalid'
  }

  #validate(): number {
    const { length } = this
    const hasStream = this.streamId !== 0

    switch (this.type) {
      case frameTypes.data:
        return hasStream ? this.#stripPadding() : protocolError
      case frameTypes.headers:
        if (!hasStream) return protocolError
        return this.#stripPadding() || (this.has(frameFlags.priority) ? this.#stripPriority() : 0)
      case frameTypes.priority:
        return check(hasStream, length === priorityBytes) || this.#stripPriority()
      case frameTypes.rstStream:
        return check(hasStream, length === 4)
      case frameTypes.settings:
        return check(!hasStream, (this.has(frameFlags.ack) ? length : length % settingBytes) === 0)
      case frameTypes.pushPromise:
        // A client cannot push, and the proxy's SETTINGS forbid it to tasks.
        return protocolError
      case frameTypes.ping:
        return check(!hasStream, length === 8)
      case frameTypes.goAway:
        return check(!hasStream, length >= 8)
      case frameTypes.windowUpdate:
        return check(true, length === 4)
      case frameTypes.continuation:
        return check(hasStream, true)
      default:
        return noError
    }
  }

  #stripPadding(): number {
    if (!this.has(frameFlags.padded)) return noError
    if (this.length === 0) return frameSizeError
    this.to -= this.bytes[this.from++] ?? 0
    return this.to < this.from ? protocolError : noError
  }

  /**
   * Skips a frame's priority fields, and returns an error code. Priorities are ignored (§5.3.2),
   * but a stream must not depend on itself (RFC 7540 §5.3.1).
   */
  #stripPriority(): number {
    if (this.to - this.from < priorityBytes) return protocolError
    const dependency = readInt31(this.bytes, this.from)
    this.from += priorityBytes
    return dependency === this.streamId ? protocolError : noError
  }
}

function check(isStreamValid: boolean, isSizeValid: boolean): number {
  if (!isStreamValid) return protocolError
  return isSizeValid ? noError : frameSizeError
}
