import { EventEmitter, once } from 'node:events'
import type { LogLine, LogQuery } from '#model/container-status.ts'
import { lastLineOf } from '../container-engine.ts'

/**
 * Largest size of one log message. As in Docker, a longer line is split into several messages. Only
 * the last has the newline.
 */
const maxMessageBytes = 16 * 1024
const defaultCapacityBytes = 256 * 1024
/** Estimated memory per message, in addition to its text. */
const overheadBytes = 128
const newline = 0x0a

type Stream = LogLine['stream']

/**
 * A bounded in-memory log of a process task's stdout and stderr. A reader holds only a position, so
 * a slow reader skips messages and uses no extra memory.
 */
export class ProcessLog {
  readonly #nowMs: () => number
  readonly #capacityBytes: number
  #messages: LogLine[] = []
  /** Index of the oldest retained message, counted from the start of the log. */
  #first = 0
  #bytes = 0
  #lastMs = 0
  #sequence = 0
  #hasEnded = false
  readonly #partial: Record<Stream, Buffer> = { stdout: Buffer.alloc(0), stderr: Buffer.alloc(0) }
  readonly #events = new EventEmitter().setMaxListeners(0)

  constructor(nowMs: () => number, capacityBytes: number = defaultCapacityBytes) {
    this.#nowMs = nowMs
    this.#capacityBytes = capacityBytes
  }

  /** Appends output. An incomplete line is held back until its end arrives. */
  push(stream: Stream, chunk: Buffer): void {
    let rest = Buffer.concat([this.#partial[stream], chunk])
    for (let end = messageEnd(rest); end > 0; end = messageEnd(rest)) {
      this.#append(stream, rest.subarray(0, end))
      rest = rest.subarray(end)
    }
    this.#partial[stream] = Buffer.from(rest)
    this.#events.emit('output')
  }

  /** Ends the log. As in Docker, an incomplete last line is stored without a newline. */
  end(): void {
    for (const stream of ['stdout', 'stderr'] as const) {
      const rest = this.#partial[stream]
      this.#partial[stream] = Buffer.alloc(0)
      if (rest.length > 0) this.#append(stream, rest)
    }
    this.#hasEnded = true
    this.#events.emit('output')
  }

  /** Returns the last non-blank line, shortened to fit a table, or null. */
  lastLine(): string | null {
    const last = this.#messages.findLast(({ text }) => decode(text).trim() !== '')
    return last === undefined ? null : lastLineOf(decode(last.text))
  }

  /**
   * Yields the messages that match `query`. When following, it ends with the log or with `signal`.
   */
  async *read(query: LogQuery, signal: AbortSignal): AsyncGenerator<LogLine> {
    let next = this.#startIndex(query)
    while (!signal.aborted) {
      next = Math.max(next, this.#first)
      const message = this.#messages[next - this.#first]
      if (message !== undefined) {
        if (query.until !== null && message.at > query.until) return
        next++
        if (matchesQuery(message, query)) yield message
      } else if (!query.follow || this.#hasEnded) return
      else await once(this.#events, 'output', { signal }).catch(() => {})
    }
  }

  #startIndex(query: LogQuery): number {
    if (query.tail === null) return this.#first
    let remaining = query.tail
    for (let at = this.#messages.length; at > 0; at--) {
      if (remaining === 0) return this.#first + at
      const message = this.#messages[at - 1]
      if (message !== undefined && matchesQuery(message, query)) remaining--
    }
    return this.#first
  }

  #append(stream: Stream, bytes: Buffer): void {
    // Copy the bytes, because a slice would keep the entire chunk alive.
    const text = Buffer.from(bytes)
    this.#messages.push({ at: this.#nextTimestamp(), stream, attributes: '', text })
    this.#bytes += text.length + overheadBytes
    let surplus = 0
    while (this.#bytes > this.#capacityBytes) {
      this.#bytes -= (this.#messages[surplus]?.text.length ?? 0) + overheadBytes
      surplus++
    }
    if (surplus === 0) return
    this.#messages.splice(0, surplus)
    this.#first += surplus
  }

  /**
   * Returns the timestamp for the next message. It is unique, so that a reader can resume: the
   * nanoseconds hold a sequence number.
   */
  #nextTimestamp(): string {
    const nowMs = Math.max(Math.floor(this.#nowMs()), this.#lastMs)
    this.#sequence = nowMs === this.#lastMs ? Math.min(this.#sequence + 1, 999_999) : 0
    this.#lastMs = nowMs
    return `${new Date(nowMs).toISOString().slice(0, -1)}${String(this.#sequence).padStart(6, '0')}Z`
  }
}

const matchesQuery = ({ stream, at }: LogLine, query: LogQuery): boolean =>
  query[stream] && (query.since === null || at >= query.since)

/** Returns the length of the first complete message, or 0 if there is none yet. */
function messageEnd(bytes: Buffer): number {
  const at = bytes.indexOf(newline)
  if (at >= 0 && at < maxMessageBytes) return at + 1
  return bytes.length >= maxMessageBytes ? maxMessageBytes : 0
}

const decode = (text: Uint8Array): string => new TextDecoder().decode(text)
