import { taskNotRunning } from '../containers/engine-fault.ts'
import type { CreatedAccess, TaskAccess } from '../containers/task-access.ts'
import type { DataCheck } from './task-data.ts'

/** How long the created container of a one-off waits for its client. */
export const maxClientWaitMs = 30_000

/** Ties a one-off to its client: it starts when that client has attached, and stops when the client leaves. */
export class OneOffClient {
  #state: 'awaited' | 'admitted' | 'attached' | 'gone' = 'awaited'
  readonly #neverStarted = new AbortController()
  readonly #onChange: () => void

  constructor(onChange: () => void) {
    this.#onChange = onChange
  }

  /** Whether the task may start or go on. One that an earlier daemon has started has lost its client. */
  check(hasStarted: boolean): DataCheck {
    if (this.#state === 'attached') return { kind: 'ready', isEmpty: false }
    return this.#state === 'gone' || hasStarted ? { kind: 'stop' } : { kind: 'wait', reason: '' }
  }

  /**
   * Admits the first client. Its `exec` runs the container's own command.
   *
   * @throws MeshError `engine/no-such-container` for any later client.
   */
  admit(access: CreatedAccess, left: AbortSignal): TaskAccess {
    if (this.#state !== 'awaited' || left.aborted) throw taskNotRunning()
    this.#state = 'admitted'
    left.addEventListener('abort', () => this.#enter('gone'))

    return {
      ...(access.files && { files: access.files }),
      connect: () => Promise.reject(taskNotRunning()),
      exec: async (spec, signal) => {
        const ended = AbortSignal.any([signal, this.#neverStarted.signal])
        const command = await access.attach(spec, ended)
        if (this.#state === 'admitted') this.#enter('attached')
        return command
      },
    }
  }

  /** Gives up on a client that has not come. */
  expire(): void {
    if (this.#state === 'awaited') this.#enter('gone')
  }

  /** Ends the client's wait for a container that will never start, which the engine would not do. */
  cancel(): void {
    this.#neverStarted.abort()
  }

  #enter(state: 'attached' | 'gone'): void {
    this.#state = state
    this.#onChange()
  }
}
