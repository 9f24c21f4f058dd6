// Prints the API's warnings about the specs of a release.
import type { StoredRelease } from '#model/responses/releases.ts'
import type { Stack } from '../../compose/stack/stack.ts'
import type { Session } from '../session/session.ts'

/** Prints the warnings that the plan has not given, and that the other services of the files do not end. */
export function printStoredWarnings(
  { io }: Session,
  stack: Stack,
  { Services }: StoredRelease,
): void {
  const isInFiles = (short: string): boolean =>
    stack.services.some(({ spec }) => spec.Name === `${stack.name}_${short}`)

  for (const { Name, Warnings, WarningCodes } of Services) {
    for (const text of Warnings ?? []) {
      const coded = WarningCodes?.find(({ Text }) => Text === text)
      // The deploy has reported pushed images with its plan.
      if (coded?.Code === 'pushed-image') continue
      if (coded?.Code === 'unknown-caller' && isInFiles(coded.Caller)) continue
      io.err(`warning: ${Name}: ${text}\n`)
    }
  }
}
