import type { Clock } from '../../base/clock.ts'
import type { RaftStorage } from '../../storage/raft-storage.ts'

const idleMs = 500

export interface IdleCheckpointDeps {
  readonly storage: RaftStorage
  readonly clock: Clock
  readonly onFailed: (error: unknown) => void
  /** Runs a write for which the Raft loop waits. */
  readonly write: (action: () => Promise<void>) => Promise<unknown>
}

/**
 * Records the WAL's synced length after 500 ms without a write, so that recovery can distinguish a
 * lost tail from a torn write. It first saves the commit index, without which a manager that crashes
 * and then finds no quorum would never apply the last transaction.
 */
export class IdleCheckpoint {
  readonly #deps: IdleCheckpointDeps
  #writtenAtMs: number
  #isCheckpointed = false

  constructor(deps: IdleCheckpointDeps) {
    this.#deps = deps
    this.#writtenAtMs = deps.clock.monotonicMs()
  }

  recordWrite(): void {
    this.#writtenAtMs = this.#deps.clock.monotonicMs()
    this.#isCheckpointed = false
  }

  /**
   * Saves the commit index and checkpoints the WAL if nothing was written for `idleMs`. Call it
   * periodically, between writes. The next write must wait for it.
   */
  async checkpointIfIdle(): Promise<void> {
    const { storage, clock, onFailed, write } = this.#deps
    if (this.#isCheckpointed || clock.monotonicMs() - this.#writtenAtMs < idleMs) return
    this.#isCheckpointed = true
    await write(() => storage.saveCommitIndex())
    storage.checkpoint().catch(onFailed)
  }
}
