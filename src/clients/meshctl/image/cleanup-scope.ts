import { mkdtempSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

const endingSignals = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const
/** Longest wait for the removal after a signal, in case the engine hangs. */
const maxRemovalMs = 5000

/**
 * Removes what a push has created on this machine, such as a tag or a folder of gigabytes. A signal
 * ends the process only after that removal. Further signals change nothing, because one Ctrl-C arrives
 * twice under `npm run` or `timeout`.
 */
export class CleanupScope implements AsyncDisposable {
  readonly #removals = new AsyncDisposableStack()
  readonly #ending = new AbortController()
  #ended: Promise<void> | null = null
  #received: NodeJS.Signals | null = null

  readonly #onSignal = (signal: NodeJS.Signals): void => {
    this.#received = signal
    setTimeout(this.#passSignalOn, maxRemovalMs).unref()
    void this[Symbol.asyncDispose]()
  }

  readonly #passSignalOn = (): void => {
    for (const signal of endingSignals) process.off(signal, this.#onSignal)
    if (this.#received !== null) process.kill(process.pid, this.#received)
  }

  constructor() {
    for (const signal of endingSignals) process.on(signal, this.#onSignal)
  }

  /** Aborts when the removal begins. */
  get signal(): AbortSignal {
    return this.#ending.signal
  }

  defer(remove: () => Promise<void>): void {
    this.#removals.defer(remove)
  }

  /** Creates a temporary folder, and returns its path. */
  makeFolder(): string {
    this.signal.throwIfAborted()
    const path = mkdtempSync(join(tmpdir(), 'meshctl-push-'))
    // After a signal, a last file may appear during the removal.
    this.defer(() => rm(path, { recursive: true, force: true, maxRetries: 3 }))
    return path
  }

  [Symbol.asyncDispose](): Promise<void> {
    this.#ending.abort()
    this.#ended ??= this.#removals.disposeAsync().finally(this.#passSignalOn)
    return this.#ended
  }
}
