/** The largest window of a stream. A fast stream on a path with high latency needs this much. */
export const maxWindowBytes = 1024 * 1024
/** The sum of a tunnel's windows. Up to 6 streams get the full window. */
const tunnelBytes = 6 * 1024 * 1024
/** The sum of the receive windows of all tunnels of a worker. */
const workerBytes = 13 * 1024 * 1024
/**
 * A further sum of windows for the streams that have used a bulk connection, however many others
 * are open.
 */
const bulkBytes = 4 * 1024 * 1024

/**
 * Bounds the memory that peers can make this worker hold. Each stream's window is an equal share of
 * the pool, and never zero. Credit cannot be revoked, so a peer that fills each window and keeps
 * opening streams gets 1/1 + 1/2 + 1/3 … of the pool: 47 MB for a tunnel with 4096 streams.
 */
export class WindowPool {
  readonly #bytes: number
  readonly #parent: WindowPool | null
  #bulk: WindowPool | null = null
  #streams = 0

  private constructor(bytes: number, parent: WindowPool | null) {
    this.#bytes = bytes
    this.#parent = parent
  }

  static forWorker(): WindowPool {
    return new WindowPool(workerBytes, null)
  }

  forTunnel(): WindowPool {
    return new WindowPool(tunnelBytes, this)
  }

  /** Returns the worker's pool for bulk streams. */
  forBulk(): WindowPool {
    return this.#parent?.forBulk() ?? (this.#bulk ??= new WindowPool(bulkBytes, null))
  }

  /** The current window of each stream. */
  get windowBytes(): number {
    const share = Math.ceil(this.#bytes / Math.max(this.#streams, 1))
    return Math.min(share, this.#parent?.windowBytes ?? maxWindowBytes)
  }

  addStream(): void {
    this.#streams += 1
    this.#parent?.addStream()
  }

  removeStream(): void {
    this.#streams -= 1
    this.#parent?.removeStream()
  }
}

/**
 * The receive side of one stream's flow control: the peer's remaining credit, and the received
 * bytes that are still in memory. Compare HTTP/2's stream window (RFC 9113 §5.2).
 */
export class ReceiveWindow {
  #credit = 0
  #bufferedBytes = 0

  /** Charges received bytes to the credit. Returns false if they exceed it. */
  receive(bytes: number): boolean {
    if (bytes > this.#credit) return false
    this.#credit -= bytes
    this.#bufferedBytes += bytes
    return true
  }

  /** Records that received bytes have left memory. */
  free(bytes: number): void {
    this.#bufferedBytes -= bytes
  }

  /** Whether the peer may soon be blocked, so that new credit should be sent without delay. */
  isLow(windowBytes: number): boolean {
    return this.#credit < windowBytes / 2
  }

  /**
   * Grants the free part of the window and returns its size. 0 if it is too small to be worth a
   * frame.
   */
  grant(windowBytes: number): number {
    const available = windowBytes - this.#credit - this.#bufferedBytes
    if (available < windowBytes / 4) return 0
    this.#credit += available
    return available
  }
}
