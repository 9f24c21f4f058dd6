import { emitKeypressEvents, type Key } from 'node:readline'
import { truncate } from '../output/format.ts'

interface ScreenEvents {
  /** Receives Node's name of a key, such as `q` or `pagedown`. */
  onKey(name: string): void
  onResize(): void
  /** Ctrl-C, or a signal that asks the process to end. */
  onQuit(): void
}

/** Switches to the alternate screen, hides the cursor and turns line wrapping off (xterm). */
const enter = '\x1b[?1049h\x1b[?25l\x1b[?7l'
const leave = '\x1b[?7h\x1b[?25h\x1b[?1049l'
const quitSignals = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT'] as const

/** Takes over this process's terminal. Disposal restores it, and so does an exit. */
export class Screen implements Disposable {
  readonly #scope = new DisposableStack()

  constructor(events: ScreenEvents) {
    const { stdin, stdout } = process
    stdout.write(enter)
    this.#scope.defer(() => void stdout.write(leave))
    this.#listen(process, 'exit', () => this.#scope.dispose())
    for (const signal of quitSignals) this.#listen(process, signal, () => events.onQuit())
    this.#listen(stdout, 'resize', () => events.onResize())
    if (!stdin.isTTY) return
    emitKeypressEvents(stdin)
    // A terminal that has hung up fails every call.
    stdin.on('error', () => events.onQuit())
    stdin.setRawMode(true).resume()
    this.#scope.defer(() => void stdin.setRawMode(false).pause())
    this.#listen(stdin, 'keypress', (_text: unknown, { name = '', ctrl }: Key) => {
      if (ctrl !== true) events.onKey(name)
      else if (name === 'c') events.onQuit()
    })
  }

  /** The height of the terminal, or 24 if it is unknown and reported as 0. */
  get rows(): number {
    return process.stdout.rows || 24
  }

  get columns(): number {
    return process.stdout.columns || 80
  }

  /** Replaces the content. The line at `headerIndex` is shown in reverse video. */
  render(lines: readonly string[], headerIndex: number): void {
    if (this.#scope.disposed) return
    const { columns } = this
    const text = lines.slice(0, this.rows).map((line, index) => {
      const visible = truncate(line.replaceAll(/\p{Cc}/gu, '?'), columns)
      return index === headerIndex ? `\x1b[7m${visible.padEnd(columns)}\x1b[0m` : `\x1b[K${visible}`
    })
    const clearRest = text.length < this.rows ? '\r\n\x1b[J' : ''
    process.stdout.write(`\x1b[H${text.join('\r\n')}${clearRest}`)
  }

  [Symbol.dispose](): void {
    this.#scope.dispose()
  }

  #listen(
    emitter: NodeJS.EventEmitter,
    event: string,
    listener: Parameters<NodeJS.EventEmitter['on']>[1],
  ): void {
    emitter.on(event, listener)
    this.#scope.defer(() => void emitter.off(event, listener))
  }
}
