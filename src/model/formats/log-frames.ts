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

/** Prefixes `message` with its frame header. */
export function encodeLogFrame(stream: LogFrame['stream'], message: Uint8Array): Uint8Array {
  const frame = new Uint8Array(headerBytes + message.length)
  frame[0] = streamIds[stream]
  new DataView(frame.buffer).setUint32(4, message.length)
  frame.set(message, headerBytes)
  return frame
}

/** Decodes frames from chunks that may end anywhere. */
export class LogFrameDecoder {
  #pending: Uint8Array = new Uint8Array(0);

  /**
   * Adds a chunk and yields the frames that are now complete.
   *
   * @throws Error if a frame exceeds 64 MiB, which means that the input is not in this format.
   */
  *decode(chunk: Uint8Array): Generator<LogFrame> {
    this.#pending = this.#pending.length === 0 ? chunk : concat(this.#pending, chunk)
    while (this.#pending.length >= headerBytes) {
      const bytes = this.#pending
      const end = headerBytes + new DataView(bytes.buffer, bytes.byteOffset).getUint32(4)
      if (end > maxFrameBytes) throw new Error("the log is not in Docker's multiplexed format")
      if (bytes.length < end) return
      this.#pending = bytes.subarray(end)
      const stream = bytes[0] === streamIds.stderr ? 'stderr' : 'stdout'
      yield { stream, message: bytes.subarray(headerBytes, end) }
    }
  }
}

function concat(first: Uint8Array, second: Uint8Array): Uint8Array {
  const joined = new Uint8Array(first.length + second.length)
  joined.set(first)
  joined.set(second, first.length)
  return joined
}
