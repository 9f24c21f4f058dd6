import { mkdtempSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

const endingSignals = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const

/**
 * Removes what a push has created on this machine, such as a tag or a folder of gigabytes. A signal
 * ends the process only after that removal. A second Ctrl-C ends it at once.
 */
export class CleanupScope implements AsyncDisposable {
  readonly #removals = new AsyncDisposableStack()
  readonly #ending = new AbortController()
  #ended: Promise<void> | null = null
  #received: NodeJS.Signals | null = null

  readonly #onSignal = (signal: NodeJS.Signals): void => {
    this.#received = signal
    void this[Symbol.asyncDispose]()
  }

  constructor() {
    for (const signal of endingSignals) process.once(signal, this.#onSignal)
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
    this.#ended ??= this.#removals.disposeAsync().finally(() => {
      for (const signal of endingSignals) process.off(signal, this.#onSignal)
      if (this.#received !== null) process.kill(process.pid, this.#received)
    })
    return this.#ended
  }
}
