// The flags, the polling loop and the time limits of the commands that wait for services.
import type { Command, Option } from 'commander'
import { isTransient } from '../../api-client/client-error.ts'
import { withOptions } from '../flags/common-flags.ts'
import { booleanOptions, valueOption } from '../flags/flag-values.ts'
import { parseDurationNs } from '../flags/value-parsers.ts'
import type { CliIo } from '../session/session.ts'
import type { Convergence } from './convergence.ts'

const pollMs = 200
const pollMsPerObject = 25
const maxPollMs = 3000
/** The time to wait without `--timeout`, where no update settings apply. */
export const defaultTimeoutMs = 600_000
/** The shorter default timeout while no task can be placed, which waiting is unlikely to change. */
const unplacedTimeoutMs = 60_000
/** Time by which the default timeout outlasts a step of an update, so that the command reports the cluster's verdict. */
const verdictMarginMs = 60_000
/** Longest time past the timeout for which tasks that already run are still watched. It is the default of `monitor`. */
export const maxOvertimeMs = 5_000

/** How to wait for a service. */
export interface WaitOptions {
  /** The longest wait, from `--timeout`. Null selects the default timeouts. */
  readonly timeoutMs: number | null
  readonly isQuiet: boolean
  /** The values of `--accept`. Absent if the command writes no routes, and so does not fail for an outranked route. */
  readonly acceptedRisks?: readonly string[]
}

export interface WaitFlags {
  /** Set by `withRouteCheck`; it is no flag. */
  readonly writesRoutes?: true
  readonly accept?: readonly string[]
  readonly detach?: boolean
  readonly quiet?: boolean
  readonly timeout?: string
}

/** The flags of the commands that wait for a service to converge. */
export const waitFlagOptions: readonly Option[] = [
  ...booleanOptions('-d, --detach', 'Return without waiting for the service to converge'),
  ...booleanOptions('-q, --quiet', 'Print neither progress nor the output of a failed task'),
  valueOption(
    '--timeout <duration>',
    'Maximum time to wait (default: at least 10m for each step of an update, or 60s if no node can take a task)',
  ),
]

/** Adds `waitFlagOptions` to a command. */
export const withWaitFlags = (command: Command): Command => withOptions(command, waitFlagOptions)

/**
 * Converts `--accept`, `--quiet` and `--timeout` to the options of a wait.
 *
 * @throws CommandError (usage) if the timeout is malformed.
 */
export const waitOptions = ({
  writesRoutes,
  accept = [],
  quiet,
  timeout,
}: WaitFlags): WaitOptions => ({
  ...(writesRoutes && { acceptedRisks: accept }),
  isQuiet: quiet === true,
  timeoutMs: timeout === undefined ? null : parseDurationNs('--timeout', timeout) / 1e6,
})

/** Marks the flags of a command that writes routes, so that its wait fails for an outranked route. */
export const withRouteCheck = (flags: WaitFlags): WaitFlags => ({ ...flags, writesRoutes: true })

/**
 * Returns the pause after a poll of `count` services or volumes. It grows with them, so that the wait for a
 * large stack does not take the time in which its nodes would start the tasks.
 */
export const pauseAfterPollMs = (count: number, minMs = pollMs): number =>
  Math.min(maxPollMs, Math.max(minMs, count * pollMsPerObject))

/**
 * Repeats `poll` until it returns true. Returns false if the user interrupts the wait first.
 *
 * @param countPolled - How many services or volumes the last poll has read.
 */
export async function pollUntil(
  io: CliIo,
  poll: () => Promise<boolean>,
  countPolled = (): number => 1,
): Promise<boolean> {
  const interrupt = io.watchInterrupt()
  while (!(await poll())) {
    if (interrupt.aborted) return false
    await io.sleep(pauseAfterPollMs(countPolled()))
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
  #defaultLimitMs = defaultTimeoutMs
  /** The furthest that the update, or its rollback, has come. */
  #best = { isRollingBack: false, running: 0 }
  /** The tasks with which the service is done, and when they will have run for long enough. */
  #watch: { readonly taskIds: string; readonly endMs: number } | null = null
  /** Whether the service has been done for long enough. */
  isStable = false
  /** The timeout, if it has passed and the service is neither about to be stable nor failed. */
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
    if (state !== null && this.#timeoutMs === null) this.#extendDefault(state, nowMs)
    this.#watch = state?.isDone === true ? this.#nextWatch(state, nowMs) : null
    const stableAtMs = this.#watch?.endMs ?? Infinity
    this.isStable = nowMs >= stableAtMs

    const isUnplaced = state?.progress.isUnplaced === true && !state.isDone
    const limitMs = this.#timeoutMs ?? (isUnplaced ? unplacedTimeoutMs : this.#defaultLimitMs)
    const deadlineMs = this.#startedMs + limitMs
    const isWaiting = !this.isStable && !state?.failure && stableAtMs > deadlineMs + maxOvertimeMs
    this.expiredMs = isWaiting && nowMs >= deadlineMs ? limitMs : null
  }

  /** Starts the default timeout again with each step of an update, because each step has its own deadline. */
  #extendDefault(state: Convergence, nowMs: number): void {
    const { maxStepMs, isRollingBack = false, isWorking, progress } = state
    if (maxStepMs !== undefined) this.#defaultLimitMs = maxStepMs + verdictMarginMs

    const hasAdvanced =
      progress.running > this.#best.running || (isRollingBack && !this.#best.isRollingBack)
    if (hasAdvanced) this.#best = { isRollingBack, running: progress.running }
    if (hasAdvanced || isWorking === true) this.#startedMs = nowMs
  }

  /** Continues the watch, or begins it anew if a task was replaced between two polls. */
  #nextWatch({ progress, stableMs }: Convergence, nowMs: number) {
    const taskIds = progress.tasks.map(({ ID }) => ID).join()
    const formerEndMs = this.#watch?.taskIds === taskIds ? this.#watch.endMs : Infinity
    return { taskIds, endMs: Math.min(formerEndMs, nowMs + stableMs) }
  }
}
