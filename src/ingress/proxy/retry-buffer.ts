import { copyOf } from '#platform/io/byte-buffer.ts'
import { SavedBytes } from '#platform/io/saved-bytes.ts'
import type { BodyData } from '../http/message/message.ts'
import type { UpstreamStream } from '../http/message/streams.ts'

/** A request is no longer retried once more of its body than this has been sent. */
const maxBodyBytes = 64 * 1024

/** Keeps a copy of a request body, so that the request can be sent to another task. */
export class RetryBuffer {
  /**
   * Whether the request may be sent again, so that its body is kept. Set at the start of a request.
   */
  isRetryable = false
  /** The body as it was sent so far. */
  readonly #body = new SavedBytes()

  /** Copies the part of the body that was just read from `bytes`. */
  append(bytes: Uint8Array, { dataBytes, ranges, trailer }: BodyData): void {
    if (!this.isRetryable) return
    if (dataBytes > maxBodyBytes) {
      this.isRetryable = false
      this.clear()
      return
    }
    for (let at = 0; at < ranges.length; at += 2) {
      this.#body.append(bytes, ranges[at] ?? 0, ranges[at + 1] ?? 0)
    }
    if (trailer !== null) this.#body.append(trailer, 0, trailer.length)
  }

  /** Sends what earlier attempts have sent. The stream gets a copy, which may outlive the request. */
  sendTo(stream: UpstreamStream): void {
    if (this.#body.length > 0) stream.sendSaved(copyOf(this.#body))
  }

  clear(): void {
    this.#body.discard()
  }
}
