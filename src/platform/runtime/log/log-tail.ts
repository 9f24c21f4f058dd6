import { Fifo } from '#mesh/base/fifo.ts'

/**
 * Longest log line that is kept. Longer lines are dropped, so that a single line cannot displace
 * all others.
 */
const maxLineLength = 16 * 1024

/** The most recent lines of a log, in bounded memory, for `meshctl doctor --bundle`. */
export class LogTail {
  readonly #lines = new Fifo<string>()
  readonly #maxLength: number
  #length = 0

  /** @param maxLength - The total number of characters to keep. */
  constructor(maxLength = 256 * 1024) {
    this.#maxLength = maxLength
  }

  /** The lines that are kept, oldest first. */
  get lines(): string[] {
    return [...this.#lines]
  }

  add(line: string): void {
    if (line === '' || line.length > maxLineLength) return
    this.#lines.push(line)
    this.#length += line.length
    while (this.#length > this.#maxLength) this.#shift()
  }

  /** Removes and returns all lines. */
  take(): string[] {
    const lines: string[] = []
    while (this.#length > 0) lines.push(this.#shift())
    return lines
  }

  #shift(): string {
    const line = this.#lines.shift() ?? ''
    this.#length -= line.length
    return line
  }
}
