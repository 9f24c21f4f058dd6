import { clearList, type BodyData } from '../http/message/message.ts'

/** A request is no longer retried once more of its body than this has been sent. */
const maxBodyBytes = 64 * 1024

/** Keeps a copy of a request body, so that the request can be sent to another task. */
export class RetryBuffer {
  /** The body as it was sent so far. */
  readonly chunks: Uint8Array[] = []
  /**
   * Whether the request may be sent again, so that its body is kept. Set at the start of a request.
   */
  isRetryable = false

  /** Copies the part of the body that was just read from `bytes`. */
  append(bytes: Uint8Array, { dataBytes, ranges, trailer }: BodyData): void {
    if (!this.isRetryable) return
    if (dataBytes > maxBodyBytes) {
      this.isRetryable = false
      this.clear()
      return
    }
    for (let at = 0; at < ranges.length; at += 2) {
      this.chunks.push(bytes.slice(ranges[at] ?? 0, ranges[at + 1] ?? 0))
    }
    if (trailer !== null) this.chunks.push(trailer)
  }

  clear(): void {
    clearList(this.chunks)
  }
}
