import { afterRunning, type Clock } from '#mesh/base/clock.ts'

/**
 * The most dials that run at a time. The limit is higher than for repeated dials: the first dial of
 * each peer cannot be avoided, and clients may wait for it after a start.
 */
const maxDials = 16
const maxRepeatedDials = 4
/**
 * How long a dial without a connection keeps its place among the running dials. It costs no CPU
 * time, so it soon makes room for another dial.
 */
const connectingMs = 100
/**
 * How long a dial keeps its place during the handshake. Bounded, because its peer may be frozen.
 */
const handshakingMs = 2000

/** A dial's place in a `DialQueue`. */
export interface DialTurn {
  /** The dial has its TCP connection, and the handshake begins. */
  onConnected(): void
  /** Frees the place, because the dial has ended or is no longer wanted. It may be called again. */
  release(): void
}

/**
 * Limits the handshakes that one worker has started and not finished. Handshakes that share a busy
 * processor all finish late, and would all miss their time limit together.
 */
export class DialQueue {
  readonly #clock: Clock
  /** Each running dial, with the function that cancels its timer. */
  readonly #running = new Map<DialTurn, () => void>()
  /**
   * The dials that wait for their turn, in the order of arrival. A link has at most three dials.
   */
  readonly #waiting = new Map<DialTurn, { readonly limit: number; readonly start: () => void }>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Calls `start` when there is room, which may be before this returns. */
  add(isRepeated: boolean, start: (turn: DialTurn) => void): DialTurn {
    const turn: DialTurn = {
      onConnected: () => {
        if (this.#running.has(turn)) this.#hold(turn, handshakingMs)
      },
      release: () => {
        this.#waiting.delete(turn)
        this.#running.get(turn)?.()
        if (this.#running.delete(turn)) this.#startWaiting()
      },
    }
    const limit = isRepeated ? maxRepeatedDials : maxDials
    this.#waiting.set(turn, { limit, start: () => start(turn) })
    this.#startWaiting()
    return turn
  }

  /** Drops the dials that wait, so that the end of a running dial starts no other. */
  clear(): void {
    this.#waiting.clear()
  }

  #startWaiting(): void {
    for (const [turn, { limit, start }] of this.#waiting) {
      if (this.#running.size >= limit) continue
      this.#waiting.delete(turn)
      this.#hold(turn, connectingMs)
      start()
    }
  }

  #hold(turn: DialTurn, forMs: number): void {
    this.#running.get(turn)?.()
    this.#running.set(
      turn,
      afterRunning(this.#clock, forMs, () => turn.release()),
    )
  }
}
