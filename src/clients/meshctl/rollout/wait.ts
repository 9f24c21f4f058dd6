import type { Command, Option } from 'commander'
import { withOptions } from '../flags/common-flags.ts'
import { booleanOptions, valueOption } from '../flags/flag-values.ts'
import { parseDurationNs } from '../flags/value-parsers.ts'

/** How to wait for a service. */
export interface WaitOptions {
  /** Null selects the default timeouts. */
  readonly timeoutMs: number | null
  readonly isQuiet: boolean
  /** Set if the user requested a rollback, which then does not count as a failure. */
  readonly isRollback?: boolean
}

/** The values of `waitFlagOptions`. */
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

/** @throws CommandError (usage) if the timeout is malformed. */
export const waitOptions = ({ quiet, timeout }: WaitFlags): WaitOptions => ({
  isQuiet: quiet === true,
  timeoutMs: timeout === undefined ? null : parseDurationNs('--timeout', timeout) / 1e6,
})
