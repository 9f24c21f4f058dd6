// The types that local and remote log readers share, and the cursor with which they resume.
import { formatRfc3339Nano, msToNs } from '#model/formats/rfc3339.ts'
import type { LogLine } from '#model/container-status.ts'

/**
 * A log line of a task. Stream `note` carries meshd's own messages, which clients get on stderr.
 */
export interface TaskLine extends Omit<LogLine, 'stream'> {
  readonly task: string
  readonly stream: LogLine['stream'] | 'note'
}

/**
 * The lines of one or more tasks, ordered by time. A null item means that the source is open but
 * has nothing yet, so a merge may stop waiting for it.
 */
export type LogSource = AsyncIterable<TaskLine | null>

/** Creates a line with a message from meshd, such as that a node is unreachable. */
export const createNote = (task: string, text: string, nowMs: number): TaskLine => ({
  task,
  at: formatRfc3339Nano(msToNs(nowMs)),
  stream: 'note',
  attributes: '',
  text: Buffer.from(`meshd: ${text}\n`),
})

/** A position in a task's log: after the first `count` messages that have the timestamp `at`. */
export interface LogPosition {
  readonly at: string
  readonly count: number
}

/** A task's log, and the position after which to read it. Null reads from the start. */
export interface TaskLog {
  readonly task: string
  readonly position: LogPosition | null
}

/** Tracks the position in a log, so that a reader can reopen it by timestamp without duplicates. */
export class LogCursor {
  #position: LogPosition | null
  /** The number of messages at the position's timestamp that will be delivered again. */
  #toSkip: number

  constructor(position: LogPosition | null) {
    this.#position = position
    this.#toSkip = position?.count ?? 0
  }

  /** The position after the last message that was read, or null before the first message. */
  get position(): LogPosition | null {
    return this.#position
  }

  /**
   * Prepares to skip the messages that were already read. Call it before reading the log again from
   * the position's timestamp.
   */
  rewind(): void {
    this.#toSkip = this.#position?.count ?? 0
  }

  /** Advances past a message with timestamp `at`. Returns false if it is a duplicate. */
  advance(at: string): boolean {
    const position = this.#position
    if (position === null || at > position.at) {
      this.#position = { at, count: 1 }
      this.#toSkip = 0
      return true
    }
    // A container's stdout and stderr can be slightly out of order.
    if (at < position.at) return true
    if (this.#toSkip > 0) {
      this.#toSkip--
      return false
    }
    this.#position = { at, count: position.count + 1 }
    return true
  }
}
