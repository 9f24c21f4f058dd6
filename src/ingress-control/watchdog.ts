import type { Clock } from '../../mesh/base/clock.ts'

/** As often as the delay of the event loop is measured: an idle process is not woken for this alone. */
const beatMs = 100
/** Between two beats that are further apart, this process did not run for a while. */
const awakeMs = 2 * beatMs

export interface SilenceEvents {
  /** After half of the time. */
  onDoubt(): void
  onHung(): void
}

/**
 * Tells of somebody who speaks every second, and no longer does. Only time counts in which this
 * process could have heard him: it may have been stopped or busy, as may the whole machine, and what
 * he said meanwhile is read after the timers have run.
 */
export class Silence {
  readonly #clock: Clock
  readonly #limitMs: number
  readonly #events: SilenceEvents
  readonly #stop: () => void
  #beatAtMs: number
  #heardAtMs: number
  #silentMs = 0

  constructor(clock: Clock, limitMs: number, events: SilenceEvents) {
    this.#clock = clock
    this.#limitMs = limitMs
    this.#events = events
    this.#beatAtMs = clock.monotonicMs()
    this.#heardAtMs = this.#beatAtMs
    this.#stop = clock.every(beatMs, () => this.#beat())
  }

  get heardAtMs(): number {
    return this.#heardAtMs
  }

  heard(): void {
    this.#heardAtMs = this.#clock.monotonicMs()
    this.#silentMs = 0
  }

  end(): void {
    this.#stop()
  }

  #beat(): void {
    const nowMs = this.#clock.monotonicMs()
    const passedMs = nowMs - this.#beatAtMs
    this.#beatAtMs = nowMs
    if (passedMs > awakeMs) return
    const beforeMs = this.#silentMs
    this.#silentMs += passedMs
    const passes = (markMs: number): boolean => beforeMs < markMs && this.#silentMs >= markMs
    if (passes(this.#limitMs)) this.#events.onHung()
    else if (passes(this.#limitMs / 2)) this.#events.onDoubt()
  }
}
