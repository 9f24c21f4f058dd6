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

/** Consecutive intervals of equal length. */
export interface TimeSteps {
  readonly count: number
  readonly stepMs: number
  readonly endMs: number
}

/**
 * The recent load of services, tasks or routes, in time buckets. Only a bucket with load takes memory
 * and time, because most sites have few visitors. Times are monotonic milliseconds.
 */
export class LoadHistory {
  readonly #shape: HistoryShape
  readonly #series = new Map<string, LoadSeries>()

  constructor(shape: HistoryShape) {
    this.#shape = shape
  }

  keys(): string[] {
    return [...this.#series.keys()]
  }

  has(key: string): boolean {
    return this.#series.has(key)
  }

  /** Spreads `load` evenly over an interval, which must not be empty. */
  add(key: string, load: Load, fromMs: number, toMs: number): void {
    if (load.every((value) => value === 0)) return
    if (!this.#series.has(key) && this.#series.size >= this.#shape.maxKeys) return
    const series = this.#series.getOrInsertComputed(key, () => new LoadSeries(this.#shape, toMs))
    series.add(load, fromMs, toMs)
  }

  /** Returns the mean load per second in an interval. It is empty if there was none. */
  perSecond(key: string, fromMs: number, toMs: number): number[] {
    return this.sum(key, fromMs, toMs).map((value) => (value * 1000) / (toMs - fromMs))
  }

  /** Returns the load in an interval. It is empty if there was none. */
  sum(key: string, fromMs: number, toMs: number): number[] {
    const sum = this.#series.get(key)?.sum(fromMs, toMs) ?? []
    return sum.some((value) => value > 0) ? sum : []
  }

  /** Returns one element of the load in each step, oldest first. It is empty if all are 0. */
  trend(key: string, field: number, steps: TimeSteps): number[] {
    return this.#series.get(key)?.trend(field, steps) ?? []
  }

  /** Frees the keys whose last load has left the span, and those that `isRemoved` names. */
  expire(nowMs: number, isRemoved?: (key: string) => boolean): void {
    if (this.#series.size === 0) return
    for (const [key, { untilMs }] of this.#series) {
      if (nowMs - untilMs > this.#shape.spanMs || isRemoved?.(key)) this.#series.delete(key)
    }
  }
}

/** The buckets of one key that have load. */
class LoadSeries {
  /** The end of the latest load. The bucket that holds it is filled only up to here. */
  untilMs: number
  readonly #shape: HistoryShape
  /** The start of each bucket, oldest first. */
  readonly #startsMs: number[] = []
  /** A row of `width` values for each bucket, in the same order. */
  #values: Float32Array

  constructor(shape: HistoryShape, untilMs: number) {
    this.untilMs = untilMs
    this.#shape = shape
    this.#values = new Float32Array(shape.width)
  }

  add(load: Load, fromMs: number, toMs: number): void {
    const { bucketMs, spanMs, width } = this.#shape
    this.untilMs = Math.max(this.untilMs, toMs)
    const oldestMs = this.#startOf(this.untilMs - spanMs)
    this.#dropBefore(oldestMs)

    const firstMs = Math.max(oldestMs, this.#startOf(fromMs))
    for (let startMs = firstMs; startMs < toMs; startMs += bucketMs) {
      const share = this.#overlapMs(startMs, fromMs, toMs) / (toMs - fromMs)
      const offset = this.#rowOf(startMs) * width
      for (let at = 0; at < width; at++) {
        this.#values[offset + at] = (this.#values[offset + at] ?? 0) + (load[at] ?? 0) * share
      }
    }
  }

  sum(fromMs: number, toMs: number): number[] {
    const { width } = this.#shape
    let sum: number[] | undefined
    this.#startsMs.forEach((startMs, row) => {
      const share = this.#shareOf(startMs, fromMs, toMs)
      if (share <= 0) return
      sum ??= Array<number>(width).fill(0)
      for (let at = 0; at < width; at++) {
        sum[at] = (sum[at] ?? 0) + (this.#values[row * width + at] ?? 0) * share
      }
    })
    return sum ?? []
  }

  trend(field: number, { count, stepMs, endMs }: TimeSteps): number[] {
    const originMs = endMs - count * stepMs
    let sums: number[] | undefined
    this.#startsMs.forEach((startMs, row) => {
      const value = this.#values[row * this.#shape.width + field] ?? 0
      if (value === 0) return
      const firstStep = Math.max(0, Math.floor((startMs - originMs) / stepMs))
      for (let step = firstStep; step < count; step++) {
        const fromMs = originMs + step * stepMs
        const share = this.#shareOf(startMs, fromMs, fromMs + stepMs)
        if (share < 0) break
        if (share === 0) continue
        sums ??= Array<number>(count).fill(0)
        sums[step] = (sums[step] ?? 0) + value * share
      }
    })
    return sums ?? []
  }

  /** Returns the share of a bucket's load that lies in an interval. It is negative for a distant interval. */
  #shareOf(startMs: number, fromMs: number, toMs: number): number {
    return this.#overlapMs(startMs, fromMs, toMs) / this.#overlapMs(startMs, -Infinity, Infinity)
  }

  #overlapMs(startMs: number, fromMs: number, toMs: number): number {
    return Math.min(startMs + this.#shape.bucketMs, this.untilMs, toMs) - Math.max(startMs, fromMs)
  }

  #startOf(atMs: number): number {
    return Math.floor(atMs / this.#shape.bucketMs) * this.#shape.bucketMs
  }

  #dropBefore(oldestMs: number): void {
    const count = this.#startsMs.findLastIndex((startMs) => startMs < oldestMs) + 1
    this.#startsMs.splice(0, count)
    this.#values.copyWithin(0, count * this.#shape.width)
  }

  /** Returns the row of a bucket, and inserts an empty row for a new bucket. */
  #rowOf(startMs: number): number {
    const { bucketMs, spanMs, width } = this.#shape
    const row = this.#startsMs.findLastIndex((other) => other < startMs) + 1
    if (this.#startsMs[row] === startMs) return row

    const rows = this.#startsMs.length
    if (rows * width === this.#values.length) {
      const maxRows = Math.ceil(spanMs / bucketMs) + 1
      const grown = new Float32Array(Math.min(2 * rows, maxRows) * width)
      grown.set(this.#values)
      this.#values = grown
    }

    this.#startsMs.splice(row, 0, startMs)
    this.#values.copyWithin((row + 1) * width, row * width, rows * width)
    this.#values.fill(0, row * width, (row + 1) * width)
    return row
  }
}
