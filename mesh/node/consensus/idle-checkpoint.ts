import type { Clock } from '../../base/clock.ts'
import type { RaftStorage } from '../../storage/raft-storage.ts'

const quietMs = 500

export interface IdleCheckpointDeps {
  readonly storage: RaftStorage
  readonly clock: Clock
  readonly onFailed: (error: unknown) => void
}

/** Has the log note where it ends, once each time that it was written to and then was not. */
export class IdleCheckpoint {
  readonly #deps: IdleCheckpointDeps
  #writtenAtMs: number
  #isNoted = false

  constructor(deps: IdleCheckpointDeps) {
    this.#deps = deps
    this.#writtenAtMs = deps.clock.monotonicMs()
  }

  written(): void {
    this.#writtenAtMs = this.#deps.clock.monotonicMs()
    this.#isNoted = false
  }

  /** To be called now and then, while nothing is written. */
  noteWhenQuiet(): void {
    const { storage, clock, onFailed } = this.#deps
    if (this.#isNoted || clock.monotonicMs() - this.#writtenAtMs < quietMs) return
    this.#isNoted = true
    storage.rest().catch(onFailed)
  }
}
