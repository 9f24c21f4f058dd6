import { errorName, wouldBlock } from '../kernel/syscalls.ts'
import type { TapQueue } from '../kernel/tap.ts'

/** The largest frame of a TAP: a virtio header, an Ethernet header and a full IPv4 packet. */
export const maxTapFrameBytes = 10 + 14 + 65_535

/**
 * The most that one iteration reads from one TAP queue, so that the queue cannot starve the
 * connections.
 */
const maxBatch = { frames: 128, bytes: 192 * 1024 } as const

/** Holds the frame during `onFrame`, for all queues of the thread. */
export const tapBuffer = new Uint8Array(maxTapFrameBytes)

/** Receives the events of a TAP queue. */
export interface TapHandler {
  /**
   * Delivers one frame, in the first `length` bytes. They may be changed, and are valid only during
   * the call.
   */
  onFrame(bytes: Uint8Array, length: number): void
  /** The last event: reading failed with this errno name, and the queue is closed. */
  onClosed(code: string): void
}

/** Reads the frames of a TAP queue in batches. */
export class TapReader {
  readonly #queue: TapQueue
  readonly #handler: TapHandler
  readonly #closeQueue: () => void
  isClosed = false

  /** @param closeQueue - Stops the engine's readiness events and closes the descriptor. */
  constructor(queue: TapQueue, handler: TapHandler, closeQueue: () => void) {
    this.#queue = queue
    this.#handler = handler
    this.#closeQueue = closeQueue
  }

  /** Delivers one batch of frames. The queue may hold more afterwards. */
  readBatch(): void {
    let bytes = 0
    for (let frames = 0; frames < maxBatch.frames && bytes < maxBatch.bytes; frames++) {
      if (this.isClosed) return
      const length = this.#queue.read(tapBuffer)
      if (length === wouldBlock) return
      if (length < 0) return this.fail(errorName(-length))
      bytes += length
      this.#handler.onFrame(tapBuffer, length)
    }
  }

  fail(code: string): void {
    if (this.isClosed) return
    this.close()
    this.#handler.onClosed(code)
  }

  close(): void {
    if (this.isClosed) return
    this.isClosed = true
    this.#closeQueue()
  }
}
