import { humanBytes } from '#model/formats/units.ts'
import { LiveLines } from '../output/progress-view.ts'
import type { CliIo } from '../session/session.ts'

const barWidth = 30
const redrawIntervalMs = 100
/** Without a terminal, a long upload prints a line this often. */
const reportIntervalMs = 5000

/** Shows a line for each layer of a push, and on a terminal a bar for the current one. */
export class LayerProgress {
  readonly #io: CliIo | null
  readonly #live: LiveLines | null
  #shownAtMs: number

  /**
   * Creates the display for one push.
   *
   * @param io - Where to print. Null shows nothing.
   */
  constructor(io: CliIo | null) {
    this.#io = io
    this.#live = io?.isTerminal === true ? new LiveLines(io) : null
    this.#shownAtMs = io?.nowMs() ?? 0
  }

  /** Prints a permanent line, in place of the bar. */
  print(line: string): void {
    this.#live?.render([])
    this.#io?.out(`${line}\n`)
  }

  /** Shows, on a terminal only, what the push waits for. Null removes it. */
  showWait(text: string | null): void {
    this.#live?.render(text === null ? [] : [text])
  }

  showUpload(label: string, bytes: number, totalBytes: number): void {
    const nowMs = this.#io?.nowMs() ?? 0
    if (nowMs - this.#shownAtMs < (this.#live ? redrawIntervalMs : reportIntervalMs)) return
    this.#shownAtMs = nowMs
    const amount = `${humanBytes(bytes)} of ${humanBytes(totalBytes)}`
    if (this.#live === null) return this.print(`${label}: sending, ${amount}`)
    const bar = '='.repeat(Math.floor((bytes / totalBytes) * barWidth)).padEnd(barWidth)
    this.#live.render([`${label}: [${bar}] ${amount}`])
  }
}
