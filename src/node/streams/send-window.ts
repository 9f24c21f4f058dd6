// Bounds the data in flight by delay, as LEDBAT (RFC 6817) and BBR do. TCP's CUBIC fills any queue, and
// behind the seconds of a modem's queue, a node's probes are late and the node looks dead.

const minWindowBytes = 32 * 1024
/**
 * The least queueing delay that a stream may add. It may add as much as its path has without it,
 * between this and `maxQueueMs`.
 */
const minQueueMs = 100
const maxQueueMs = 250
/**
 * How often the path is measured without a queue, as in BBR's ProbeRTT. The periods follow the wall clock, so
 * that all streams of an uplink pause together, and none takes the queue of another for the path's own delay.
 */
const probePeriodMs = 30_000
const maxProbeMs = 3000
const probeBytes = 1024

/** What the sender notes about a frame, until the peer acknowledges it. */
export interface InFlightFrame {
  readonly bytes: number
  /** When the frame was sent, by the monotonic clock. */
  readonly sentAtMs: number
  /** The unacknowledged bytes when the frame was sent, including this frame. */
  readonly inFlightBytes: number
}

/** The congestion window of one direction of a stream. It measures from end to end, also through a relay. */
export class SendWindow {
  #windowBytes = 2 * minWindowBytes
  #inFlightBytes = 0
  #minRttMs = Infinity
  #period: number | null = null
  #lastRttMs = 0
  /**
   * The wall-clock time at which the measurement of the path without a queue ends. Until then, one
   * small frame is sent at a time.
   */
  #probeEndMs = -Infinity
  #isDraining = false

  /** Returns how many bytes may be sent now. `nowMs` is wall-clock time. */
  available(nowMs: number): number {
    const period = Math.floor(nowMs / probePeriodMs)
    if (period !== (this.#period ?? period)) {
      this.#isDraining = true
      // The queues of all streams are empty after one round trip.
      this.#probeEndMs = period * probePeriodMs + Math.min(maxProbeMs, 1.5 * this.#lastRttMs)
    }
    this.#period = period
    if (this.#isDraining || nowMs < this.#probeEndMs) {
      if (this.#inFlightBytes > 0) return 0
      if (this.#isDraining) this.#minRttMs = Infinity
      this.#isDraining = false
      if (nowMs < this.#probeEndMs) return probeBytes
    }
    // Several frames share a window, so that acknowledgements keep arriving.
    const frameBytes = Math.floor(this.#windowBytes / 4)
    return this.#inFlightBytes < this.#windowBytes ? frameBytes : 0
  }

  onSent(bytes: number, monotonicMs: number): InFlightFrame {
    this.#inFlightBytes += bytes
    return { bytes, sentAtMs: monotonicMs, inFlightBytes: this.#inFlightBytes }
  }

  onAcknowledged({ bytes, sentAtMs, inFlightBytes }: InFlightFrame, monotonicMs: number): void {
    this.#inFlightBytes -= bytes
    const rttMs = Math.max(1, monotonicMs - sentAtMs)
    this.#lastRttMs = rttMs
    this.#minRttMs = Math.min(this.#minRttMs, rttMs)
    const targetMs = this.#minRttMs + Math.min(maxQueueMs, Math.max(minQueueMs, this.#minRttMs))
    // The path has delivered `inFlightBytes` in `rttMs`.
    const idealBytes = (inFlightBytes * targetMs) / rttMs
    const current = this.#windowBytes
    // The window at most doubles in a round trip, because a shaper lets the first bytes pass at once.
    this.#windowBytes =
      rttMs > targetMs
        ? Math.max(minWindowBytes, Math.min(current, idealBytes))
        : Math.max(current, Math.min(current + bytes, idealBytes))
  }
}
