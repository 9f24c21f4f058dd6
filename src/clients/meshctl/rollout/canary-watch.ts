import type { ApiService } from '#model/responses/objects.ts'
import { canaryLines } from '../output/traffic-status.ts'
import type { Session } from '../session/session.ts'
import { nullIfTransient } from './wait.ts'

/**
 * Interval between reads of a canary's figures. A terminal redraws them, but a log gets a line for
 * each change, so its interval is longer.
 */
const refreshMs = { terminal: 1000, log: 15_000 }

/** Describes the canary of one service while a command waits for it. */
export class CanaryWatch {
  readonly #session: Session
  #lines: readonly string[] = []
  #readAtMs = -Infinity

  constructor(session: Session) {
    this.#session = session
  }

  /**
   * Returns lines with the canary's step and the figures of both versions. Empty unless a canary is
   * on trial.
   */
  async linesOf({ ID, Traffic }: ApiService): Promise<readonly string[]> {
    const { io, client } = this.#session
    const message = Traffic?.Canary?.Message
    if (message === undefined) return []
    const isFresh = io.nowMs() - this.#readAtMs < refreshMs[io.isTerminal ? 'terminal' : 'log']
    if (isFresh && this.#lines[0] === message) return this.#lines
    this.#readAtMs = io.nowMs()
    const status = await client.call('GET /services/{}/traffic', ID).catch(nullIfTransient)
    this.#lines = [message, ...(status === null ? [] : canaryLines(status).slice(1))]
    return this.#lines
  }
}
