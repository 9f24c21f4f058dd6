import { appendFile, mkdir, open, rename, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { withTimeout } from '#mesh/base/clock.ts'
import { SerialQueue } from '#mesh/base/fifo.ts'
import { parseJsonObject } from '#mesh/base/json.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import { LogThrottle } from '#mesh/base/rate-limit.ts'
import { mapInSlices } from '#platform/runtime/slices.ts'
import {
  selectInTurns,
  shareOf,
  type HistoryQuery,
  type HistoryRecord,
  type HistoryReport,
  type TapLine,
} from '#wire/tap.ts'
import { maxHistoryAgeMs } from '#wire/tap-limits.ts'
import { historyRecordSchema } from '#wire/tap-schema.ts'
import {
  countAsLeftOut,
  decodeRecord,
  encodeRecord,
  fairLimitOf,
  lineOfRecord,
  matchesRequest,
  matchesSite,
  sumLeftOut,
} from './history-records.ts'

/** What a `TapHistory` needs of the daemon. */
export interface TapHistoryDeps extends DriverDeps {
  readonly dataDir: string
  /** Returns the slot of a task, if it has one. */
  readonly slotOf?: ((task: string) => number | undefined) | undefined
}

/** At `maxBytes`, the file is rewritten with at most `keptBytes`. Both files together never exceed 16 MiB. */
const defaultLimits = { maxBytes: 9.5 * 1024 ** 2, keptBytes: 6 * 1024 ** 2 }
/** How often the file is checked for records that have expired. */
const expiryIntervalMs = 3_600_000
/** Longest wait for the disk in a query. The manager that has asked waits longer. */
const queryTimeoutMs = 3000
const closeTimeoutMs = 2000

const emptyReport = (gap: HistoryReport['gap']): HistoryReport => ({
  lines: [],
  dropped: 0,
  leftOut: 0,
  gap,
})

/**
 * The node's failed and slow requests, in a file of JSON lines that only the daemon's user can read. Memory
 * holds none of them: a query reads the file, whose size is bounded.
 */
export class TapHistory {
  readonly #deps: TapHistoryDeps
  readonly #limits: typeof defaultLimits
  readonly #folder: string
  readonly #path: string
  readonly #throttle: LogThrottle
  readonly #operations = new SerialQueue()
  /** Null until the edge's settings are known. */
  #isEnabled: boolean | null = null
  #isClosed = false
  /** The size of the file. Null if that is not known, or the file may end within a line. */
  #bytes: number | null = null
  #oldestAtMs = Infinity
  #cancelExpiry: (() => void) | null = null
  /** The requests that never reached the file since the daemon started, and when the last of them was lost. */
  #lost = { count: 0, atMs: 0 }
  #error: string | undefined

  constructor(deps: TapHistoryDeps, limits = defaultLimits) {
    this.#deps = deps
    this.#limits = limits
    this.#folder = join(deps.dataDir, 'requests')
    this.#path = join(this.#folder, 'history.jsonl')
    this.#throttle = new LogThrottle(deps.clock)
  }

  /** Why the last change of the file has failed. */
  get error(): string | undefined {
    return this.#error
  }

  /** Follows the edge's setting. Turning the history off deletes it. */
  setEnabled(isEnabled: boolean): void {
    if (isEnabled === this.#isEnabled || this.#isClosed) return
    this.#isEnabled = isEnabled
    this.#cancelExpiry?.()
    this.#cancelExpiry = isEnabled
      ? this.#deps.clock.every(expiryIntervalMs, () => this.#expire())
      : null
    void this.#change(() => (isEnabled ? this.#compact() : this.#remove()))
  }

  /**
   * Appends the records of an ingress. Resolves with true once they are written or counted as lost, and
   * with false after `close`.
   *
   * @param dropped - How many earlier records the ingress has dropped.
   */
  async write(text: string, dropped: number): Promise<boolean> {
    if (this.#isClosed) return false
    await this.#change(async () => {
      if (this.#isEnabled === false) return
      this.#countLost(dropped)
      const records = (await mapInSlices(text.split('\n'), (line) => this.#validate(line))).flat()
      await this.#append(records).catch((error: unknown) => {
        this.#countLost(records.length)
        throw error
      })
    })
    return true
  }

  /** Returns the newest records that match. It never rejects. */
  query(query: HistoryQuery): Promise<HistoryReport> {
    if (this.#isEnabled === false) return Promise.resolve(emptyReport('history-off'))
    const unreadable = (): HistoryReport => emptyReport('history-unreadable')
    const report = this.#select(query).catch(unreadable)
    return withTimeout(this.#deps.clock, queryTimeoutMs, report, unreadable)
  }

  /** Takes no further records. Resolves after the promises of earlier `write` calls, or after a timeout. */
  async close(): Promise<void> {
    const { clock } = this.#deps
    this.#isClosed = true
    this.#cancelExpiry?.()
    if (this.#isEnabled === null) return
    await withTimeout(
      clock,
      closeTimeoutMs,
      this.#operations.run(async () => {}),
      () => {},
    )
    await setImmediate()
  }

  /** Reads a record of the ingress, which is not trusted. The list is empty for any other line. */
  #validate(line: string): HistoryRecord[] {
    const { data } = historyRecordSchema.safeParse(parseJsonObject(line))
    if (data === undefined) return []
    const taskSlot = this.#deps.slotOf?.(data.task)
    // A time in the future would keep the record for longer.
    const endedAtMs = Math.min(data.endedAtMs, this.#deps.clock.nowMs())
    return [{ ...data, endedAtMs, ...(taskSlot && { taskSlot }) }]
  }

  async #append(records: readonly HistoryRecord[]): Promise<void> {
    const text = (await mapInSlices(records, encodeRecord)).join('')
    const { maxBytes, keptBytes } = this.#limits
    if (text.length > maxBytes - keptBytes) return this.#countLost(records.length)
    if (text === '') return
    if (this.#bytes === null || this.#bytes + text.length > maxBytes) await this.#compact()

    const bytes = this.#bytes ?? 0
    if (bytes === 0) await mkdir(this.#folder, { recursive: true, mode: 0o700 })
    await appendFile(this.#path, text, { mode: 0o600 })
    this.#bytes = bytes + text.length
    for (const { endedAtMs } of records) this.#oldestAtMs = Math.min(this.#oldestAtMs, endedAtMs)
  }

  #expire(): void {
    const isDue = this.#oldestAtMs < this.#deps.clock.nowMs() - maxHistoryAgeMs
    if (isDue) void this.#change(() => this.#compact())
  }

  /** Rewrites the file without the expired records. Beyond `keptBytes`, the largest shares lose their oldest too. */
  async #compact(): Promise<void> {
    const expiredAtMs = this.#deps.clock.nowMs() - maxHistoryAgeMs
    const sizes = new Map<string, number>()
    for await (const [record, bytes] of this.#read(expiredAtMs)) {
      sizes.set(shareOf(record), (sizes.get(shareOf(record)) ?? 0) + bytes)
    }
    if (sizes.size === 0) return this.#remove()

    const limit = fairLimitOf([...sizes.values()], this.#limits.keptBytes)
    const leftOut = new Map<string, HistoryRecord['leftOut']>()
    const kept: string[] = []
    this.#oldestAtMs = Infinity
    for await (const [record, bytes] of this.#read(expiredAtMs)) {
      const share = shareOf(record)
      const remaining = sizes.get(share) ?? 0
      const before = leftOut.get(share)
      sizes.set(share, remaining - bytes)
      if (remaining > limit) leftOut.set(share, countAsLeftOut(record, before))
      else {
        leftOut.delete(share)
        kept.push(
          encodeRecord(
            before ? { ...record, leftOut: sumLeftOut(before, record.leftOut) } : record,
          ),
        )
        this.#oldestAtMs = Math.min(this.#oldestAtMs, record.endedAtMs)
      }
    }

    const text = kept.join('')
    await writeFile(`${this.#path}.part`, text, { mode: 0o600, flush: true })
    await rename(`${this.#path}.part`, this.#path)
    this.#bytes = text.length
  }

  async #remove(): Promise<void> {
    await rm(this.#folder, { recursive: true, force: true })
    this.#bytes = 0
    this.#oldestAtMs = Infinity
  }

  async #select({ filter, minAgeMs, maxAgeMs, maxLines }: HistoryQuery): Promise<HistoryReport> {
    const nowMs = this.#deps.clock.nowMs()
    const fromMs = nowMs - Math.min(maxAgeMs, maxHistoryAgeMs)
    const toMs = minAgeMs > 0 ? nowMs - minAgeMs : Infinity

    const matched: TapLine[] = []
    let leftOut = this.#lost.atMs >= fromMs ? this.#lost.count : 0
    for await (const [record] of this.#read(fromMs)) {
      if (!matchesSite(filter, record)) continue
      if (record.leftOut && record.leftOut.sinceMs <= toMs) leftOut += record.leftOut.count
      if (record.endedAtMs <= toMs && matchesRequest(filter, record)) {
        matched.push(lineOfRecord(record, nowMs))
      }
    }

    const lines = selectInTurns(matched, maxLines)
    return { lines, dropped: matched.length - lines.length, leftOut, gap: null }
  }

  /** Yields the records that ended at `fromMs` or later, each with its size. The event loop runs between the file's chunks. */
  async *#read(fromMs: number): AsyncGenerator<[HistoryRecord, bytes: number]> {
    await using file = await open(this.#path).catch((error: NodeJS.ErrnoException) => {
      if (error.code === 'ENOENT') return null
      throw error
    })
    if (file === null) return

    let rest = ''
    for await (const chunk of file.createReadStream({ encoding: 'latin1', autoClose: false })) {
      const lines = (rest + String(chunk)).split('\n')
      rest = lines.pop() ?? ''
      for (const line of lines) {
        const record = decodeRecord(line)
        if (record !== null && record.endedAtMs >= fromMs) yield [record, line.length + 1]
      }
    }
  }

  #countLost(count: number): void {
    if (count === 0) return
    this.#lost = { count: Math.min(this.#lost.count + count, 1e9), atMs: this.#deps.clock.nowMs() }
  }

  /** Runs one change of the file at a time, and records its failure. */
  #change(operation: () => Promise<void>): Promise<void> {
    return this.#operations.run(async () => {
      this.#error = await operation().then(() => undefined, errorMessage)
      if (this.#error === undefined) return
      this.#bytes = null
      if (!this.#throttle.shouldLog(this.#error)) return
      this.#deps.log.warn(
        { path: this.#path, reason: this.#error },
        'cannot keep the failed and slow requests',
      )
    })
  }
}
