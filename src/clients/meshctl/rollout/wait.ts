// The flags, the polling loop and the time limits of the commands that wait for services.
import type { Command, Option } from 'commander'
import { isTransient } from '../../api-client/client-error.ts'
import { withOptions } from '../flags/common-flags.ts'
import { booleanOptions, valueOption } from '../flags/flag-values.ts'
import { parseDurationNs } from '../flags/value-parsers.ts'
import type { CliIo } from '../session/session.ts'
import type { Convergence } from './convergence.ts'

const pollMs = 200
/** The time to wait without `--timeout`. */
export const defaultTimeoutMs = 600_000
/** The shorter default timeout while no task can be placed, which waiting is unlikely to change. */
const unplacedTimeoutMs = 60_000

/** How to wait for a service. */
export interface WaitOptions {
  /** The longest wait, from `--timeout`. Null selects the default timeouts. */
  readonly timeoutMs: number | null
  readonly isQuiet: boolean
}

export interface WaitFlags {
  readonly detach?: boolean
  readonly quiet?: boolean
  readonly timeout?: string
}

/** The flags of the commands that wait for a service to converge. */
export const waitFlagOptions: readonly Option[] = [
  ...booleanOptions('-d, --detach', 'Return without waiting for the service to converge'),
  ...booleanOptions('-q, --quiet', 'Do not print progress while waiting'),
  valueOption(
    '--timeout <duration>',
    'Maximum time to wait (default 10m, or 60s if no task can be placed)',
  ),
]

/** Adds `waitFlagOptions` to a command. */
export const withWaitFlags = (command: Command): Command => withOptions(command, waitFlagOptions)

/**
 * Converts `--quiet` and `--timeout` to the options of a wait.
 *
 * @throws CommandError (usage) if the timeout is malformed.
 */
export const waitOptions = ({ quiet, timeout }: WaitFlags): WaitOptions => ({
  isQuiet: quiet === true,
  timeoutMs: timeout === undefined ? null : parseDurationNs('--timeout', timeout) / 1e6,
})

/** Repeats `poll` until it returns true. Returns false if the user interrupts the wait first. */
export async function pollUntil(io: CliIo, poll: () => Promise<boolean>): Promise<boolean> {
  const interrupt = io.watchInterrupt()
  while (!(await poll())) {
    if (interrupt.aborted) return false
    await io.sleep(pollMs)
  }
  return true
}

/** A `catch` handler. Gives null while the cluster is unavailable, as in a leader election. */
export function nullIfTransient(error: unknown): null {
  if (isTransient(error)) return null
  throw error
}

/** Decides from the polls of one service when the wait for it ends. */
export class WaitTimer {
  readonly #timeoutMs: number | null
  #startedMs: number
  #doneSinceMs: number | null = null
  /** Whether the service has been done for long enough. */
  isStable = false
  /** The timeout, if it has passed and the service is neither done nor failed. */
  expiredMs: number | null = null

  constructor({ timeoutMs }: WaitOptions, nowMs: number) {
    this.#timeoutMs = timeoutMs
    this.#startedMs = nowMs
  }

  /**
   * Takes the result of one poll, and updates `isStable` and `expiredMs`.
   *
   * @param state - Null if it is not known.
   */
  observe(state: Convergence | null, nowMs: number): void {
    if (state?.isWorking === true && this.#timeoutMs === null) this.#startedMs = nowMs
    this.#doneSinceMs = state?.isDone === true ? (this.#doneSinceMs ?? nowMs) : null
    this.isStable =
      this.#doneSinceMs !== null && nowMs - this.#doneSinceMs >= (state?.stableMs ?? 0)
    const limitMs =
      this.#timeoutMs ?? (state?.progress.isUnplaced ? unplacedTimeoutMs : defaultTimeoutMs)
    const isWaiting = this.#doneSinceMs === null && !state?.failure
    this.expiredMs = isWaiting && nowMs - this.#startedMs >= limitMs ? limitMs : null
  }
}
