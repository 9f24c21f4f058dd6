import { assert } from '#mesh/base/assert.ts'
import { frameTypes } from './frame.ts'
import type { FrameWriter } from './frame-writer.ts'

/**
 * The receive window of a stream or a connection (RFC 9113 §5.2). Credit is returned only for bytes
 * that have been passed on or dropped, so the window bounds the memory that a peer can fill.
 */
export class Http2ReceiveWindow {
  readonly #initialBytes: number
  #sizeBytes: number
  #availableBytes: number
  #releasedBytes = 0

  constructor(sizeBytes: number) {
    this.#initialBytes = sizeBytes
    this.#sizeBytes = sizeBytes
    this.#availableBytes = sizeBytes
  }

  get sizeBytes(): number {
    return this.#sizeBytes
  }

  /** Whether more than half of the window was received and not released. */
  get isCrowded(): boolean {
    return this.#availableBytes + this.#releasedBytes < this.#sizeBytes / 2
  }

  /** Enlarges the window, and gives the peer the credit for it. */
  grow(bytes: number, writer: FrameWriter, streamId: number): void {
    this.#sizeBytes += bytes
    this.#availableBytes += bytes
    writer.word(frameTypes.windowUpdate, streamId, bytes)
  }

  /** Restores the initial window, for a new stream. */
  reset(): void {
    this.#sizeBytes = this.#initialBytes
    this.#availableBytes = this.#sizeBytes
    this.#releasedBytes = 0
  }

  /** Counts a received frame. Returns false if the peer had no credit for it. */
  tryConsume(bytes: number): boolean {
    this.#availableBytes -= bytes
    return this.#availableBytes >= 0
  }

  /**
   * Gives credit back to the peer by WINDOW_UPDATE, in steps of a quarter of the window unless the
   * peer is about to run out.
   *
   * @throws InvariantError if more bytes are released than were received.
   */
  release(bytes: number, writer: FrameWriter, streamId: number): void {
    this.#releasedBytes += bytes
    const creditBytes = this.#availableBytes + this.#releasedBytes
    assert(creditBytes <= this.#sizeBytes, 'the credit of a receive window is at most its size')

    const stepBytes = Math.min(this.#sizeBytes / 4, this.#availableBytes)
    if (this.#releasedBytes === 0 || this.#releasedBytes < stepBytes) return
    writer.word(frameTypes.windowUpdate, streamId, this.#releasedBytes)
    this.#availableBytes += this.#releasedBytes
    this.#releasedBytes = 0
  }
}
