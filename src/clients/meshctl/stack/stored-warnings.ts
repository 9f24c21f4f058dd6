// Prints the API's warnings about the specs of a release.
import type { StoredRelease } from '#model/responses/releases.ts'
import type { Stack } from '../../compose/stack/stack.ts'
import { nullIfTransient } from '../rollout/wait.ts'
import type { Session } from '../session/session.ts'

/** A warning about a route, which another service of the release may end, as by defining a middleware. */
interface RouteWarning {
  readonly name: string
  readonly text: string
  readonly problem: string
}

/**
 * Prints the warnings that hold now. Disposal prints those about routes that still hold then.
 *
 * @param isDetached - The command ends before the release, so it cannot tell that.
 */
export function printStoredWarnings(
  { client, io }: Session,
  stack: Stack,
  { Services }: StoredRelease,
  isDetached: boolean,
): AsyncDisposable {
  const warn = (name: string, text: string): void => io.err(`warning: ${name}: ${text}\n`)
  const isInFiles = (short: string): boolean =>
    stack.services.some(({ spec }) => spec.Name === `${stack.name}_${short}`)

  const ofRoutes: RouteWarning[] = []
  for (const { Name: name, Warnings, WarningCodes } of Services) {
    for (const text of Warnings ?? []) {
      const coded = WarningCodes?.find(({ Text }) => Text === text)
      // The deploy has reported pushed images with its plan.
      if (coded?.Code === 'pushed-image') continue
      if (coded?.Code === 'unknown-caller' && isInFiles(coded.Caller)) continue
      if (coded?.Code === 'route-problem') ofRoutes.push({ name, text, problem: coded.Problem })
      else warn(name, text)
    }
  }

  const printRemaining = async (): Promise<void> => {
    if (ofRoutes.length === 0 || isDetached) return
    const routers = (await client.call('GET /mesh/routes').catch(nullIfTransient)) ?? []
    for (const { name, text, problem } of ofRoutes) {
      if (routers.some((it) => it.ServiceName === name && it.Problems.includes(problem)))
        warn(name, text)
    }
  }
  return { [Symbol.asyncDispose]: printRemaining }
}
