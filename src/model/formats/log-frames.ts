// Docker's multiplexed stream (`application/vnd.docker.multiplexed-stream`), which carries stdout
// and stderr in one response. Each frame is:
//
//   stream (1 byte: 1 stdout, 2 stderr) | 0 (3 bytes) | length (4 bytes, big-endian) | message

const headerBytes = 8
const maxFrameBytes = 64 * 1024 * 1024
const streamIds = { stdout: 1, stderr: 2 } as const

/** One message of a log, and the stream to which it was written. */
export interface LogFrame {
  readonly stream: 'stdout' | 'stderr'
  readonly message: Uint8Array
}

/** Returns the header of the frame for a message. */
export function encodeFrameHeader({ stream, message }: LogFrame): Uint8Array {
  const { length } = message
  return Uint8Array.of(
    streamIds[stream],
    0,
    0,
    0,
    length >>> 24,
    length >>> 16,
    length >>> 8,
    length,
  )
}

/** Prefixes `message` with its frame header. */
export const encodeLogFrame = (stream: LogFrame['stream'], message: Uint8Array): Uint8Array =>
  concat([encodeFrameHeader({ stream, message }), message])

/** Decodes frames from chunks that may end anywhere. Use only one of its methods. */
export class LogFrameDecoder {
  readonly #header = new DataView(new ArrayBuffer(headerBytes))
  #filledBytes = 0
  /** The bytes that are still to come of the current message. */
  #missingBytes = 0
  #pieces: Uint8Array[] = [];

  /**
   * Adds a chunk and yields the frames that are now complete.
   *
   * @throws Error if a frame exceeds 64 MiB, which means that the input is not in this format.
   */
  *decode(chunk: Uint8Array): Generator<LogFrame> {
    for (const piece of this.decodePieces(chunk)) {
      if (this.#missingBytes > 0) this.#pieces.push(piece.message)
      else if (this.#pieces.length === 0) yield piece
      else yield { ...piece, message: concat([...this.#pieces.splice(0), piece.message]) }
    }
  }

  /** Like `decode`, for output whose frames mean nothing. It yields each piece at once, and copies none. */
  *decodePieces(chunk: Uint8Array): Generator<LogFrame> {
    const header = this.#header
    for (let at = 0; at < chunk.length;) {
      if (this.#missingBytes === 0) {
        header.setUint8(this.#filledBytes++, chunk[at++] ?? 0)
        if (this.#filledBytes < headerBytes) continue
        this.#filledBytes = 0
        this.#missingBytes = header.getUint32(4)
        if (headerBytes + this.#missingBytes > maxFrameBytes) {
          throw new Error("the log is not in Docker's multiplexed format")
        }
        if (this.#missingBytes > 0 && at === chunk.length) return
      }

      const message = chunk.subarray(at, at + this.#missingBytes)
      at += message.length
      this.#missingBytes -= message.length
      yield { stream: header.getUint8(0) === streamIds.stderr ? 'stderr' : 'stdout', message }
    }
  }
}

function concat(parts: readonly Uint8Array[]): Uint8Array {
  const joined = new Uint8Array(parts.reduce((sum, { length }) => sum + length, 0))
  let at = 0
  for (const part of parts) {
    joined.set(part, at)
    at += part.length
  }
  return joined
}
