import type { Load } from './load.ts'

/** The resolution and the bounds of a `LoadHistory`. */
export interface HistoryShape {
  readonly bucketMs: number
  readonly spanMs: number
  /** The length of each `Load`. */
  readonly width: number
  /** The most keys that have a history. Further keys are ignored until one expires. */
  readonly maxKeys: number
}

/**
 * The recent load of services, tasks or routes, in a ring of time buckets for each. A key has memory only
 * while it has had load within the span. Times are monotonic milliseconds.
 */
export class LoadHistory {
  readonly #shape: HistoryShape
  readonly #rings = new Map<string, LoadRing>()

  constructor(shape: HistoryShape) {
    this.#shape = shape
  }

  keys(): string[] {
    return [...this.#rings.keys()]
  }

  has(key: string): boolean {
    return this.#rings.has(key)
  }

  /** Spreads `load` evenly over an interval, which must not be empty. */
  add(key: string, load: Load, fromMs: number, toMs: number): void {
    if (!this.#rings.has(key) && this.#rings.size >= this.#shape.maxKeys) return
    const ring = this.#rings.getOrInsertComputed(key, () => new LoadRing(this.#shape, toMs))
    ring.add(load, fromMs, toMs)
  }

  /** Returns the mean load per second in an interval. It is empty if there was none. */
  perSecond(key: string, fromMs: number, toMs: number): number[] {
    return this.sum(key, fromMs, toMs).map((value) => (value * 1000) / (toMs - fromMs))
  }

  /** Returns the load in an interval. It is empty if there was none. */
  sum(key: string, fromMs: number, toMs: number): number[] {
    const sum = this.#rings.get(key)?.sum(fromMs, toMs) ?? []
    return sum.some((value) => value > 0) ? sum : []
  }

  /** Returns one element of `sum`, at a fraction of its cost. */
  sumField(key: string, field: number, fromMs: number, toMs: number): number {
    return this.#rings.get(key)?.sumField(field, fromMs, toMs) ?? 0
  }

  /** Frees the keys whose last load has left the span, and those that `isRemoved` names. */
  expire(nowMs: number, isRemoved?: (key: string) => boolean): void {
    if (this.#rings.size === 0) return
    for (const [key, { untilMs }] of this.#rings) {
      if (nowMs - untilMs > this.#shape.spanMs || isRemoved?.(key)) this.#rings.delete(key)
    }
  }
}

class LoadRing {
  /** The end of the latest load. The bucket that holds it is filled only up to here. */
  untilMs: number
  readonly #bucketMs: number
  readonly #width: number
  readonly #length: number
  readonly #values: Float32Array

  constructor({ bucketMs, spanMs, width }: HistoryShape, untilMs: number) {
    this.untilMs = untilMs
    this.#bucketMs = bucketMs
    this.#width = width
    this.#length = Math.ceil(spanMs / bucketMs) + 1
    this.#values = new Float32Array(this.#length * width)
  }

  add(load: Load, fromMs: number, toMs: number): void {
    this.#advance(toMs)
    this.#eachBucket(fromMs, toMs, (offset, overlapMs) => {
      const share = overlapMs / (toMs - fromMs)
      for (let at = 0; at < this.#width; at++) {
        this.#values[offset + at] = (this.#values[offset + at] ?? 0) + (load[at] ?? 0) * share
      }
    })
  }

  sum(fromMs: number, toMs: number): number[] {
    const sum = Array<number>(this.#width).fill(0)
    this.#eachBucket(fromMs, toMs, (offset, overlapMs, filledMs) => {
      for (let at = 0; at < this.#width; at++) {
        sum[at] = (sum[at] ?? 0) + ((this.#values[offset + at] ?? 0) * overlapMs) / filledMs
      }
    })
    return sum
  }

  sumField(field: number, fromMs: number, toMs: number): number {
    let sum = 0
    this.#eachBucket(fromMs, toMs, (offset, overlapMs, filledMs) => {
      sum += ((this.#values[offset + field] ?? 0) * overlapMs) / filledMs
    })
    return sum
  }

  /** Clears the buckets that are reused for the time up to `toMs`. */
  #advance(toMs: number): void {
    const last = this.#bucketOf(toMs)
    const first = Math.max(this.#bucketOf(this.untilMs), last - this.#length) + 1
    for (let bucket = first; bucket <= last; bucket++) {
      this.#values.fill(0, this.#offsetOf(bucket), this.#offsetOf(bucket) + this.#width)
    }
    this.untilMs = Math.max(this.untilMs, toMs)
  }

  /** Visits the buckets of the ring that overlap an interval. */
  #eachBucket(
    fromMs: number,
    toMs: number,
    visit: (offset: number, overlapMs: number, filledMs: number) => void,
  ): void {
    const newest = this.#bucketOf(this.untilMs)
    const first = Math.max(this.#bucketOf(fromMs), newest - this.#length + 1)
    for (let bucket = first; bucket <= Math.min(newest, this.#bucketOf(toMs)); bucket++) {
      const startMs = bucket * this.#bucketMs
      const endMs = Math.min(startMs + this.#bucketMs, this.untilMs)
      const overlapMs = Math.min(endMs, toMs) - Math.max(startMs, fromMs)
      if (overlapMs > 0) visit(this.#offsetOf(bucket), overlapMs, endMs - startMs)
    }
  }

  #bucketOf(atMs: number): number {
    return Math.floor(atMs / this.#bucketMs)
  }

  /**
   * Returns the index in `#values` at which a bucket starts. `bucket` is negative for a time before
   * the origin of the clock.
   */
  #offsetOf(bucket: number): number {
    return (((bucket % this.#length) + this.#length) % this.#length) * this.#width
  }
}
